"""Renders the results of all parts as pages and plots. The method is in docs/benchmarks/README.md."""

import statistics
from collections.abc import Iterable

import plot
from parts import SCALE_RUNS, Result

# The label, the reference's label, the metric, the subject, the reference, and the target for their ratio.
Comparison = tuple[str, str, str, str, str, tuple[str, float] | None]

MODES = {"raft": "Raft mode", "zookeeper": "ZooKeeper mode"}
# The names in a report must not change, but these say more in a table.
METRICS = {
    "to the first acknowledged record": "time to the first acknowledged record",
    "server CPU until then": "server CPU time",
    "server CPU each": "server CPU per record",
    "memory without work": "idle memory",
    "CPU without work": "idle CPU",
    "CPU per GB of socket and file calls alone": "floor per GB",
}
SETUPS = {
    "replay": "One broker on its own core",
    "cluster": "Three brokers and three controllers",
    "secure": "With TLS, SCRAM and ACLs",
}
SCALE = {
    "created_s": "Creation, s",
    "controller_failover_s": "Controller failover, s",
    "new_leaders_s": "Leader failover, s",
    "full_isrs_s": "ISR recovery, s",
    "freezes_ms": "Pause of a mode switch, ms",
    "memory_mb": "Idle memory, MB",
    "idle_cpu_percent": "Idle CPU, % of a core",
}


def number(value: float) -> str:
    """About three significant digits."""
    return f"{value:,.{sum(abs(value) < limit for limit in (1, 10, 100))}f}"


def spread(values: list[float]) -> str:
    if not values:
        return "-"
    return f"{number(statistics.median(values))} ({number(min(values))} to {number(max(values))})"


def table(headings: list[str], labels: int, rows: Iterable[list[str]]) -> str:
    rule = ["---"] * labels + ["---:"] * (len(headings) - labels)
    return "\n".join(f"| {' | '.join(cells)} |" for cells in [headings, rule, *rows])


def measured(row: Result, side: str) -> list[float]:
    return [it for it in row[side] if it is not None]


def advantages(row: Result) -> list[float]:
    """For each round, how many times better the first cluster was."""
    pairs = [(ours, theirs) for ours, theirs in zip(row["janus"], row["peer"], strict=True) if ours and theirs]
    return [ours / theirs if row["better"] == "higher" else theirs / ours for ours, theirs in pairs]


def label(row: Result) -> str:
    return f"{METRICS.get(row['metric'], row['metric'])}, {row['unit']}"


def source(result: Result) -> str:
    report = result["report"]
    machine = report["machine"]
    notes = "".join(f" Note: {it}." for it in report.get("remarks", []))
    return f"From `{result['command']}`, on {machine['cores']} cores of {machine['cpu']}.{notes}"


def kafka_table(result: Result) -> str:
    def cells(row: Result) -> list[str]:
        ours, theirs = measured(row, "janus"), measured(row, "peer")
        # A floor is a property of the machine, so neither cluster can be better at it.
        ratios = [] if "floor" in label(row) else advantages(row)
        return [f"`{row['scenario']}`", label(row), spread(ours), spread(theirs), spread(ratios)]

    report = result["report"]
    rows = (cells(it) for it in report["rows"] if not it["metric"].startswith("client CPU"))
    return f"{source(result)}\n\n{table(['Scenario', 'Metric', 'Janus', report['peer'], 'Times better'], 2, rows)}"


def kafka_page(header: str, results: dict[str, Result]) -> dict[str, str]:
    rows = results["replay"]["report"]["rows"] + results["cluster"]["report"]["rows"]
    drawn = [it for it in rows if it["metric"].startswith("server CPU") and advantages(it)]
    title = "Kafka's CPU time divided by Janus's. To the right of 1, Janus needs less"
    sections = [
        f"# Janus compared with Apache Kafka\n\n{header}",
        f"![{title}](kafka-cpu.svg)",
        *(f"## {heading}\n\n{kafka_table(results[part])}" for part, heading in SETUPS.items() if part in results),
    ]
    return {
        "kafka.md": "\n\n".join(sections) + "\n",
        "kafka-cpu.svg": plot.ranges(title, ["Raft mode"], {it["scenario"]: [advantages(it)] for it in drawn}),
    }


def share_groups_page(header: str, results: dict[str, Result]) -> dict[str, str]:
    title = "Share groups compared with Apache Kafka's"
    return {"share-groups.md": f"# {title}\n\n{header}\n\n{kafka_table(results['share-groups'])}\n"}


def ratio_table(figures: Result, comparisons: list[Comparison]) -> str:
    rows = []
    for name, other, metric, subject, reference, target in comparisons:
        ours, theirs = figures[metric][subject], figures[metric][reference]
        ratios = [it / base for it, base in zip(ours, theirs, strict=True)]
        ratio, verdict = statistics.median(ratios), "-"
        if target:
            bound, limit = target
            is_met = ratio <= limit if bound == "at most" else ratio >= limit
            verdict = f"{bound} {limit}: {'met' if is_met else '**missed**'}"
        rows.append([name, other, spread(ours), spread(theirs), spread(ratios), verdict])
    return table(["Metric", "Reference", "Janus", "Reference's figure", "Ratio", "Target"], 2, rows)


