"""Leader election: one of these processes leads. When it exits or crashes, the next takes over.

Run it in several terminals:  python docs/examples/leader_election.py
"""

import os
import sys

from raftlock.client import Client, LockLost, NotAcquired, SyncLock

ENDPOINTS = os.environ.get("RAFTLOCK_ENDPOINTS", "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403")


def lead(lock: SyncLock) -> None:
    """Do the leader's work until the lock is lost."""
    print(f"process {os.getpid()} leads with token {lock.token}", flush=True)
    while not lock.lost.wait(timeout=1):
        lock.raise_if_lost()  # Check right before each step that only the leader may take.
        do_one_step(lock.token)  # The token fences off a leader that pauses after the check.


def do_one_step(fencing_token: int) -> None:
    """A placeholder for the leader's work."""


def main() -> None:
    """Wait for the lock, lead until it is lost, and wait again."""
    with Client(ENDPOINTS) as client:
        while True:
            try:
                with client.lock("leader:reports", ttl=3, wait=24 * 3600) as lock:
                    lead(lock)
            except LockLost as lost:
                print(f"process {os.getpid()} stopped leading: {lost.why}", flush=True)
            except NotAcquired:
                continue  # The wait is limited to a day, so join the queue again.


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        # The `with` block has released the lock, so the next process takes over at once.
        sys.exit(130)
