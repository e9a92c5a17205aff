"""`python -m raftlock.testing.fuzz`."""

import sys

from raftlock.testing.fuzz.command import main

if __name__ == "__main__":
    sys.exit(main())
