"""The entry point of a node's process."""

import asyncio
import gc
import logging
import os
import signal
import sys

import uvloop

from raftlock.audit import AUDIT_DIRECTORY, AuditDamaged
from raftlock.locks import UnknownVersion
from raftlock.raft import Diverged, RolledBack
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.variables import unread
from raftlock.server.data_dir import DataDir, halt, open_store, replace_advice
from raftlock.server.node import Node
from raftlock.server.runtime.memory import memory_limit
from raftlock.server.runtime.rlimit import raise_file_limit
from raftlock.storage import Damaged, OsDisk, StorageError
from raftlock.telemetry import logs
from raftlock_wire.ids import NodeId

log = logging.getLogger("raftlock")

SWITCH_INTERVAL_S = 0.0005
"""How long a long turn can keep the GIL from the disk thread (default: 5 ms). For short turns see
`DiskThread.yield_gil`.
"""


def serve(config: ServerConfig) -> None:
    """Run a node until SIGTERM, SIGINT or SIGHUP. Raise StorageError or OSError when it cannot start or the disk fails."""
    logs.configure(level=config.log_level, log_format=config.log_format, node_id=config.node_id)
    logs.event(log, "starting", data_dir=config.data_dir, pid=os.getpid())
    for name, near in unread(os.environ):
        logs.event(
            log, "variable_unread", level=logging.WARNING, variable=name, nearest=near or "none"
        )
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    # Loading creates no cyclic garbage, and scanning the growing table repeatedly would double the startup time.
    gc.disable()
    most = config.connection_limits(memory_limit())
    raise_file_limit(most.clients, tls=bool(config.tls_cert))
    # By default the resolver waits 5 s per attempt, so a peer link would stay down that long after a DNS server has
    # come back. The variable is read at the first lookup.
    os.environ.setdefault("RES_OPTIONS", "timeout:1 attempts:2")
    try:
        uvloop.run(_serve(config, _open(config)))
    except (RolledBack, Diverged) as cause:
        halted = halt(config.data_dir, config.node_id, cause)
        raise StorageError(f"data_dir {config.data_dir}: {halted}") from cause
    except Damaged as error:
        advice = replace_advice(config.node_id)
        raise StorageError(f"data_dir {config.data_dir}: {error}. {advice}") from error
    except (StorageError, AuditDamaged, UnknownVersion) as error:
        # No advice to replace the node: UnknownVersion, for one, means an older build on a healthy directory.
        raise StorageError(f"data_dir {config.data_dir}: {error}") from error


def _open(config: ServerConfig) -> DataDir:
    try:
        config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        disk = OsDisk(config.data_dir)

        def open_audit() -> OsDisk:
            (config.data_dir / AUDIT_DIRECTORY).mkdir(mode=0o700, exist_ok=True)
            disk.fsync_dir()
            return OsDisk(config.data_dir / AUDIT_DIRECTORY)

        return open_store(
            disk,
            node_id=NodeId(config.node_id),
            segment_size=config.segment_size,
            open_audit=open_audit if config.audit == "on" else None,
        )
    except OSError as error:
        raise StorageError(error.strerror or str(error)) from error


async def _serve(config: ServerConfig, store: DataDir) -> None:
    node = Node(config, store)
    loop = asyncio.get_running_loop()
    stopping: set[asyncio.Task[None]] = set()

    def stop(name: str) -> None:
        if stopping:
            logs.event(log, "stopping_now", why=name)
            node.stop_now()
            return
        # Service managers send SIGTERM. The other signals come from a terminal, where somebody is waiting.
        drain_ms = config.drain_ms if name == "SIGTERM" else 0
        logs.event(log, "stopping", why=name, drain_ms=drain_ms)
        stopping.add(loop.create_task(node.stop(after_ms=drain_ms)))

    ending = [signal.SIGTERM, signal.SIGINT]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # which `nohup` wants
        ending.append(signal.SIGHUP)
    for number in ending:
        loop.add_signal_handler(number, stop, number.name)
    await node.run()
    logs.event(log, "stopped")
