"""How much of the disk is kept free for the log and the next snapshot."""

from pathlib import Path

import pytest

from raftlock.server.audit.disk_budget import reserved_size
from raftlock.server.config.load import ServerConfig

CONFIG = ServerConfig(node_id=1, data_dir=Path("data"))


@pytest.mark.parametrize(
    ("files_mib", "reserved_mib"),
    [
        ({}, 192),
        ({"wal-1.log": 64, "segment.spare": 10, "somebody's": 500}, 118),
        ({"wal-1.log": 64, "wal-2.log": 64, "segment.spare": 64}, 0),
        ({"wal-1.log.gone": 40, "wal-2.log": 64, "segment.spare": 64}, 24),
        ({f"wal-{n}.log": 64 for n in range(9)}, 0),
        # A large table: a quarter of its size of log between two snapshots, and the next snapshot beside it.
        ({"snapshot-1.snap": 1_024}, 6 * 64 + 1_280),
        ({"snapshot-1.snap": 1_024, "snapshot.saving": 1_000}, 6 * 64 + 280),
    ],
)
def test_reserved_size_accounts_for_existing_log_and_snapshots(
    files_mib: dict[str, int], reserved_mib: int
) -> None:
    """So the audit's share stays the same while log segments come and go."""
    sizes = {name: size << 20 for name, size in files_mib.items()}

    assert reserved_size(sizes, CONFIG) == reserved_mib << 20
