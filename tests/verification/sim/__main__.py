"""`python -m tests.verification.sim`."""

import sys

from tests.verification.sim.command import main

if __name__ == "__main__":
    sys.exit(main())
