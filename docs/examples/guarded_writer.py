"""Fencing: the database rejects a writer that does not know that it has lost its lock.

Run it:  python docs/examples/guarded_writer.py
"""

import sqlite3
import time
from contextlib import closing

from raftlock.client import Client, StaleToken

# BIGINT: tokens are about 1.8e15, and INT has 32 bits in most databases.
SCHEMA = "CREATE TABLE account (name TEXT PRIMARY KEY, balance BIGINT, token BIGINT NOT NULL)"
WRITE = """
    INSERT INTO account (name, balance, token) VALUES (:name, :balance, :token)
    ON CONFLICT (name) DO UPDATE SET balance = excluded.balance, token = excluded.token
    WHERE account.token <= excluded.token
"""


def write(database: sqlite3.Connection, account: str, balance: int, token: int) -> None:
    """Write with a fencing token. Raise StaleToken if a higher token has already written.

    The highest token is stored in the row, and compared in the statement that writes.
    """
    with database:
        values = {"name": account, "balance": balance, "token": token}
        if not database.execute(WRITE, values).rowcount:
            (highest,) = database.execute(
                "SELECT token FROM account WHERE name = :name", values
            ).fetchone()
            raise StaleToken(account, token, highest)


def main() -> None:
    """Pause one writer until its lease expires, and let another write in the meantime."""
    with closing(sqlite3.connect(":memory:")) as database, Client.from_env() as client:
        database.execute(SCHEMA)
        # Simulate a process that pauses between acquiring and writing: no renewals, no checks.
        frozen = client.acquire("account:alice", ttl=0.5, renew=False)
        assert frozen is not None
        time.sleep(0.6)
        with client.lock("account:alice", ttl=10, wait=30) as lock:
            write(database, "alice", 200, lock.token)
            print(f"token {lock.token} wrote 200")
        try:
            write(database, "alice", 100, frozen.token)
        except StaleToken as stale:
            print(f"refused: {stale}")
        print("balance:", database.execute("SELECT balance FROM account").fetchone()[0])


if __name__ == "__main__":
    main()
