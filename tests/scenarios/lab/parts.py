"""The parts of a generated service, how a seed chooses them, and which combinations are wrong."""

import random
from dataclasses import dataclass, fields

EXACTLY_ONCE, AT_LEAST_ONCE = "exactly-once", "at-least-once"


@dataclass(frozen=True)
class Parts:
    """The defaults are a plain at-least-once pipeline."""

    require: str = AT_LEAST_ONCE
    # classic, cooperative, consumer (KIP-848) or share.
    group: str = "classic"
    # topic, file or sqlite.
    sink: str = "topic"
    # For a topic, whether the producer is. For another sink, whether a repeated write has no effect.
    idempotent: str = "yes"
    # The transactional id: none, instance, random or fixed.
    transaction: str = "none"
    # after, async: after the flush. stored: automatically, but only what is flushed. inside: in the transaction.
    # before: ahead of the write. unflushed: after the write, without a flush. auto: whatever was polled.
    commit: str = "after"
    # What ends a batch: poll, time, count, or either of the last two.
    batch: str = "poll"
    # Whether an output goes to the sink on arrival (early), or at the end of its batch (late).
    write: str = "late"
    # flush: finishes the batch. commit: commits it without a flush. nothing: dies.
    sigterm: str = "flush"
    # flush, commit, drop: forgets the revoked part of the batch, or nothing: keeps it.
    revoke: str = "flush"
    # After a failed commit: continue or exit.
    error: str = "continue"
    # number, template, sample (without a placeholder), or file (of samples).
    input: str = "number"
    # kept or changed.
    key: str = "kept"
    # copied, or rebuilt from the order's id and the time.
    value: str = "copied"
    # none, id: drops every fourth order, or status: drops the cancelled ones.
    filter: str = "none"
    # For each order that passes the filter.
    outputs: str = "1"
    # How the lab is told of the output topic: topics or output-topic.
    option: str = "topics"
    # any or fixed.
    port: str = "any"

    def words(self) -> list[str]:
        """The parts that differ from the defaults."""
        return [f"{it.name}={value}" for it in fields(self) if (value := getattr(self, it.name)) != it.default]

    @staticmethod
    def parse(words: list[str]) -> Parts:
        return Parts(**dict(it.split("=") for it in words))

    def hazards(self) -> dict[str, bool]:
        """Each way to break the required guarantee, and whether this service has it."""
        # Whether an order can be unwritten while the service polls.
        has_buffer = self.batch != "poll" and (self.sink == "topic" or self.write == "late")
        minds_repeats = self.require == EXACTLY_ONCE and (self.sink == "topic" or self.idempotent == "no")
        return {
            "commits before it writes": self.commit == "before",
            "commits without a flush": self.commit == "unflushed",
            # A share consumer acknowledges only in its next poll.
            "commits automatically": self.commit == "auto" and (has_buffer or self.group != "share"),
            "commits its buffer at SIGTERM": self.sigterm == "commit" and has_buffer,
            "commits its buffer at a revocation": self.revoke == "commit" and has_buffer,
            "writes and commits separately": minds_repeats and self.commit not in ("inside", "before"),
            "retries without idempotence": minds_repeats and self.sink == "topic" and self.idempotent == "no",
            "keeps revoked orders": minds_repeats and self.revoke == "nothing" and self.batch != "poll",
        }

    def flaws(self) -> list[str]:
        """Empty if the service is correct by construction."""
        return [hazard for hazard, applies in self.hazards().items() if applies]


def draw(chance: random.Random, require: str, group: str, sink: str) -> Parts:
    def pick(**weights: int) -> str:
        return chance.choices(list(weights), list(weights.values()))[0]

    is_share, is_topic = group == "share", sink == "topic"
    transaction = pick(none=16, instance=2, random=2, fixed=1) if is_topic else "none"
    if transaction != "none":
        commit = pick(inside=0 if is_share else 6, after=2, before=1)
    else:
        commit = pick(after=3, stored=0 if is_share else 2, before=2, unflushed=2 * is_topic, auto=2, **{"async": 2})
    write = "late" if commit == "before" else pick(early=1, late=2)
    # A batch without a deadline would outlast its transaction, or still be unwritten when the sink is verified.
    can_wait = is_topic and not is_share and (transaction == "none" or write == "late")
    # A share consumer that acknowledges explicitly must do so before it polls again.
    batch = "poll" if is_share and commit != "auto" else pick(poll=2, time=4, either=2, count=2 * can_wait)
    source = pick(number=2, template=2, sample=is_topic, file=is_topic)
    dropped = pick(none=5, id=2, status=8 * (source == "file"))
    outputs = chance.choices("12", (5, 1))[0]
    is_one_to_one = is_topic and dropped == "none" and outputs == "1"
    return Parts(
        require=require,
        group=group,
        sink=sink,
        idempotent=pick(yes=2, no=1) if transaction == "none" else "yes",
        transaction=transaction,
        commit=commit,
        batch=batch,
        write=write,
        sigterm=pick(flush=3, commit=2, nothing=2),
        revoke="flush" if is_share else pick(flush=3, commit=2, drop=2, nothing=2),
        error=pick(exit=1, **{"continue": 5}),
        input=source,
        key=pick(kept=1, changed=is_topic),
        value=pick(copied=1, rebuilt=is_topic),
        filter=dropped,
        outputs=outputs,
        option=pick(topics=1, **{"output-topic": is_one_to_one}),
        port=pick(any=11, fixed=1),
    )


def generate(seed: int) -> Parts:
    """Half of the services are correct. Most others have one flaw, since a second could give the first away."""
    chance = random.Random(seed)
    count = chance.choices((0, 1, 2), (5, 4, 1))[0]
    while True:
        # Drawn first, because some flaws are much rarer among the combinations than others.
        wanted = {chance.choice(list(Parts().hazards()))} if count else set()
        require = chance.choices((EXACTLY_ONCE, AT_LEAST_ONCE), (2, 3))[0]
        group = chance.choices(("classic", "cooperative", "consumer", "share"), (3, 1, 3, 2))[0]
        sink = chance.choices(("topic", "file", "sqlite"), (5, 1, 1))[0]
        # There may be no such service.
        for _ in range(1000):
            parts = draw(chance, require, group, sink)
            if len(parts.flaws()) == count and wanted <= set(parts.flaws()):
                return parts
