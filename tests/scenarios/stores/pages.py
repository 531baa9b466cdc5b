"""Compares the console's Mode page with `janus metadata` and with ZooKeeper's own client, and checks what it hides."""

import json
import re
import subprocess
import urllib.request
from contextlib import contextmanager

from browser import chromium
from harness.programs import binary, run
from harness.waiting import wait_until

ZOOKEEPER_CLIENT = "/usr/share/zookeeper/bin/zkCli.sh"
LOGS = """[...document.querySelectorAll('#store .store-log tbody tr:not(.is-outdated)')].map(row => {
    const last = [...row.querySelectorAll('.store-entry')].at(-1);
    return [Number(last?.dataset.index), Number(last?.textContent), Number(row.lastChild.textContent)];
})"""
SESSIONS = """[...document.querySelectorAll('#store .store-sessions tbody tr:not(.is-deleted)')]
    .map(row => [row.dataset.path, row.cells[1].textContent, row.cells[2].textContent, row.title])"""
CHANGES = """[...document.querySelector('#store .store-transaction').querySelectorAll('[data-path]')]
    .map(it => [it.dataset.path, it.childNodes[1].textContent, it.title, it.lastChild.textContent])"""
TEXT = "document.getElementById('store')?.textContent"


@contextmanager
def console(*options):
    command = [binary("janus"), *options, "console", "--port", "0", "--allow-changes"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield next(match[0] for line in process.stdout if (match := re.search(r"http://\S+", line)))
        finally:
            process.terminate()


def position(cluster):
    return json.loads(cluster.janus("metadata export").splitlines()[0])


def read_znodes(cluster, paths):
    """The value, the version and the owner of each znode."""
    connect = json.loads(cluster.janus("quorum status --output json"))["zookeeper"]
    output = run(ZOOKEEPER_CLIENT, "-server", connect, stdin="".join(f"get -s {it}\n" for it in paths))
    found = re.findall(r"(.*)\ncZxid(?:.*\n)+?dataVersion = (\d+)\n.*\nephemeralOwner = (\w+)", output)
    return dict(zip(paths, found, strict=True))


def compare_logs(cluster, page, voters):
    def is_equal():
        at = position(cluster)
        return page.evaluate(LOGS) == [[at["offset"], at["term"], at["offset"]]] * voters

    wait_until("each voter's last entry is the one that `janus metadata` reports", is_equal, timeout=30)


def compare_znodes(cluster, page):
    def is_current():
        return f"/janus/offset to {position(cluster)['offset']}," in (page.evaluate(TEXT) or "")

    wait_until("the page has the last transaction", is_current, timeout=30)
    sessions, changes = page.evaluate(SESSIONS), page.evaluate(CHANGES)
    znodes = read_znodes(cluster, [it[0] for it in sessions + changes])
    for path, version, session, value in sessions:
        expected = (value or znodes[path][0], version, session.replace("none: persistent", "0x0"))
        assert znodes[path] == expected, (path, znodes[path], expected)
    for path, what, value, _ in changes:
        version = "0" if what == " created" else what.split()[-1]
        assert znodes[path][:2] == (value or znodes[path][0], version), (path, znodes[path], what, value)
    assert len(sessions) >= 6 and changes, (sessions, changes)
    return changes


def store_page(cluster):
    mode = cluster.mode
    cluster.start(f"--mode {mode} --port 0")
    with console("--data", cluster.data) as url, chromium() as page:
        page.open(f"{url}#mode")

        def compare(voters=3):
            return compare_logs(cluster, page, voters) if mode == "raft" else compare_znodes(cluster, page)

        cluster.janus("topics create orders --partitions 2")
        compare()
        if mode == "raft":
            assert "partition record" in page.evaluate(TEXT), page.evaluate(TEXT)
        else:
            state = "/brokers/topics/orders/partitions/0/state"
            before = json.loads(read_znodes(cluster, [state])[state][0])
        cluster.janus("kill leader orders 0")
        page.wait_for(f"/1 broker record|fenced: false → true/.test({TEXT})")
        if changes := compare():
            _, _, value, fields = next(it for it in changes if it[0] == state)
            assert f"leader: {before['leader']} → {json.loads(value)['leader']};" in fields, fields

        term = position(cluster)["term"]
        active = json.loads(cluster.janus("quorum status --output json"))["active"]
        button = f"document.querySelector('#store [aria-label=\"%s controller {active}\"]')"
        page.wait_for(button % "Pause")
        page.evaluate(button % "Pause" + ".click()")
        sign = r"leader, term (\d+)" if mode == "raft" else r"controller_epoch = (\d)"
        page.wait_for(f"[...{TEXT}.matchAll(/{sign}/g)].some(it => it[1] > {term})")
        page.wait_for(f"{TEXT}.includes('{'does not respond' if mode == 'raft' else f'candidates/{active}deleted'}')")
        page.wait_for(button % "Resume")
        page.evaluate(button % "Resume" + ".click()")
        page.wait_for(f"!{TEXT}.includes('does not respond')")
        cluster.janus("topics create later --partitions 1 --replication-factor 2")
        compare()

        cluster.janus("start all")
        # A switch can end between two polls of the page, unless it has to wait for a controller.
        cluster.janus(f"pause controller {active}")
        page.evaluate("document.querySelector('#switch button').click()")
        page.wait_for("document.querySelectorAll('#store .steps.six li').length === 6")
        cluster.janus(f"resume controller {active}")
        page.wait_for("document.querySelectorAll('#replay .replay-steps li').length === 6")
        page.wait_for("document.querySelectorAll('#replay .store').length === 2")
        mode = "zookeeper" if mode == "raft" else "raft"
        cluster.janus("topics create switched --partitions 1")
        compare()
    print("the Mode page equals the store, also after a failover and a switch")


def read_store(*options):
    with console(*options) as url:
        opener = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(), urllib.request.ProxyHandler({}))
        opener.open(url).close()
        body, headers = b'{"ask":"store","is_switching":true}', {"content-type": "application/json"}
        with opener.open(urllib.request.Request(url.split("?")[0].rstrip("/") + "/ask", body, headers)) as response:
            return response.read().decode()


def secrets_page(cluster):
    cluster.start(f"--mode {cluster.mode} --port 0 --secure")
    for topic in ("orders", "salaries"):
        cluster.janus(f"topics create {topic} --partitions 1 --config retention.ms=987654321")
    cluster.janus("users create viewer", stdin="viewer-password\n")
    cluster.janus("acls add --user viewer --operation describe --cluster")
    cluster.janus("acls add --user viewer --operation describe --topic orders")
    cluster.janus("acls add --user viewer --operation read --group hidden-group")
    admin = next(it for it in cluster.data.rglob("*.properties") if 'username="admin"' in it.read_text())
    viewer = cluster.data / "viewer.properties"
    viewer.write_text(re.sub(r'username=.*;', 'username="viewer" password="viewer-password";', admin.read_text()))
    of_admin = read_store("--data", cluster.data)
    of_viewer = read_store("--bootstrap", cluster.bootstrap, "--command-config", viewer)
    for secret in ("viewer", "hidden-group", "987654321", "stored_key", "salt"):
        assert secret not in of_admin + of_viewer, secret
    assert "salaries" not in of_viewer and ("raft_appended" in of_viewer or "/topics/orders" in of_viewer), of_viewer
    assert "raft_appended" in of_admin or "salaries" in of_admin, of_admin
    print("the store's events have no secret, and no topic that the user may not describe")
