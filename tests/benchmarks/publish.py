"""Measures one build, and writes the benchmark pages from the results. A later run continues the work."""

import argparse
import json
import shutil
import subprocess
import sys
from pathlib import Path

import pages
from parts import PARTS, WITHOUT_PROFILE, Build, MeasurementError

PROGRAMS = ["janus", "janus-broker", "janus-controller", "libdisk_faults.so"]
OPTIMIZE_BROKER = Path(__file__).parents[2] / "deploy/packages/optimize-broker"


def keep_programs(source: Path, results: Path, is_quick: bool) -> Path:
    """The first run keeps a copy of the programs, so that all parts measure the same ones."""
    kept, partial = results / "programs", results / "programs.partial"
    if not kept.exists():
        (partial / WITHOUT_PROFILE).mkdir(parents=True, exist_ok=True)
        for name in PROGRAMS:
            shutil.copy2(source / name, partial)
            shutil.copy2(source / name, partial / WITHOUT_PROFILE)
        if not is_quick:
            subprocess.run([OPTIMIZE_BROKER, partial], check=True)
        partial.rename(kept)
    return kept


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with the optimized programs")
    parser.add_argument("results", type=Path, help="where results are kept; delete it to measure another build")
    parser.add_argument("pages", type=Path, help="where a page is written, once its parts have results")
    parser.add_argument("--only", nargs="+", choices=list(PARTS), default=list(PARTS), help="measure only these parts")
    parser.add_argument("--quick", action="store_true", help="make short measurements, to test this command")
    options = parser.parse_args()
    results = options.results.resolve()
    build = Build(keep_programs(options.programs, results, options.quick), results, options.quick)
    files = {name: results / f"{name}.json" for name in PARTS}
    for name in options.only:
        if files[name].exists():
            continue
        print(f"measuring {name} of {build.name()}", file=sys.stderr, flush=True)
        try:
            result = PARTS[name](build)
        except MeasurementError as error:
            print(f"{name} failed: {error}; run this command again to repeat it", file=sys.stderr)
            return 1
        partial = files[name].with_suffix(".partial")
        partial.write_text(json.dumps(result))
        partial.rename(files[name])
    options.pages.mkdir(parents=True, exist_ok=True)
    measured = {name: json.loads(file.read_text()) for name, file in files.items() if file.exists()}
    for name, text in pages.render(build.name(), measured).items():
        (options.pages / name).write_text(text)
    if missing := [name for name in files if name not in measured]:
        print(f"these parts remain to be measured: {' '.join(missing)}", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main())
