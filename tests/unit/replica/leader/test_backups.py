"""BACKUP on simulated nodes: one log index, never stale, and bounded in work and memory."""

import pytest

from raftlock.replica.leader.backups import SCAN_WORK_MAX
from raftlock_wire import limits
from raftlock_wire.answers import BackupPage
from raftlock_wire.keys import Put
from raftlock_wire.messages import Op
from raftlock_wire.requests import GrantLease, WriteKeys
from raftlock_wire.status import Status
from tests.unit.replica.key_kit import Gateway
from tests.unit.replica.kit import Nodes, fail_over


@pytest.fixture
def nodes():
    running = Nodes()
    running.lead()
    running.until(lambda: all(one.ready and one.table.version >= 9 for one in running.replicas.values()))  # fmt: skip
    return running


def ask(nodes, conn, cursor=""):
    return nodes.ask(conn, (int(Op.BACKUP), 7, cursor), ms=3_000)


def page(nodes, conn, cursor=""):
    answer = ask(nodes, conn, cursor)
    assert answer[1] == Status.OK, answer
    return BackupPage.from_array(answer)


def with_rest(nodes, conn, first):
    pages = [first]
    while pages[-1].cursor:
        pages.append(page(nodes, conn, pages[-1].cursor))
    return pages


def test_all_pages_describe_the_index_of_the_first(nodes):
    gateway, conn = Gateway(nodes), nodes.connect(nodes.follower())
    old = {b"k%d" % n: bytes([n]) * (100 << 10) for n in range(7)}
    for key, value in old.items():
        gateway.put(key, value)
    gateway.ask(GrantLease, 5, 90_000)
    token = gateway.write(Put(b"leased", b"", lease=5))
    index = nodes.table().applied_index

    first = page(nodes, conn)
    gateway.put(b"k6", b"changed")
    gateway.delete(b"k5")
    gateway.put(b"new")
    nodes.ask(conn, (int(Op.CHANGE_SETTING), 8, "slots_max", "9", "why"))
    repeated = page(nodes, conn, first.cursor)
    pages = with_rest(nodes, conn, first)

    last = pages[-1]
    assert [len(one.keys) for one in pages] == [3, 3, 1, 0]
    assert repeated.keys == pages[1].keys
    assert {key: value for one in pages for key, value, *_ in one.keys} == old
    assert (last.values["token"], last.values["index"]) == (token, index)
    assert (last.values["longest_ttl_ms"], last.settings["slots_max"]) == (90_000, limits.SLOTS_MAX)


def test_runs_follow_the_keys_in_pages(nodes, monkeypatch):
    monkeypatch.setattr("raftlock.replica.leader.backups.RUNS_PER_PAGE", 2)
    conn = nodes.connect(nodes.leader())
    token = nodes.ask(conn, (int(Op.ACQUIRE), 7, nodes.open(conn), 0, 1, "job", "me", 0, 0, None))[
        4
    ]
    periods = [3_600_000, 3_600_001, 3_600_002]
    for period_ms in periods:
        nodes.ask(conn, (int(Op.BEGIN_RUN), 8, "job", token, period_ms, 0))
    Gateway(nodes).put(b"key")

    pages = with_rest(nodes, conn, page(nodes, conn))

    assert [(len(one.keys), len(one.values["runs"])) for one in pages] == [
        (1, 0),
        (0, 2),
        (0, 1),
        (0, 0),
    ]
    assert [run[1] for one in pages for run in one.values["runs"]] == periods


def test_a_large_table_is_examined_in_bounded_steps(nodes):
    conn = nodes.connect(nodes.leader())
    session, count = nodes.open(conn), 4_000
    for start in range(0, count, 1_000):
        nodes.send(conn, *(
            (int(Op.ACQUIRE), 100 + n, session, n, 1, f"r{n}", "me", 60_000 + n, 0, None)
            for n in range(start, start + 1_000)
        ))  # fmt: skip
        nodes.until(lambda: nodes.table().lock_count == start + 1_000)  # noqa: B023
    Gateway(nodes).ask_each(WriteKeys, *((Put(b"%d" % n),) for n in range(1_100)))

    pages = with_rest(nodes, conn, page(nodes, conn))

    steps = [after.done - before.done for before, after in zip(pages, pages[1:])]  # noqa: B905, RUF007
    assert [len(one.keys) for one in pages[:3]] == [limits.BACKUP_PAGE_MAX, 100, 0]
    assert 0 < max(steps) <= SCAN_WORK_MAX
    assert (pages[-1].done, pages[-1].values["longest_ttl_ms"]) == (5_101, 60_000 + count - 1)


def test_a_leader_that_is_cut_off_gives_no_backup(nodes):
    leader = nodes.leader()
    conn = nodes.connect(leader)
    nodes.isolate(leader)

    assert ask(nodes, conn)[1] == Status.NO_QUORUM


def test_a_new_leader_does_not_continue_a_backup(nodes):
    Gateway(nodes).put(b"key")
    follower = nodes.follower()
    conn = nodes.connect(follower)
    cursor = page(nodes, conn).cursor
    fail_over(nodes)
    nodes.until(lambda: nodes.replicas[follower].ready)
    page(nodes, conn)

    assert ask(nodes, conn, cursor)[1:4] == (Status.REFUSED, True, "expired")


def test_abandoned_backups_are_bounded_and_forgotten(nodes):
    Gateway(nodes).put(b"key")
    conn = nodes.connect(nodes.leader())
    cursors = [page(nodes, conn).cursor for _ in range(limits.BACKUPS_MAX)]
    one_more = ask(nodes, conn)
    nonsense = [ask(nodes, conn, text)[1] for text in (":", "x", cursors[0] + "x", "1:-1")]
    nodes.run(limits.BACKUP_IDLE_MS + 100)

    assert (one_more[1], set(nonsense)) == (Status.OVERLOADED, {Status.REFUSED})
    assert ask(nodes, conn, cursors[0])[1] == Status.REFUSED
    assert page(nodes, conn).keys[0][0] == b"key"


def test_the_time_of_a_backup_is_not_that_of_an_idle_log(nodes):
    conn = nodes.connect(nodes.leader())
    nodes.run(2_000)

    assert page(nodes, conn).values["wall_us"] > nodes.table().wall_us + 1_000_000
