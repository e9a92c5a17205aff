"""`python -m raftlock.testing.sim`."""

import sys

from raftlock.testing.sim.command import main

if __name__ == "__main__":
    sys.exit(main())
