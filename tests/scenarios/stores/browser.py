"""Drives a headless Chromium through its debugging pipe."""

import itertools
import json
import os
import subprocess
import tempfile
from contextlib import contextmanager

from harness.waiting import wait_until

FLAGS = "--headless --no-sandbox --disable-gpu --hide-scrollbars --remote-debugging-pipe"


class Page:
    def __init__(self, commands, responses):
        self.commands, self.responses, self.pending = commands, responses, b""
        self.numbers, self.session, self.errors = itertools.count(1), {}, []
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = {"sessionId": self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]}
        self.call("Runtime.enable")

    def call(self, method, **params):
        number = next(self.numbers)
        os.write(self.commands, json.dumps({"id": number, "method": method, "params": params} | self.session).encode())
        os.write(self.commands, b"\0")
        while True:
            while b"\0" not in self.pending:
                received = os.read(self.responses, 1 << 20)
                assert received, "Chromium has exited"
                self.pending += received
            text, self.pending = self.pending.split(b"\0", 1)
            message = json.loads(text)
            if message.get("method") == "Runtime.exceptionThrown":
                self.errors.append(message["params"]["exceptionDetails"])
            elif message.get("id") == number:
                assert "result" in message and not self.errors, (message.get("error"), self.errors)
                return message["result"]

    def evaluate(self, expression):
        result = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in result, result
        return result["result"].get("value")

    def wait_for(self, expression):
        wait_until(expression, lambda: self.evaluate(f"Boolean({expression})"), timeout=60)

    def open(self, url, width=1280):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=900, deviceScaleFactor=1, mobile=False)
        self.call("Page.navigate", url="about:blank")
        self.call("Page.navigate", url=url)


@contextmanager
def chromium():
    (theirs_in, commands), (responses, theirs_out) = os.pipe(), os.pipe()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        # Chromium expects the pipes as the descriptors 3 and 4.
        command = f"exec chromium {FLAGS} --user-data-dir={profile} 3<&0 4>&1 </dev/null >/dev/null 2>&1"
        with subprocess.Popen(["sh", "-c", command], stdin=theirs_in, stdout=theirs_out) as process:
            os.close(theirs_in)
            os.close(theirs_out)
            try:
                yield Page(commands, responses)
            finally:
                process.terminate()
                os.close(commands)
                os.close(responses)
