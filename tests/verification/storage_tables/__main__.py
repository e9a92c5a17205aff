"""`python -m tests.verification.storage_tables`."""

import sys

from tests.verification.storage_tables.command import main

if __name__ == "__main__":
    sys.exit(main())