def mirror_page(header: str, results: dict[str, Result]) -> dict[str, str]:
    report = results["mirror"]
    figures, sizes = report["figures"] | {"instructions": results["mirror-overhead"]["counts"]}, report["sizes"]
    few, many = (f"{it * sizes['wide_partitions']:,} partitions" for it in (10, 100))
    rate = f"{sizes['steady_rate']:,} records per second"
    comparisons: list[Comparison] = [
        ("Copier's CPU per GB, s", "MirrorMaker", "cpu", "copier", "mirrormaker", ("at most", 0.2)),
        ("Copier's peak memory, MB", "MirrorMaker", "memory", "copier", "mirrormaker", ("at most", 0.2)),
        (f"p99 lag at {rate}, ms", "MirrorMaker", "lag", "copier", "mirrormaker", ("at most", 0.5)),
        (f"p99 lag at {rate}, ms", "A consumer of the source", "lag", "copier", "source", None),
        ("Catching up, MB/s", "MirrorMaker", "rate", "copier", "mirrormaker", None),
        ("Catching up, MB/s", "A plain consumer", "rate", "copier", "consumer", ("at least", 0.7)),
        (f"Copier's peak memory with {many}, MB", few, "memory", "many", "few", ("at most", 2)),
        (
            "Instructions per ordinary record",
            "Before mirrors",
            "instructions",
            "current",
            "baseline",
            ("at most", 1.03),
        ),
    ]
    sections = [
        f"# `janus mirror` compared with MirrorMaker 2\n\n{header}",
        f"From `make bench-pages FLAGS='--only mirror mirror-overhead'`, on {report['cores']} cores of "
        f"{report['cpu']}. The source is Apache Kafka {report['kafka']}, "
        f"and MirrorMaker has version {report['mirrormaker']}.",
        ratio_table(figures, comparisons),
    ]
    return {"mirror.md": "\n\n".join(sections) + "\n"}


def tiered_page(header: str, results: dict[str, Result]) -> dict[str, str]:
    report = results["tiered"]
    sizes, twin = report["sizes"], "An untiered twin"
    rate, partitions = f"{sizes['steady_rate'] * 1024 / 1e6:.0f} MB/s", f"{sizes['failover_topics'] * 100:,} partitions"
    few, many = (f"{it * sizes['few_objects']:,} objects" for it in (1, 10))
    comparisons: list[Comparison] = [
        ("Healing a broker, s", twin, "healing", "tiered", "untiered", ("at most", 0.2)),
        (f"Producers' p99 at {rate}, ms", twin, "p99", "tiered", "untiered", ("at most", 1.5)),
        (f"Failover with {partitions}, s", twin, "failover", "tiered", "untiered", ("at most", 1.1)),
        ("Catching up from S3, MB/s", "curl", "rate", "one", "curl", ("at least", 0.7)),
        ("The same in 200 partitions, 50 ms away", "One near partition", "rate", "wide", "one", ("at least", 0.5)),
        ("Catching up with a Java consumer, MB/s", "curl", "rate", "java", "curl", ("at least", 0.7)),
        ("Memory for 50 readers, MB", "`janus.remote.memory.bytes`", "memory", "readers", "limit", ("at most", 1.25)),
        (f"Startup with {many}, ms", few, "startup", "many", "few", ("at most", 1.1)),
        (f"Idle memory with {many}, MB", few, "memory", "many", "few", ("at most", 1.1)),
    ]
    sections = [
        f"# Tiered storage\n\n{header}",
        f"From `make bench-pages FLAGS='--only tiered'`, on {report['cores']} cores of {report['cpu']}, which the "
        "S3 server shares.",
        ratio_table(report["figures"], comparisons),
    ]
    return {"tiered-storage.md": "\n\n".join(sections) + "\n"}


def streams_groups_page(header: str, results: dict[str, Result]) -> dict[str, str]:
    report, peer = results["streams-groups"], "Kafka 4.4"
    members = report["sizes"]["members"]
    comparisons: list[Comparison] = [
        (f"Settling {members} members and {10 * members:,} tasks, s", peer, "start", "janus", "kafka", ("at most", 1)),
        (f"Settling after {members // 4} more have joined, s", peer, "growth", "janus", "kafka", ("at most", 1)),
        ("Memory, MB", peer, "memory", "janus", "kafka", ("at most", 0.2)),
        ("Purging the input of every task, s", peer, "purge", "janus", "kafka", None),
    ]
    sections = [
        f"# Streams groups compared with Apache Kafka's\n\n{header}",
        f"From `make bench-pages FLAGS='--only streams-groups'`, on {report['cores']} cores of {report['cpu']}.",
        ratio_table(report["figures"], comparisons),
    ]
    return {"streams-groups.md": "\n\n".join(sections) + "\n"}


