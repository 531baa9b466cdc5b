"""Runs check.py in a small repository of its own."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import jobs

HERE = Path(__file__).resolve().parent
CHECKS = """
[one.good]
run = "echo good >>../ran"
sources = ["tests/good"]
features = ["tiering"]
[one.slow]
run = "if [ -p ../started ]; then echo $$PPID >../started; sleep 60; fi; echo slow >>../ran"
[two.bad]
run = "echo bad$$JANUS_TEST_MODE >>../ran; false"
[three.editing]
run = "touch new-file"
[three.hanging]
run = "sleep 60"
[three.needy]
run = "true"
needs = ["micromamba"]
[campaigns.search]
run = "echo $(SEED) >>../ran; test $(SEED) != 21"
count = 10
"""


class Checks(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.clone = self.home / "clone"
        self.records = self.clone / "tests/release"
        self.records.mkdir(parents=True)
        (self.records / "checks.toml").write_text(CHECKS)
        (self.clone / "Makefile").touch()
        (self.home / "ran").touch()
        for words in ("init", "add .", "-c user.name=test -c user.email=test@localhost commit --message first"):
            subprocess.run(["git", *words.split()], cwd=self.clone, capture_output=True, check=True)

    def start(self, words, **variables):
        command, *options = words.split()
        command = [sys.executable, "-B", HERE / "check.py", command, "../state", "--home=tests/release", *options]
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(command, cwd=self.clone, text=True, env=os.environ | variables, **streams)

    def check(self, words, status, pattern, **variables):
        with self.start(words, **variables) as process:
            self.assertRegex(process.communicate(timeout=60)[0], pattern)
        self.assertEqual(process.returncode, status)

    def ran(self):
        return (self.home / "ran").read_text().split()

    def test_a_result_holds_until_its_sources_change(self):
        self.check("check --part one", 0, "one: 2 of 2")
        shutil.rmtree(self.home / "state")
        for unrelated in ("README.md", "tests/other"):
            (self.clone / unrelated).touch()
        self.check("check --part one", 0, "one: 2 of 2")
        (self.clone / "tests/good").touch()
        self.check("table --part one", 3, "good +out of date.*had passed\none +slow +passed")
        (self.clone / "product.rs").touch()
        self.check("check --feature tiering", 0, "good +passed.*\none +slow +out of date")
        self.assertEqual(self.ran(), ["good", "slow", "good"])

    def test_a_failure_is_tried_again_only_by_name(self):
        for words in ("check --part two", "check --part two", "check --names bad"):
            self.check(words, 1, "bad +FAILED")
        self.assertEqual(self.ran(), ["bad", "bad"])

    def test_an_interrupted_run_resumes(self):
        os.mkfifo(self.home / "started")
        with self.start("check --part one") as process:
            (self.home / "started").read_text()
            self.check("check --part one", 1, "another run is at slow")
            process.send_signal(signal.SIGTERM)
            process.communicate(timeout=60)
        (self.home / "started").unlink()
        self.check("table --part one", 3, "slow +not run")
        self.check("check --part one", 0, "one: 2 of 2")
        self.assertEqual(self.ran(), ["good", "slow"])

    def test_the_make_of_a_killed_run_keeps_its_check_locked(self):
        os.mkfifo(self.home / "started")
        with self.start("check --names slow") as process:
            self.addCleanup(os.killpg, int((self.home / "started").read_text()), signal.SIGKILL)
            process.kill()
        self.check("check --names slow", 1, "another run is at slow")

    def test_nothing_passes_without_running(self):
        self.check("check --part two", 1, "bad +FAILED", GNUMAKEFLAGS="--ignore-errors", JANUS_TEST_MODE="x")
        self.assertEqual(self.ran(), ["bad"])
        self.check("check --part two --feature tiering", 2, "no check is selected")
        self.check("check --names god", 2, "there is no name god")
        self.check("check --names hanging", 1, "did not end", JANUS_TEST_TIMEOUT="0.005")
        self.check("check --names editing", 1, "the sources have changed during editing")
        (self.home / "git").symlink_to(shutil.which("git"))
        self.check("check --names needy", 3, "needy +not run.*needs micromamba", PATH=str(self.home))
        (self.records / "results.json").write_text("")
        self.check("table", 1, "results.json is corrupt")

    def test_a_campaign_continues_and_its_failure_needs_an_explanation(self):
        self.check("campaign --names search --minutes 0", 0, "up to seed 10")
        self.check("campaign --names search --minutes 1", 1, "FAILED with seed 21")
        self.check("campaign --names search --minutes 0", 0, "up to seed 40")
        self.assertEqual(self.ran(), ["1", "11", "21", "31"])
        self.check("table", 1, "unexplained in ledger.json: search with seed 21")
        ledger = json.loads((self.records / "ledger.json").read_text())
        ledger["search"]["failures"][0]["explanation"] = "fixed"
        (self.records / "ledger.json").write_text(json.dumps(ledger))
        self.check("table", 3, "three: 0 of 3.*\n$")

    def test_a_check_selects_each_module_of_tests(self):
        filters = " ".join(it.tests for it in jobs.load(HERE / "checks.toml") if it.group == "clusters")
        selected = {name for it in re.findall(r"/\^\(?([a-z_|]+)\)?::", filters) for name in it.split("|")}
        lists = "".join((HERE.parent / it / "main.rs").read_text() for it in ("end-to-end", "scenarios"))
        self.assertEqual({*re.findall(r"^mod (\w+)", lists, re.MULTILINE)} - selected, {"support"})

    def test_make_knows_every_target_and_variable_of_the_real_jobs(self):
        environment = {key: value for key, value in os.environ.items() if jobs.ALLOWED.fullmatch(key)}
        for job in jobs.load(HERE / "checks.toml"):
            command = [*job.command(self.home / job.name), "--dry-run", "--warn-undefined-variables", "FLAGS="]
            done = subprocess.run(command, cwd=HERE.parents[1], env=environment, capture_output=True, text=True)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertNotIn(f"{job.name}.mk:", done.stderr)
            self.assertTrue(all((HERE.parents[1] / it).exists() for it in job.sources), job.name)
