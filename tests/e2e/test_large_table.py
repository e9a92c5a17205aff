"""A large table on real nodes: its limit, and lists of it."""

import asyncio
import json

import pytest

from raftlock.client import AsyncClient, Client, QuotaExceeded
from raftlock.locks.store.name_index import LIST_MERGE_MAX
from raftlock.replica.members.table_limit import default_limit
from raftlock.server.runtime.memory import memory_limit
from raftlock_wire import limits
from tests.e2e.conftest import Cluster
from tests.e2e.test_audit import wait_for
from tests.e2e.test_cli import CommandLine

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("cli"), pytest.mark.slow]


def test_a_leaking_client_is_refused_and_holders_go_on(cluster: Cluster) -> None:
    """The leader sets a limit by itself. At an operator's lower one, admin commands still work, and make room again."""
    raftlock = CommandLine(cluster)
    with Client(cluster.endpoints) as holder, Client(cluster.endpoints, owner="leak") as leaking:
        wait_for(lambda: "table_size_max_auto" in holder.settings(), "no limit was logged")
        auto = holder.settings()["table_size_max_auto"]
        held = holder.acquire("held", ttl=600)
        said = raftlock("settings", "set", "table_size_max", "1 MiB", "--reason", "test")
        metadata = {f"k{k}": "v" for k in range(limits.METADATA_KEYS_MAX)}
        with pytest.raises(QuotaExceeded, match="table_size"):  # noqa: PT012 - at some lock or other
            for k in range(1_000):
                leaking.acquire(f"leak:{k}", ttl=600, metadata=metadata)
        newcomer = raftlock("acquire", "new", "--ttl", "1m")
        renewed = holder.renew_token("held", held.token)
        forced = raftlock("force-release", "--owner", "leak", "--reason", "test", "--now")
        after = raftlock("acquire", "new", "--ttl", "1m")

    assert auto == default_limit(memory_limit())
    assert said[:2] == (0, "table_size_max is now 1048576 (was auto)\n")
    assert (newcomer[0], "table_size" in newcomer[2]) == (1, True), newcomer
    assert (renewed, forced[0], after[0]) == (True, 0, 0), forced


@pytest.mark.parametrize("value", ["4G", "4 gigs"])
def test_a_size_with_an_unclear_unit_is_refused(steady: Cluster, value: str) -> None:
    """The message names the units that are understood."""
    code, _, problem = CommandLine(steady)(
        "settings", "set", "table_size_max", value, "--reason", "test"
    )

    assert (code, "use MiB, GiB, MB or GB" in problem) == (2, True)


async def test_the_first_lists_of_a_large_table_are_complete(steady: Cluster) -> None:
    """The client follows the empty pages of an index that is being built, and so does the HTTP server for its caller."""
    async with AsyncClient(steady.endpoints, owner="many") as client:
        for start in range(0, LIST_MERGE_MAX + 1, 500):
            names = (f"r{k:04}" for k in range(start, start + 500))
            await asyncio.gather(*(client.acquire(name, ttl=600) for name in names))
        await client.acquire("s", ttl=600, owner="few")
        by_owner = await client.list(owner="few")
        status, body = steady.get(1, "/api/v1/locks?prefix=r4095")

    assert [lock.resource for lock in by_owner] == ["s"]
    assert (status, [lock["resourceId"] for lock in json.loads(body)["locks"]]) == (200, ["r4095"])