def client_metrics_page(header: str, results: dict[str, Result]) -> dict[str, str]:
    report = results["client-metrics"]
    few, many = (f"{it * report['sizes']['clients']:,}" for it in (1, 10))
    comparisons: list[Comparison] = [
        (f"Throughput while {few} clients push, MB/s", "Without them", "rate", "pushing", "alone", ("at least", 0.95)),
        (f"Memory for {many} instances, MB", "Three times the setting", "memory", "instances", "bound", ("at most", 1)),
    ]
    sections = [
        f"# Client metrics\n\n{header}",
        f"From `make bench-pages FLAGS='--only client-metrics'`, on {report['cores']} cores of {report['cpu']}.",
        ratio_table(report["figures"], comparisons),
    ]
    return {"client-metrics.md": "\n\n".join(sections) + "\n"}


def failover_gaps(suite: Result) -> dict[str, list[list[float]]]:
    """The gaps of each experiment in each mode."""
    gaps = {}
    for experiment in suite["experiments"]:
        own = [it for it in experiment["runs"] if it["verdict"] in ("pass", "fail")]
        kind = "admin" if experiment["measure"] == "admin" else "write"
        by_mode = [[max(it[f"{kind}_gap_ms"], 0.1) for it in own if it["mode"] == mode] for mode in MODES]
        gaps[f"{experiment['about']}: {kind} gap"] = by_mode
    return gaps


def scale_rows(reports: list[Result]) -> Iterable[list[str]]:
    rows = [row for report in reports for row in report["rows"]]
    for key, name in SCALE.items():
        for count in sorted({it["partitions"] for it in rows}):
            by_mode = [[it[key] for it in rows if (it["mode"], it["partitions"]) == (mode, count)] for mode in MODES]
            # A run switches twice.
            by_mode = [[max(it) if isinstance(it, list) else it for it in values] for values in by_mode]
            yield [name, f"{count:,}", *map(spread, by_mode)]


def modes_page(header: str, results: dict[str, Result]) -> dict[str, str]:
    suite, commits, data_path = results["failover"], results["commits"], results["data-path"]
    gaps, modes = failover_gaps(suite["report"]), list(MODES.values())
    runs = suite["report"]["runs"]
    passed = sum(it["verdict"] == "pass" for it in runs)
    title = "The longest gap after a fault, in milliseconds"
    commit_rows = (
        [f"`{it['scenario']}`", label(it), spread(measured(it, "peer")), spread(measured(it, "janus"))]
        for it in commits["report"]["rows"]
    )
    counts = ["Instructions per record", *(spread(data_path["counts"][it]) for it in MODES)]
    sections = [
        f"# Raft mode compared with ZooKeeper mode\n\n{header}",
        f"## Failover\n\nFrom `{suite['command']}`. {passed} of {len(runs)} runs passed.",
        f"![{title}](modes-failover.svg)",
        table(["Fault and gap, ms", *modes], 1, ([name, *map(spread, values)] for name, values in gaps.items())),
        f"## Metadata commits and startup\n\n{source(commits)}",
        table(["Scenario", "Metric", *modes], 2, commit_rows),
        f"## Many partitions\n\n{source(results[SCALE_RUNS[0]])} The command ran {len(SCALE_RUNS)} times.",
        table(["Metric", "Partitions", *modes], 1, scale_rows([results[it]["report"] for it in SCALE_RUNS])),
        f"## The data path\n\nThe sum of three brokers, over {data_path['records']:,} records with three replicas.",
        table(["Metric", *modes], 1, [counts]),
    ]
    return {"modes.md": "\n\n".join(sections) + "\n", "modes-failover.svg": plot.ranges(title, modes, gaps)}


def campaigns_page(header: str, results: dict[str, Result]) -> dict[str, str]:
    campaigns = results["campaigns"]
    _, _, totals_and_table = campaigns["table"].partition("for details.\n\n")
    return {"campaigns.md": f"# Fault campaigns\n\n{header}\n\nFrom `{campaigns['command']}`. {totals_and_table}"}


PARTS_OF_PAGES = {
    kafka_page: ["replay", "cluster"],
    share_groups_page: ["share-groups"],
    streams_groups_page: ["streams-groups"],
    client_metrics_page: ["client-metrics"],
    mirror_page: ["mirror", "mirror-overhead"],
    tiered_page: ["tiered"],
    modes_page: ["commits", "data-path", "failover", *SCALE_RUNS],
    campaigns_page: ["campaigns"],
}


def render(build: str, results: dict[str, Result]) -> dict[str, str]:
    """The contents of each file, by name. A page is left out until its main parts have results."""
    header = f"<!-- generated by `make bench-pages` -->\n\nAll figures are of {build}. See the [method](README.md)."
    complete = [page for page, parts in PARTS_OF_PAGES.items() if all(it in results for it in parts)]
    return {name: text for page in complete for name, text in page(header, results).items()}
