"""search.py DIRECTORY FIRST COUNT: has `janus lab test` judge the generated services of these seeds."""

import sys
from pathlib import Path

import seeds

if __name__ == "__main__":
    out, first, count = Path(sys.argv[1]).absolute(), int(sys.argv[2]), int(sys.argv[3])
    sys.exit(not seeds.passes(range(first, first + count), out))
