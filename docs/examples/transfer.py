"""A transfer: both accounts are locked together, so opposite transfers cannot deadlock.

Run it:  python docs/examples/transfer.py
"""

from concurrent.futures import ThreadPoolExecutor

from raftlock.client import Client, FencingGuard


class Bank:
    """A placeholder for a store that has no transactions, but checks fencing tokens."""

    def __init__(self, **balances: int) -> None:
        self.balances = balances
        self._guard = FencingGuard()

    def read(self, account: str) -> int:
        """Return an account's balance."""
        return self.balances[account]

    def write(self, account: str, balance: int, token: int) -> None:
        """Set an account's balance. Raise StaleToken if a later holder has written it."""
        self._guard.check(account, token)
        self.balances[account] = balance


def transfer(client: Client, bank: Bank, source: str, target: str, amount: int) -> None:
    """Move money between two different accounts."""
    with client.lock([f"account:{source}", f"account:{target}"], wait=30) as lock:
        bank.write(source, bank.read(source) - amount, lock.token)
        bank.write(target, bank.read(target) + amount, lock.token)


def main() -> None:
    """Make transfers in both directions at once."""
    bank = Bank(alice=500, bob=500)
    orders = [("alice", "bob", 3), ("bob", "alice", 1)] * 20
    with Client.from_env() as client, ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda order: transfer(client, bank, *order), orders))
    print(bank.balances)


if __name__ == "__main__":
    main()
