"""A node that tells at each SIGUSR1 what only a collector could have freed since the last: `python -m tests.e2e.cycles server …`."""

import gc
import json
import os
import signal
import sys
from collections import Counter
from collections.abc import Callable

from raftlock.cli.main import main


def teller() -> Callable[..., None]:
    """Return what logs the event `cycles`, with how many objects of each type are new among the garbage."""
    told = 0

    def tell(*_: object) -> None:
        nonlocal told
        gc.collect()
        found = Counter(type(one).__name__ for one in gc.garbage[told:])
        told = len(gc.garbage)
        os.write(
            sys.stderr.fileno(), json.dumps({"event": "cycles", "found": found}).encode() + b"\n"
        )

    return tell


if __name__ == "__main__":
    # What the node's own looks find is kept too: it would have stayed, had it been a moment older.
    gc.set_debug(gc.DEBUG_SAVEALL)
    signal.signal(signal.SIGUSR1, teller())
    main()
