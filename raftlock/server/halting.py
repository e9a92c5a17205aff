"""Why a node refuses to go on with its data directory, and what the operator must do about it."""

from pathlib import Path

from raftlock.raft import Diverged, RolledBack
from raftlock.storage import OsDisk, Store


def replace_advice(node_id: int) -> str:
    """Return the remedy for a data directory that has lost data while the other members are intact."""
    return (
        f"Replace this node: run `raftlock members remove {node_id}`, start it on an empty data directory, "
        "and run `raftlock members add`. If a majority of the nodes has lost data, use `raftlock recover`"
    )


def halt(data_dir: Path, node_id: int, cause: RolledBack | Diverged) -> str:
    """Keep every later start from using the directory, and return why.

    The proof lies in the leader's memory. A supervisor that restarted the node under the next leader would erase it.
    """
    if isinstance(cause, RolledBack):
        why = (
            f"this directory is an older copy, or has lost data: {cause}. {replace_advice(node_id)}"
        )
    else:
        why = (
            f"{cause}. A majority of the nodes has lost data or was restored from older copies, and locks may have been "
            "granted twice. This directory is unchanged. Stop all nodes, and run `raftlock recover` on the directory "
            "that was written last"
        )
    disk = OsDisk(data_dir)
    try:
        Store.halt(disk, why)
    finally:
        disk.close()
    return why
