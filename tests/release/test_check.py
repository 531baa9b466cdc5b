"""Runs check.py in a small repository of its own."""

import os
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

MAKEFILE = """
good:
\tmkdir -p $(RESULTS); echo $@ >>../ran
bad:
\tmkdir -p $(RESULTS); echo $@ >>../ran; false
slow:
\tif [ -p ../started ]; then echo $$PPID >../started; sleep 60; fi; echo $@ >>../ran
hanging:
\tsleep 60
editing:
\ttouch new-file
"""


class Checks(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.clone = self.home / "clone"
        self.clone.mkdir()
        (self.clone / "Makefile").write_text(MAKEFILE)
        (self.home / "ran").touch()
        self.git("init")
        self.git("add", "Makefile")
        self.commit()

    def git(self, *words):
        identity = ("-c", "user.name=test", "-c", "user.email=test@localhost")
        return subprocess.check_output(["git", *identity, *words], cwd=self.clone, stderr=subprocess.STDOUT, text=True)

    def commit(self):
        self.git("commit", "--allow-empty", "--message", "A change")
        return self.git("rev-parse", "--short=8", "HEAD").strip()

    def start(self, checks, *words, **options):
        listed = (it if "=" in it else f"{it} = {{ minutes = 1 }}" for it in checks)
        (self.home / "checks.toml").write_text("\n".join(["[checks]", *listed]))
        command = [sys.executable, "-B", Path(__file__).with_name("check.py"), "../results", "--checks=../checks.toml"]
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen([*command, *words], cwd=self.clone, text=True, **streams, **options)

    def check(self, checks, status, pattern, *words, **options):
        with self.start(checks, *words, **options) as process:
            self.assertRegex(process.communicate(timeout=30)[0], pattern)
        self.assertEqual(process.returncode, status)

    def ran(self):
        return (self.home / "ran").read_text().split()

    def test_a_result_holds_for_its_commit(self):
        first = self.commit()
        for _ in range(2):
            self.check(["bad", "good"], 1, rf"bad +FAILED +{first}.*bad.log\ngood +passed")
        self.assertEqual(self.ran(), ["bad", "good"])
        self.assertEqual({it.name for it in (self.home / "results" / first).iterdir()}, {"bad", "bad.log", "good.log"})
        second = self.commit()
        self.check(["good", "slow"], 3, rf"good +passed +{first}.*\nslow +passed +{second}", "--only", "slow")
        self.check(["good", "slow"], 0, f"2 of 2 checks have passed on {second}")

    def test_an_interrupted_run_resumes(self):
        os.mkfifo(self.home / "started")
        with self.start(["good", "slow"]) as process:
            (self.home / "started").read_text()
            self.check(["good", "slow"], 1, "another run is at slow")
            self.check(["good", "slow"], 3, "good +passed.*\nslow +not run", "--only", "good")
            process.send_signal(signal.SIGTERM)
            process.communicate(timeout=30)
        (self.home / "started").unlink()
        self.check(["good", "slow"], 3, "slow +not run", "--only")
        self.check(["good", "slow"], 0, "2 of 2")
        self.assertEqual(self.ran(), ["good", "good", "slow"])

    def test_the_make_of_a_killed_run_keeps_its_check_locked(self):
        os.mkfifo(self.home / "started")
        with self.start(["slow"]) as process:
            make = int((self.home / "started").read_text())
            self.addCleanup(os.killpg, make, signal.SIGKILL)
            process.kill()
        (self.home / "started").unlink()
        self.check(["slow"], 1, "another run is at slow")

    def test_the_environment_cannot_make_a_check_pass(self):
        self.check(["bad"], 1, "bad +FAILED", env={**os.environ, "GNUMAKEFLAGS": "--ignore-errors"})

    def test_a_corrupt_result_does_not_count(self):
        self.check(["good"], 0, "1 of 1")
        for text in ("", "{}", "[]"):
            (self.home / "results/good.json").write_text(text)
            self.check(["good"], 3, "good +not run +good.json is corrupt", "--only")
        self.check(["good"], 0, "1 of 1")

    def test_a_check_that_cannot_run_does_not_pass(self):
        (self.home / "bin").mkdir()
        (self.home / "bin/git").symlink_to(subprocess.check_output(["which", "git"], text=True).strip())
        checks = ['good = { minutes = 1, needs = ["go"] }']
        self.check(checks, 3, "good +cannot run.*needs Go", env={"PATH": str(self.home / "bin")})
        self.assertEqual(self.ran(), [])

    def test_a_check_that_hangs_fails(self):
        self.check(["hanging = { minutes = 0.005 }"], 1, "hanging +FAILED.*did not end")

    def test_files_that_differ_from_the_commit_give_no_result(self):
        self.git("config", "status.showUntrackedFiles", "no")
        self.check(["editing"], 1, "the checkout has changed during editing")
        self.check(["good"], 1, "commit or remove the changes")
        self.assertEqual([*(self.home / "results").glob("*.json")], [])
