"""The version of the state machine in the table: raised by the log, from the next entry on, and never guessed."""

import pytest

from raftlock.locks import VERSIONS, LockTable, SnapshotLoader, UnknownCommand, UnknownVersion
from raftlock_wire.messages import Event, Op
from tests.unit.locks.kit import ADDRESS, Log
from tests.verification.sim.next_version import NEXT, PASS_OVER, WITH_NEXT, PassOver


def upgraded() -> Log:
    """Return a log whose node knows the next version, and has not switched."""
    return Log(version=1, versions=WITH_NEXT)


def snapshot_of(table: LockTable) -> list[bytes]:
    """Return the chunks of a snapshot."""
    stream = table.begin_snapshot()
    chunks = []
    while (chunk := stream.next_chunk()) is not None:
        chunks.append(chunk)
    return chunks


def loaded(chunks: list[bytes], loader: SnapshotLoader[LockTable]) -> LockTable:
    """Return the table that a node makes of a snapshot."""
    for chunk in chunks:
        loader.feed(chunk)
    return loader.finish()


def test_newer_build_keeps_to_the_active_version() -> None:
    """Before the switch an upgraded node and one that is not hold the same state at the same index."""
    new, old = upgraded(), Log(version=1)
    for log in (new, old):
        log.open()
        log.open()

    assert (new.table.version, new.table.digest()) == (1, old.table.digest())


def test_a_command_of_a_later_version_stops_a_node_that_could_carry_it_out() -> None:
    """It is not defined at its index, whatever the build knows."""
    with pytest.raises(
        UnknownCommand,
        match=f"command {PASS_OVER} at index 2 is not defined in state machine version 1",
    ):
        upgraded().entry(("", "", PassOver(0)))


def test_a_version_is_in_force_from_the_next_entry_on() -> None:
    """One entry is interpreted by one version, the one that its index has: the sessions 1 and 2, then 3, then 5."""
    log = upgraded()
    log.open()
    raises = (int(Op.SET_VERSION), 0, NEXT)
    opens = (int(Op.OPEN_SESSION), 7, b"2" * 16, 10_000)
    log.entry(("", "", raises, opens))

    sessions = [log.table.session_counter, log.open(nonce=3), log.open(nonce=4)]

    assert (log.table.version, sessions) == (NEXT, [2, 3, 5])


@pytest.mark.parametrize(
    ("version", "address", "told"),
    [(1, "other:1", []), (6, ADDRESS, []), (6, "other:1", [(Event.LOST, 1, 1, "r", 1_001)])],
)
def test_a_session_hears_of_a_lock_that_another_connection_released(
    version: int, address: str, told: list[tuple[object, ...]]
) -> None:
    """From version 6, a session is told when one of its locks is released by token from elsewhere (L9).

    Otherwise its holder believes that it holds the lock, alongside the next holder, for as long as the session lives.
    """
    log = Log(version=version)
    session = log.open()
    log.acquire(session, "r", ttl_ms=0)

    log.do(Op.RELEASE, "r", 1_001, address=address)

    found = log.table.session(session)
    assert found is not None
    assert ([e[1:] for e in log.effects.get("events", [])], found.event_count) == (told, len(told))


@pytest.mark.parametrize("version", [1, NEXT])
def test_a_version_that_is_not_higher_changes_nothing(version: int) -> None:
    """Two leaders in a row may each have logged it."""
    log = upgraded()
    log.do(Op.SET_VERSION, NEXT)

    answer = log.do(Op.SET_VERSION, version)

    assert (answer, log.table.version) == ((0, 0, True), NEXT)


def test_a_node_that_does_not_know_the_version_stops_and_says_what_to_do() -> None:
    """It never goes on by the rules that it knows."""
    log = Log()

    with pytest.raises(UnknownVersion) as stopped:
        log.do(Op.SET_VERSION, NEXT)

    assert str(stopped.value) == (
        f"the cluster uses state machine version {NEXT} from index 2 on, but this build supports only versions 1 to {NEXT - 1}: "
        "start a build that supports it on the same data directory"
    )


def test_a_snapshot_of_an_unknown_version_is_not_loaded() -> None:
    """The error names the version, and the index at which the snapshot has it."""
    log = upgraded()
    log.do(Op.SET_VERSION, NEXT)
    chunks = snapshot_of(log.table)

    with pytest.raises(UnknownVersion) as stopped:
        loaded(chunks, LockTable.loader())

    assert (stopped.value.version, stopped.value.index, stopped.value.known) == (
        NEXT,
        2,
        sorted(VERSIONS),
    )


def test_a_node_that_loads_a_snapshot_goes_on_by_its_version() -> None:
    """Rules and commands are those of the version in the snapshot, not of the first one."""
    log = upgraded()
    log.do(Op.SET_VERSION, NEXT)
    other = Log()
    other.table = loaded(snapshot_of(log.table), LockTable.loader(WITH_NEXT))
    other.index = log.index
    for one in (log, other):
        one.open(nonce=9)
        one.entry(("", "", PassOver(0)))

    assert (other.table.version, other.table.digest()) == (NEXT, log.table.digest())
