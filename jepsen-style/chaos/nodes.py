"""The nodes as real processes: started in their namespaces, killed, paused, damaged, and asked how they are."""

import contextlib
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench.harness.shell import ToolFailed, run
from chaos.network import die_with_parent
from chaos.wiring import Places, in_shards

DISK_MIB = 192
"""Each node's data lies on a file system of its own, so that it can be full."""
RIG = Path(__file__).resolve().parent.parent
FAULTS_SOURCE = Path(__file__).with_name("faults.c")
BAD_WORDS = ("Traceback", "InvariantViolation")
LISTENS = b'"listening"'
"""The event in a node's log that says that it has started."""
GATEWAY_WORKER = b"raftlock.server.gateway"
SNAPSHOT_LOG_SIZE = 8 << 20
HANGS_S = 180.0
"""What has not ended by then never will, on the slowest machine: verdicts must not depend on how fast it is."""


class Nodes:
    """All nodes of one run, by their ids."""

    def __init__(
        self,
        network: Places,
        folder: Path,
        *,
        planted: str = "",
        program: Sequence[str] = ("-m", "raftlock.cli.main"),
        settings: Mapping[str, str] | None = None,
        snapshot_log_size: int = SNAPSHOT_LOG_SIZE,
        etcd: bool = False,
        redis: bool = False,
        shards: int = 1,
    ) -> None:
        """`program` runs a node unless a bug is `planted`; `settings` are RAFTLOCK_… and other variables for all."""
        self.network = network
        self.folder = folder
        self._program = ("-m", "chaos.planted_node", planted) if planted else tuple(program)
        self._settings = dict(settings or {})
        self._snapshot_log_size = snapshot_log_size
        self._serves_etcd = etcd
        """Whether the nodes of shard 0 serve etcd's API."""
        self._serves_redis = redis
        self.ids = network.node_ids
        self.shards = in_shards(self.ids, shards)
        """The nodes of each shard. Their IDs differ across shards, so that one number names a machine."""
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self.paused: set[int] = set()
        self._paused_gateways: set[int] = set()
        self._damaged: dict[int, list[tuple[Path, bytes]]] = {}
        """Nodes that must not start, because their disk was damaged on purpose: the files, as they were."""
        self.unexpected: list[str] = []
        """Ends of processes that no fault explains."""
        self._faults = self._build_faults()
        self.has_disks = False

    @property
    def endpoints(self) -> list[str]:
        """Return the client addresses."""
        return [self.endpoint(node_id) for node_id in self.ids]

    def endpoint(self, node_id: int) -> str:
        """Return a node's client address."""
        return self.network.addresses(node_id).client

    def endpoints_of(self, shard: int) -> list[str]:
        """Return one shard's client addresses."""
        return [self.endpoint(node_id) for node_id in self.shards[shard]]

    def shard_of(self, node_id: int) -> int:
        """Return the number of a node's shard."""
        return next(number for number, ids in enumerate(self.shards) if node_id in ids)

    def shard_flags(self, node_id: int) -> list[str]:
        """Return what tells a command the shard of this node."""
        return ["--shard", str(self.shard_of(node_id))] if len(self.shards) > 1 else []

    def _build_faults(self) -> Path | None:
        """Build what lets a node's wall clock and disk go wrong; None without a C compiler."""
        library = self.folder / "faults.so"
        try:
            run("cc", "-shared", "-fPIC", "-O2", "-o", str(library), str(FAULTS_SOURCE), "-ldl")
        except ToolFailed:
            return None
        return library

    @property
    def has_faults(self) -> bool:
        """Return whether clocks can jump and disks be slow."""
        return self._faults is not None

    def data(self, node_id: int) -> Path:
        """Return where a node keeps its data."""
        return self.folder / f"disk-{node_id}" / "data"

    def log(self, node_id: int) -> Path:
        """Return a node's log."""
        return self.folder / f"node-{node_id}.log"

    # life

    def make_disks(self) -> None:
        """Give each node a small file system of its own, on a loop device; without one, a plain folder."""
        self.has_disks = "disk full" not in self.network.left_out
        for node_id in self.ids:
            mount = self.folder / f"disk-{node_id}"
            mount.mkdir(parents=True)
            if not self.has_disks:
                continue
            image = self.folder / f"disk-{node_id}.img"
            try:
                with image.open("wb") as file:
                    file.truncate(DISK_MIB << 20)
                run("mkfs.ext4", "-q", "-m", "0", str(image))
                run("mount", "-o", "loop", str(image), str(mount))
            except ToolFailed:
                self.has_disks = False

    def bootstrap(self, *flags: str) -> None:
        """Start all nodes and make each shard a cluster. `flags` go to the command that does it."""
        for node_id in self.ids:
            self.set_clock(node_id, 0)
            self.slow_disk(node_id, 0)
            self.start(node_id)
        for ids in self.shards:
            listed = ",".join(f"{n}={self.network.addresses(n).peer}" for n in ids)
            run(
                sys.executable, "-m", "raftlock.cli.main", "bootstrap",
                "--nodes", listed, "--wait", "20", *flags,
            )  # fmt: skip

    def start(self, node_id: int) -> None:
        """Start a node."""
        # In a namespace a node listens beyond loopback, on a network that only the rig reaches.
        environment = dict(os.environ) | {"RAFTLOCK_INSECURE": "on"} | self._settings
        if self._faults is not None:
            environment |= {
                "LD_PRELOAD": str(self._faults),
                "WALL_OFFSET": str(self._clock(node_id)),
                "SLOW_SYNC_MS": str(self._sync(node_id)),
            }
        where = self.network.addresses(node_id)
        listen = ["--listen-host", where.listen_host] if where.listen_host else []
        listen += ["--etcd", where.etcd] if self._serves_etcd and node_id in self.shards[0] else []
        listen += ["--redis", where.redis] if self._serves_redis else []
        if in_set := self.shard_flags(node_id):
            peers = (",".join(self.network.addresses(n).peer for n in ids) for ids in self.shards)
            in_set += ["--shard-peers", ";".join(peers)]
        with self.log(node_id).open("ab") as log:
            self._processes[node_id] = subprocess.Popen(
                [
                    *self.network.prefix(node_id),
                    sys.executable, *self._program, "server",
                    "--node-id", str(node_id), "--data-dir", str(self.data(node_id)),
                    "--client", where.client, "--peer", where.peer, "--http", where.http, *listen, *in_set,
                    "--segment-size", str(4 << 20), "--snapshot-log-size", str(self._snapshot_log_size),
                ],
                stdout=log, stderr=log, env=environment, cwd=RIG, preexec_fn=die_with_parent,
            )  # fmt: skip

    @property
    def pids(self) -> dict[int, int]:
        """Return the process of each node that runs."""
        return {node_id: process.pid for node_id, process in self._processes.items()}

    def is_up(self, node_id: int) -> bool:
        """Return whether a node's process runs. An end that nothing explains is kept as a failure."""
        process = self._processes.get(node_id)
        if process is None:
            return False
        code = process.poll()
        if code is None:
            return True
        del self._processes[node_id]
        if node_id not in self._damaged:
            self.unexpected.append(
                f"node {node_id} exited unexpectedly with code {code}; see {self.log(node_id)}"
            )
        return False

    def kill(self, node_id: int) -> None:
        """kill -9. Its gateway ends by itself, unless it is paused, when it would keep the ports."""
        if node_id in self._paused_gateways:
            self.kill_gateway(node_id)
        if self.is_up(node_id):
            process = self._processes.pop(node_id)
            process.kill()
            process.wait()
            self.paused.discard(node_id)

    def kill_gateway(self, node_id: int) -> bool:
        """kill -9 a node's own gateway. Return whether one was running."""
        return self._signal_gateway(node_id, signal.SIGKILL)

    def pause_gateway(self, node_id: int) -> bool:
        """SIGSTOP a node's own gateway. Return whether one was running."""
        self._paused_gateways.add(node_id)
        return self._signal_gateway(node_id, signal.SIGSTOP)

    def _signal_gateway(self, node_id: int, number: int) -> bool:
        return self.is_up(node_id) and signal_gateways(self.pids[node_id], number)

    def terminate(self, node_id: int) -> None:
        """Stop a node in order."""
        self.resume(node_id)
        if self.is_up(node_id):
            process = self._processes.pop(node_id)
            process.terminate()
            try:
                process.wait(timeout=HANGS_S)
            except subprocess.TimeoutExpired:
                self.unexpected.append(
                    f"node {node_id} did not stop within {HANGS_S:.0f} s of SIGTERM"
                )
                process.kill()
                process.wait()

    def pause(self, node_id: int) -> None:
        """SIGSTOP. Its gateway goes on."""
        if self.is_up(node_id):
            self._processes[node_id].send_signal(signal.SIGSTOP)
            self.paused.add(node_id)

    def resume(self, node_id: int) -> None:
        """SIGCONT, also for its gateway."""
        if node_id in self._paused_gateways:
            self._paused_gateways.discard(node_id)
            self._signal_gateway(node_id, signal.SIGCONT)
        if node_id in self.paused:
            self.paused.discard(node_id)
            with contextlib.suppress(KeyError, ProcessLookupError):
                self._processes[node_id].send_signal(signal.SIGCONT)

    def heal(self) -> None:
        """Resume and start what is not running."""
        for node_id in self.paused | self._paused_gateways:
            self.resume(node_id)
        for node_id in self.ids:
            if node_id not in self._damaged and not self.is_up(node_id):
                self.start(node_id)

    def stop(self) -> None:
        """End all nodes."""
        for node_id in list(self._processes):
            self.resume(node_id)
        for node_id in list(self._processes):
            self.terminate(node_id)

    # faults of one machine

    def _clock(self, node_id: int) -> Path:
        return self.folder / f"clock-{node_id}"

    def _sync(self, node_id: int) -> Path:
        return self.folder / f"sync-{node_id}"

    def set_clock(self, node_id: int, offset_s: int) -> None:
        """Let a node's wall clock jump; its monotonic clock goes on."""
        _replace(self._clock(node_id), f"{offset_s}\n")

    def slow_disk(self, node_id: int, ms: int) -> None:
        """Let each sync of a node take so much longer."""
        _replace(self._sync(node_id), f"{ms}\n")

    def fill_disk(self, node_id: int) -> None:
        """Leave no room on a node's disk."""
        ballast = self.folder / f"disk-{node_id}" / "ballast"
        with ballast.open("wb") as file, contextlib.suppress(OSError):
            while True:
                file.write(bytes(1 << 20))
                file.flush()

    def free_disk(self, node_id: int) -> None:
        """Make room again."""
        (self.folder / f"disk-{node_id}" / "ballast").unlink(missing_ok=True)

    def is_damaged(self, node_id: int) -> bool:
        """Return whether a node's disk is damaged on purpose, so that it would not start."""
        return node_id in self._damaged

    def damage(self, node_id: int, rng: random.Random, *, cut: bool) -> Path | None:
        """Flip a bit in the log of a node that is down, or cut the log's file, until `repair`. Return the file."""
        segments = sorted(self.data(node_id).glob("wal-*.log"))
        if not segments:
            return None
        file = segments[0]
        whole = file.read_bytes()
        if cut:
            with file.open("r+b") as opened:
                opened.truncate(rng.randrange(len(whole) // 2, len(whole)))
        else:
            # In the first records: what follows shows that it is damage, and not a torn tail.
            place = rng.randrange(40, 200)
            changed = bytearray(whole)
            changed[place] ^= 1 << rng.randrange(8)
            file.write_bytes(changed)
        self._damaged.setdefault(node_id, []).append((file, whole))
        return file

    def repair(self, node_id: int) -> None:
        """Put back what was damaged, the last first: two faults may have struck the same file."""
        for file, whole in reversed(self._damaged.pop(node_id, [])):
            file.write_bytes(whole)

    def empty(self, node_id: int) -> None:
        """Start a node with an empty directory. What was damaged in the old one is gone with it."""
        self.kill(node_id)
        self._damaged.pop(node_id, None)
        shutil.rmtree(self.data(node_id), ignore_errors=True)
        self.start(node_id)

    def refuses_to_start(self, node_id: int) -> bool:
        """Start a damaged node and return whether it refuses, as it must: until it ends or listens, however long that takes."""
        log = self.log(node_id)
        said_size = log.stat().st_size if log.exists() else 0
        self.start(node_id)
        process = self._processes.pop(node_id)
        until = time.monotonic() + HANGS_S
        while process.poll() is None and time.monotonic() < until:
            if log.exists() and LISTENS in log.read_bytes()[said_size:]:
                break
            time.sleep(0.05)
        if process.poll() is None:
            process.kill()
        return process.wait() == 1

    def bad_words(self) -> list[str]:
        """Return lines of the logs that must never be there."""
        return [line for node_id in self.ids for line in bad_lines(self.log(node_id))]


def bad_lines(log: Path) -> list[str]:
    """Return the lines of a log that must never be there."""
    lines = log.read_text(errors="replace").splitlines()
    return [f"{log.name}: {line}" for line in lines if any(word in line for word in BAD_WORDS)]


def signal_gateways(parent: int, number: int) -> bool:
    """Signal the gateway workers among the children of a process. Return whether it has any."""
    found = False
    for children in Path(f"/proc/{parent}/task").glob("*/children"):
        # A thread or a child may end at any moment.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for pid in children.read_text().split():
                if GATEWAY_WORKER in Path(f"/proc/{pid}/cmdline").read_bytes():
                    os.kill(int(pid), number)
                    found = True
    return found


def _replace(path: Path, text: str) -> None:
    """Replace a file as a whole: its readers never see half of it."""
    new = path.with_suffix(".new")
    new.write_text(text)
    new.rename(path)
