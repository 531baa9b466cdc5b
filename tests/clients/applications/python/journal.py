"""The journal of a test application: what it sent, was told and processed."""

import itertools
import os
import time

FILE = os.open(os.path.join(os.environ["JANUS_LAB_DIR"], "journal"), os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def note(what, key):
    os.write(FILE, b"%s %s %d\n" % (what.encode(), key, time.time() * 1000))


def new_keys():
    """Keys that differ from those of an earlier process."""
    return (b"%d-%d" % (os.getpid(), number) for number in itertools.count())
