"""Leader election: one of these processes leads. When it exits or crashes, the next takes over.

Start some candidates:  python docs/examples/leader_election.py http://10.0.0.5:8080
Follow the leader:      python docs/examples/leader_election.py
"""

import sys

from raftlock.client import Client, LockLost, SyncTerm


def lead(term: SyncTerm) -> None:
    """Do the leader's work until the term is lost."""
    print(f"leading with token {term.token}", flush=True)
    while not term.lost.wait(timeout=1):
        term.raise_if_lost()  # Check right before each step that only the leader may take.
        do_one_step(term.token)  # The token fences off a leader that pauses after the check.


def do_one_step(fencing_token: int) -> None:
    """A placeholder for the leader's work."""


def campaign(client: Client, address: str) -> None:
    """Wait until elected, lead until the term is lost, and wait again."""
    while True:
        try:
            with client.election("leader:reports").campaign(address, ttl=3) as term:
                lead(term)
        except LockLost as lost:
            print(f"stopped leading: {lost.why}", flush=True)


def follow(client: Client) -> None:
    """Print the leader's address whenever it changes."""
    for leader in client.election("leader:reports").observe():
        print("no leader" if leader is None else f"the leader is at {leader.value}", flush=True)


if __name__ == "__main__":
    try:
        with Client.from_env() as client:
            if len(sys.argv) > 1:
                campaign(client, sys.argv[1])
            else:
                follow(client)
    except KeyboardInterrupt:
        # The `with` block has ended the term, so the next candidate takes over at once.
        sys.exit(130)
