"""Plants each kind of fault in what a client reads, and checks that the rules find it and nothing else."""

import unittest
from collections import Counter

import runbooks  # noqa: F401
from applications import EVENTS, INVOICES, ORDERS, STOCK
from clients import Contents
from generator import Generator
from notes import Fate, Fetched, Notes
from rules import check_contents, unknown_commands
from runbooks.topic_restores import check_restored
from saved import SavedTopic
from script import Step
from shrinking import shrink
from world import TOPICS


class RulesTest(unittest.TestCase):
    def setUp(self):
        self.notes, self.logs = Notes(TOPICS), {it: [] for it in TOPICS}

    def write(self, topic, key="", fate=Fate.REQUIRED):
        record = self.notes.add(topic, key, fate)
        record.partition, record.offset = 0, len(self.logs[topic])
        self.logs[topic].append(Fetched(record.id, key, 0, record.offset))
        return record

    def checks(self, committed=0, errors=None):
        findings = check_contents(self.notes, Contents(self.logs, errors or {}), {0: committed})
        return [failure.check for failure, _ in findings]

    def test_a_lost_record_is_excused_only_by_an_earlier_rollback(self):
        self.write(EVENTS)
        between = self.notes.now()
        self.write(EVENTS)
        self.assertEqual(self.checks(), [])
        self.logs[EVENTS].pop()
        self.assertEqual(self.checks(), ["record-lost"])
        self.notes.roll_back(between)
        self.assertEqual(self.checks(), [])
        self.logs[EVENTS].pop()
        self.assertEqual(self.checks(), ["record-lost"])

    def test_a_record_that_was_read_is_required(self):
        self.write(EVENTS, fate=Fate.UNKNOWN)
        self.notes.observe(EVENTS, [self.logs[EVENTS].pop()])
        self.assertEqual(self.checks(), ["record-lost"])

    def test_a_duplicate(self):
        self.logs[EVENTS].append(Fetched(self.write(EVENTS).id, "", 0, 1))
        self.assertEqual(self.checks(), ["record-misplaced"])

    def test_a_changed_and_a_foreign_record(self):
        self.write(EVENTS).checksum = 1
        self.logs[EVENTS].append(Fetched("other", "", 0, 1))
        self.assertEqual(self.checks(), ["record-changed", "record-foreign"])

    def test_a_restore_brings_back_what_was_deleted_after_the_backup(self):
        self.notes.expect_topic(EVENTS, True)
        record = self.write(EVENTS)
        since, snapshot = self.notes.now(), self.notes.snapshot()
        self.notes.decide([record], Fate.DELETED)
        self.logs[EVENTS].pop()
        self.notes.roll_back(since)
        self.notes.require([snapshot])
        self.assertEqual(self.checks(), ["record-lost"])

    def restored_checks(self, saved: SavedTopic, found: list[Fetched] | None) -> list[str]:
        contents = Contents({} if found is None else {"copy": found})
        return [failure.check for failure, _ in check_restored(self.notes, EVENTS, saved, "copy", contents)]

    def test_a_restored_topic_is_as_the_backup_saw_it(self) -> None:
        before, in_transaction = self.write(EVENTS), self.write(EVENTS, fate=Fate.UNCOMMITTED)
        since = self.notes.now()
        self.write(EVENTS)
        saved = SavedTopic.of(self.notes.topics[EVENTS], since)
        self.write(EVENTS)
        self.notes.decide([in_transaction], Fate.REQUIRED)
        self.notes.decide([before], Fate.DELETED)
        first, aborted, during, after = self.logs[EVENTS]
        self.assertEqual(self.restored_checks(saved, [first]), [])
        self.assertEqual(self.restored_checks(saved, [first, during]), [])
        self.assertEqual(self.restored_checks(saved, [during]), ["record-lost"])
        self.assertEqual(self.restored_checks(saved, [Fetched(first.id, "", 0, 1)]), ["record-misplaced"])
        self.assertEqual(self.restored_checks(saved, [first, aborted]), ["record-uncommitted"])
        self.assertEqual(self.restored_checks(saved, [first, after]), ["record-foreign"])
        self.assertEqual(self.restored_checks(saved, None), ["topic-unreadable"])

        saved.restore(self.notes, EVENTS)
        for found, checks in (([first], []), ([], ["record-lost"]), ([first, aborted], ["record-returned"])):
            self.logs[EVENTS] = found
            self.assertEqual(self.checks(), checks)

    def test_a_run_on_one_machine_promises_only_what_both_runs_have(self) -> None:
        _, deleted = self.write(EVENTS), self.write(EVENTS)
        earlier = SavedTopic.of(self.notes.topics[EVENTS], self.notes.now())
        self.notes.decide([deleted], Fate.DELETED)
        self.write(EVENTS)
        saved = earlier.mixed_with(SavedTopic.of(self.notes.topics[EVENTS], self.notes.now()))
        self.assertEqual(self.restored_checks(saved, self.logs[EVENTS]), [])
        self.assertEqual(self.restored_checks(saved, self.logs[EVENTS][:1]), [])
        self.assertEqual(self.restored_checks(saved, self.logs[EVENTS][1:]), ["record-lost"])

    def test_deleted_and_uncommitted_records(self):
        self.write(EVENTS, fate=Fate.DELETED)
        self.write(EVENTS, fate=Fate.UNCOMMITTED)
        self.write(EVENTS, fate=Fate.EXPENDABLE)
        self.assertEqual(self.checks(), ["record-returned", "record-uncommitted"])

    def test_compaction_may_remove_only_older_values(self):
        for _ in range(3):
            self.write(STOCK, "key")
        del self.logs[STOCK][0]
        self.assertEqual(self.checks(), [])
        del self.logs[STOCK][-1]
        self.assertEqual(self.checks(), ["record-lost"])

    def test_topics(self):
        self.notes.expect_topic(EVENTS, False)
        self.notes.expect_topic(STOCK, True)
        del self.logs[STOCK]
        self.assertEqual(self.checks(errors={ORDERS: "CORRUPT"}), ["topic-returned", "record-lost", "topic-unreadable"])

    def test_an_input_has_one_output_once_the_group_has_passed_it(self):
        order = self.write(ORDERS)
        self.notes.owed.add(order.id)
        self.assertEqual(self.checks(committed=0), [])
        self.notes.roll_back(0)
        self.assertEqual(self.checks(committed=1), ["output-missing"])
        self.write(INVOICES, order.id)
        self.assertEqual(self.checks(committed=1), [])
        self.write(INVOICES, order.id)
        self.assertEqual(self.checks(committed=1), ["output-repeated"])

    def test_the_commands_that_a_message_names(self):
        message = "run `janus quorum add 102@host:1`, `janus groups reset`, `janus status --wait` or `janus up --now`"
        self.assertEqual(unknown_commands(message), ["janus groups reset", "janus up --now"])


class ToolsTest(unittest.TestCase):
    def test_shrinking_keeps_only_what_the_failure_needs(self):
        steps = [Step("cluster"), *(Step(f"step {it}", {"mistake": "repeated"}) for it in range(40))]

        def attempt(candidate):
            names = [it.name for it in candidate]
            return candidate if steps[8] in candidate and "step 30" in names else None

        self.assertEqual(shrink(steps, attempt), [steps[0], steps[8], Step("step 30")])

    def test_every_seed_has_the_chosen_feature(self) -> None:
        for features in (Generator(seed, Counter(), "backup").features for seed in range(20)):
            self.assertEqual(len(features - {"topics", "any", "backup"}), 1)
            self.assertIn("backup", features)

    def test_the_generator_prefers_an_untried_pair(self):
        generator = Generator(1, Counter({("state", "kill", "table running"): 9}))
        chosen = Counter(generator.choose_state("kill", "table", ("running", "stopped")) for _ in range(1000))
        self.assertGreater(chosen["stopped"], 5 * chosen["running"])
