"""The target allows nothing that the source denies, a check that cannot run fails, and no secret is printed."""

from harness.programs import attempt, binary
from harness.waiting import TIMEOUT, eventually
from sites import NAME, Site, Sites


def acls(site: Site, permission: str) -> set[tuple[str, str]]:
    found = [it for it in site.json("acls list") if it["principal"] == "User:alice"]
    return {(it["resource_type"].lower(), it["name"]) for it in found if it["permission"].lower() == permission}


def may_read(site: Site, topic: str) -> bool:
    login = ("--bootstrap", site.bootstrap, "--command-config", site.file("alice"))
    done = attempt(binary("janus"), *login, "consume", topic, "--from-beginning", "--until-end", timeout=TIMEOUT)
    assert done.returncode == 0 or "authoriz" in done.stderr.lower() or "permission" in done.stderr, done.stderr
    return done.returncode == 0


def denials(sites: Sites) -> None:
    """What they deny does not exist yet, or is not selected."""
    primary, standby = sites.primary, sites.standby
    for site in (primary, standby):
        site.up(secure=True)
    primary.add_user(
        "alice",
        "--topic shop. --group shop. --prefixed --operation read",
        "--deny --topic shop.payroll --group shop.auditors --operation read",
        "--deny --topic shop.secret. --group shop.secret. --transactional-id shop.secret. --prefixed --operation all",
    )
    standby.add_user("alice")
    primary.create("shop.orders", 5)
    primary.commit("shop.billing", "shop.orders", 1)
    copier = sites.copy(r"--topics shop\..*")
    copier.wait_for_copy("shop.orders")
    command = f"mirror acls {NAME} --yes --source {primary.file()}"
    standby.janus(f"{command} --groups shop.billing")
    eventually("alice may read the standby", lambda: may_read(standby, "shop.orders"))
    for topic in ("shop.payroll", "shop.secret.plans"):
        primary.create(topic, 5)
        copier.wait_for_copy(topic)
        assert not may_read(primary, topic)
        assert not may_read(standby, topic), f"the standby serves {topic} to a user whom the primary rejects"
    assert acls(standby, "deny") == acls(primary, "deny"), acls(standby, "deny")

    primary.janus("acls add --user alice --topic shop.payroll --group shop.billing --operation describe")
    primary.janus("acls add --user alice --deny --topic shop.orders --operation write")
    allowed = acls(standby, "allow")
    standby.janus(f"{command} --exclude-topics shop.(payroll|orders) --exclude-groups shop.billing")
    eventually("the denial for an excluded topic", lambda: acls(standby, "deny") == acls(primary, "deny"))
    assert acls(standby, "allow") == allowed, acls(standby, "allow")


def loop_without_permission(sites: Sites) -> None:
    """A failback is started while the standby still follows the primary."""
    primary, standby = sites.primary, sites.standby
    primary.up()
    standby.up(secure=True)
    permissions = ("--topic * --operation read,describe-configs", "--group * --operation describe,describe-configs")
    standby.add_user("mirror", *permissions)
    primary.create("orders", 10)
    sites.copy().wait_for_copy("orders")

    def is_rejected(*reasons: str) -> None:
        copier = sites.copier(standby, primary, "failback", "--topics .* --existing", "mirror")
        eventually("the copier to decide", lambda: copier.process.poll() is not None or primary.states("failback"))
        assert not primary.states("failback"), "the live primary has become read-only"
        copier.fails(*reasons)
        primary.write("orders", ["still-writable"])

    is_rejected("Describe", "cluster")
    standby.janus("acls add --user mirror --cluster --operation describe")
    is_rejected("still a mirror")


def stray_lines_in_source_file(sites: Sites) -> None:
    """A password that has slipped onto its own line looks like a key, or like a key and a value."""
    primary, standby = sites.up()
    primary.create("orders", 10)
    with primary.file().open("a") as file:
        file.write("linger.ms=5\nswordfish\nopen.sesame\nhunter two\nc2vjcmv0==\n")
    copier = sites.copy()
    copier.wait_for_copy("orders")
    commands = (f"mirror resume {NAME} --yes --source {primary.file()}", sites.promotion(), sites.promotion("-o json"))
    outcomes = [standby.attempt(it) for it in commands]
    printed = copier.log.read_text() + "".join(it.stdout + it.stderr for it in outcomes)
    assert all(it.returncode == 0 for it in outcomes) and "linger.ms" in printed, printed
    assert not any(it in printed for it in ("swordfish", "sesame", "hunter", "c2vjcmv0")), printed
