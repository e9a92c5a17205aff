"""`python -m tests.verification.fuzz`."""

import sys

from tests.verification.fuzz.command import main

if __name__ == "__main__":
    sys.exit(main())
