"""Every row of `bench interfaces`. The rows of a group share their clusters."""

from bench.interfaces import loops, processes, wrk
from bench.interfaces.runner import Row
from bench.interfaces.stage import Sizes

RATE = "per_second"


def groups(sizes: Sizes) -> dict[str, list[Row]]:
    return _with_targets(sizes)


# fmt: off
def _with_targets(sizes: Sizes) -> dict[str, list[Row]]:
    listing = processes.list_command(sizes.locks)
    tenth = sizes.locks // 10
    return {
        "wrk": [
            Row("http", "HTTP acquires, 64 connections", RATE,
                {"raftlock": wrk.acquires(64), "etcd's JSON put": wrk.etcd_puts(64)}, target=2),
        ],
        "clients": [
            Row("handover", "Handovers of one lock, 64 clients", RATE,
                {"AsyncClient": loops.contenders(64), "etcd's lock service": loops.etcd_contenders(64)},
                target=1.7),
            Row("single", "One request at a time", RATE,
                {"raftlock": loops.single_requests, "etcd": loops.etcd_single_requests}, target=1.3),
            Row("tasks", "AsyncClient, 200 tasks", RATE,
                {"AsyncClient": loops.tasks(200), "aetcd's lock": loops.aetcd_tasks(200)}, target=10),
            Row("threads", "Client, 16 threads", RATE,
                {"Client": loops.threads(16), "AsyncClient, 16 tasks": loops.tasks(16)}, target=0.8),
            Row("command", "`raftlock lock x -- true`", "ms",
                {"raftlock": processes.lock_command(), '`python -c "import asyncio"`': processes.bare_python},
                target=1.6),
        ],
        "table": [
            Row("list", f"`list --json`, {sizes.locks:,} locks", "cpu_s",
                {"raftlock": listing}, compared=False, target=4),
            Row("list-memory", f"Peak RSS of `list --json`, {sizes.locks:,} locks", "peak_mb",
                {"raftlock": listing, f"{tenth:,} locks": processes.list_command(tenth)}, target=1.2),
        ],
        "audit": [
            Row(f"{kind}-{source}", f"{title} from {where}, {sizes.records:,} records", "s",
                {"raftlock": processes.audit_command(kind, from_disk=source == "disk")},
                compared=False, target=target)
            for source, where, target in (("disk", "disk", 3), ("nodes", "the nodes", 10))
            for kind, title in (("report", "`audit report`"), ("csv", "CSV export"))
        ],
    }
# fmt: on
