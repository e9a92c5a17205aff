"""Readers and a writer: many processes may read a directory, but none while it is being replaced.

Run it:  python docs/examples/readers_and_writer.py
"""

import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftlock.client import Client

FILES = ("index", "prices")


def read(client: Client, catalog: Path) -> list[str]:
    """Return the catalog's files, all of one version."""
    with client.lock("catalog", shared=True, wait=60):
        return [(catalog / name).read_text() for name in FILES]


def publish(client: Client, catalog: Path, version: str) -> None:
    """Replace the catalog's files."""
    with client.lock("catalog", wait=60):
        for name in FILES:
            (catalog / name).write_text(version)


def main() -> None:
    """Publish ten versions while eight threads read."""
    with tempfile.TemporaryDirectory() as folder, Client.from_env() as client:
        catalog = Path(folder)
        publish(client, catalog, "v0")
        with ThreadPoolExecutor(8) as pool:
            reads = [pool.submit(read, client, catalog) for _ in range(100)]
            for number in range(1, 11):
                publish(client, catalog, f"v{number}")
        mixed = sum(len(set(each.result())) > 1 for each in reads)
        print(f"{len(reads)} reads, {mixed} of mixed versions")


if __name__ == "__main__":
    main()
