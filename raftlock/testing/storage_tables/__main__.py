"""`python -m raftlock.testing.storage_tables`."""

import sys

from raftlock.testing.storage_tables.command import main

if __name__ == "__main__":
    sys.exit(main())
