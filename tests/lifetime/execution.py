"""Runs the commands of one operation, with the mistake that its step names."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from signal import SIGKILL

from failures import FatalFailure
from harness.waiting import within
from rules import unknown_commands
from script import Options
from sites import PASSWORD, TIMEOUT, Outcome, Site, target
from world import World

# Any command can meet these. The first two take an option each: `after`, in milliseconds, and `down`, a server.
COMMON_MISTAKES = ("interrupted", "server-down", "repeated", "copier-down")
# A runbook declares which of these it can make.
OUT_OF_ORDER, ONE_MACHINE, DIFFERENT_FILE = "out-of-order", "one-machine", "different-file"
# For an operation whose row lists permissions.
LEAST_PERMISSIONS = "least-permissions"

RESOURCES = {"cluster": "--cluster", "topic": "--topic *", "group": "--group *", "id": "--transactional-id *"}


class Execution:
    def __init__(self, world: World, options: Options, permissions: dict[str, list[str]]) -> None:
        self.world, self.notes, self.options, self.permissions = world, world.notes, options, permissions
        self.site, self.mistake = world.site(options), options.get("mistake", "")
        # False if the operator skips the earlier steps of the runbook.
        self.is_in_order = self.mistake != OUT_OF_ORDER
        self.has_succeeded = False

    def __getitem__(self, key: str) -> str:
        return self.options[key]

    def user(self, site: Site | None = None, side: str = "") -> str:
        """The administrator, or a new user who has only what the manual lists for this side of the command."""
        if self.mistake != LEAST_PERMISSIONS:
            return "admin"
        site, user = site or self.site, f"operator-{next(self.world.numbers)}"
        site.janus(f"users create {user} --mechanism SCRAM-SHA-512", stdin=PASSWORD)
        for operation, resource in map(str.split, self.permissions.get(side, [])):
            site.janus(f"acls add --user {user} --operation {operation} {RESOURCES[resource]}")
        within(TIMEOUT, lambda: site.run("topics list", user))
        return user

    def run(self, words: str, site: Site | None = None, **options) -> Outcome:
        """Runs another command of the runbook, without a mistake."""
        start = time.monotonic()
        outcome = (site or self.site).run(words, **options)
        print(f"    {time.monotonic() - start:4.1f} s  {outcome}", flush=True)
        if outcome.status not in (0, 1, 2, 3) and not (options.get("kill_after") and outcome.status == -SIGKILL):
            self.world.report("command-crashed", str(outcome))
        for command in unknown_commands(outcome.stderr + outcome.stdout):
            self.world.report("command-unknown", f"`janus {words}` names `{command}`")
        return outcome

    def insist(self, words: str, site: Site | None = None, seconds: float = TIMEOUT, **options) -> Outcome:
        """Repeats a command without which the cluster does not return."""
        deadline = time.monotonic() + seconds
        while not (outcome := self.run(words, site, **options)):
            if time.monotonic() > deadline:
                raise FatalFailure("cluster-lost", str(outcome))
            time.sleep(1)
        return outcome

    def signal(self, verb: str, *servers: str, site: Site | None = None) -> None:
        """Kills, stops or pauses servers."""
        self.world.workers.forget_locks()
        for server in servers:
            self.run(f"{verb} {target(server)}", site)

    def lose(self, *servers: str) -> None:
        self.signal("kill", *servers)
        for server in servers:
            self.site.wipe(server)

    def format_words(self, server: str) -> str:
        return f"format --config {self.site.config(server)} --cluster-id={self.site.cluster_id()} --ignore-formatted"

    def format(self, *servers: str) -> None:
        for server in servers:
            self.insist(self.format_words(server))

    @contextmanager
    def outage(self, site: Site | None = None) -> Iterator[None]:
        """Keeps down what the mistake names."""
        server = self.options.get("down", "")
        is_down = self.mistake == "server-down" and server in (site or self.site).servers()
        if is_down:
            self.signal("kill", server, site=site)
        if self.mistake == "copier-down" and self.world.mirror:
            self.world.mirror.stop()
        try:
            yield
        finally:
            if is_down and (site or self.site).config(server).exists():
                self.run(f"start --no-wait {target(server)}", site)

    def command(self, words: str, site: Site | None = None, stdin: str = "", must_end: bool = False) -> Outcome:
        """Runs the command that the operation is about. If it ran twice, a success of either run counts.

        With `must_end`, the operator insists after a failure, without the mistake.
        """
        user = self.user(site)
        with self.world.producer.in_background(), self.outage(site):
            outcomes = []
            if self.mistake in ("interrupted", "repeated"):
                kill_after = int(self["after"]) / 1000 if self.mistake == "interrupted" else None
                outcomes.append(self.run(words, site, user=user, stdin=stdin, kill_after=kill_after))
            outcomes.append(self.run(words, site, user=user, stdin=stdin))
        outcome = next(filter(None, reversed(outcomes)), outcomes[-1])
        if must_end and not outcome:
            outcome = self.insist(words, site, stdin=stdin)
        self.has_succeeded |= bool(outcome)
        return outcome

    def promise(self, what: str, holds: Callable[[], object], seconds: float = TIMEOUT / 4) -> None:
        if not within(seconds, holds):
            self.world.report("promise-broken", f"it is not true that {what}")
