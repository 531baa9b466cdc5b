"""A mirror that the latest release created continues with the programs under test."""

from harness.programs import binary, location
from sites import Site, Sites, numbered


def use_release(site: Site) -> None:
    site.command = (location("JANUS_RELEASED_BIN_DIR") / "janus", *site.command[1:])


def upgrade(site: Site) -> None:
    site.janus("down")
    site.command = (binary("janus"), *site.command[1:])
    site.start("")


def upgraded_mirror(sites: Sites) -> None:
    """The standby's servers come first, then the copier, then the feature level. The primary keeps the release."""
    use_release(sites.primary)
    use_release(sites.standby)
    primary, standby = sites.up()
    primary.create("orders", 100)
    primary.create("prices", 100, "cleanup.policy=compact")
    primary.create("moved", 5)
    primary.commit("billing", "orders", 40)
    copier, states = sites.copy(), {"orders": "following", "prices": "following", "moved": "promoted"}
    copier.wait_for_copy(*states)
    standby.wait_for_offset("billing", "orders", 40)
    standby.janus(sites.promotion("--topics moved"))
    written = 100

    def continues() -> None:
        nonlocal written
        for topic in ("orders", "prices"):
            primary.write(topic, numbered(range(written, written + 10)))
        written += 10
        primary.commit("billing", "orders", written - 5)
        copier.wait_for_copy("orders", "prices")
        standby.wait_for_offset("billing", "orders", written - 5)
        assert standby.states() == states

    upgrade(standby)
    continues()
    copier.kill()
    copier = sites.copy()
    continues()
    standby.janus("features finalize --yes")
    continues()

    standby.janus("topics delete moved --yes")
    copier.restart()
    del states["moved"]
    continues()
    standby.janus(sites.promotion("--exclude-topics moved"))
    assert standby.topics() == {"orders", "prices"}
    assert standby.keys("orders") == standby.keys("prices") == numbered(range(written))
