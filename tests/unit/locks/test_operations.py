"""The table of operations is complete, and entries are decoded by the version in force."""

from typing import Any

import pytest

from raftlock.locks import VERSIONS, UnknownCommand
from raftlock.locks.operations import OPERATIONS, Route
from raftlock_wire.codec import pack
from raftlock_wire.limits import NUMBER_MAX
from raftlock_wire.messages import Op
from raftlock_wire.requests import (
    TYPES,
    Acquire,
    AcquireClaims,
    AcquireKeyed,
    BeginRun,
    CancelKeyed,
    ChangeMetadata,
    ChangeSetting,
    EndDeadlock,
    FinishRun,
    Release,
    ReplaceShard,
    SetShards,
    ShardGenesis,
    ShortenRecoveryWait,
)
from tests.unit.locks.kit import ID, Log

LOGGED = {Route.LOG, Route.ADMIN, Route.INTERNAL}
RELEASE = (Op.RELEASE, ID, "r", 1_001)


def test_every_op_has_a_type_and_a_row() -> None:
    """A request without either could be sent, but not handled."""
    assert sorted(TYPES) == sorted(Op)
    assert set(OPERATIONS) == set(TYPES.values())


@pytest.mark.parametrize("op", Op, ids=lambda op: op.name)
def test_a_row_has_what_its_route_needs(op: Op) -> None:
    """Exactly the logged operations have a handler, and exactly those of clients a permission."""
    kind = TYPES[op]
    row = OPERATIONS[kind]

    assert (row.handler is not None) == (row.route in LOGGED)
    assert (
        (row.permission is None)
        == (row.route is Route.INTERNAL)
        == (Op.EXPIRE_LOCK <= op < Op.WRITE_KEYS)
    )
    assert set(row.audit.split()) <= set(dir(kind))
    assert not row.in_session or "session" in kind.__struct_fields__
    assert row.since in VERSIONS


def test_each_version_has_the_commands_that_it_was_released_with() -> None:
    """Its logs must stay readable, and its older members must know every command."""
    first, sixth, seventh, eighth = (set(VERSIONS[version].handlers) for version in (1, 6, 7, 8))

    # A shard's first command raises the version itself, and no older member can be in a shard.
    assert (len(first - {ShardGenesis}), sixth ^ first, seventh ^ sixth) == (
        20,
        {ChangeSetting},
        {ShortenRecoveryWait},
    )
    assert {kind.code for kind in VERSIONS[9].handlers.keys() ^ eighth} == {
        Op.WRITE_KEYS,
        Op.COMPACT_KEYS,
        Op.GRANT_LEASE,
        Op.REVOKE_LEASE,
    }
    assert VERSIONS[10].handlers.keys() ^ VERSIONS[9].handlers.keys() == {SetShards, ReplaceShard}
    assert VERSIONS[12].handlers.keys() ^ VERSIONS[11].handlers.keys() == {AcquireKeyed}
    assert VERSIONS[13].handlers.keys() ^ VERSIONS[12].handlers.keys() == {BeginRun, FinishRun}
    assert VERSIONS[14].handlers.keys() ^ VERSIONS[13].handlers.keys() == {CancelKeyed}
    assert eighth ^ seventh == {AcquireClaims, ChangeMetadata, EndDeadlock}


def test_an_entry_is_decoded_into_groups_of_typed_commands(log: Log) -> None:
    """A group is its sender's principal and address, followed by any number of commands."""
    acquire = Acquire(ID, 1, 0, 1, "é", "ann", 0, 0, {"k": "v"})

    groups = log.table.decode(pack([("ops", "a:1", acquire.fields(), RELEASE), ("", "")]))

    assert list(groups) == [("ops", "a:1", acquire, Release(ID, "r", 1_001)), ("", "")]


@pytest.mark.parametrize("command", [(max(Op) + 1, 0, 1), (Op.KEEP_ALIVE, ID, 1)])
def test_an_unknown_command_is_not_decoded(log: Log, command: tuple[Any, ...]) -> None:
    """Nor is a request that is never logged. The error names the index and the version."""
    with pytest.raises(UnknownCommand, match=f"after index 1 .* version {max(VERSIONS)}$"):
        log.table.decode(pack([("", "", RELEASE, command)]))


@pytest.mark.parametrize(
    ("command", "before", "since"),
    [(ChangeSetting(ID, "slots_max", "9", "why"), 1, 6), (ShortenRecoveryWait(ID, 0, "why"), 6, 7)],
)
def test_a_command_is_decoded_only_from_its_version_on(
    command: ChangeSetting | ShortenRecoveryWait, before: int, since: int
) -> None:
    """What this build knows does not matter, since other members may not."""
    log, data = Log(version=before), pack([("", "", command.fields())])
    with pytest.raises(UnknownCommand, match=f"version {before}$"):
        log.table.decode(data)

    log.do(Op.SET_VERSION, since)

    assert list(log.table.decode(data)) == [("", "", command)]


def test_a_lease_expires_even_if_its_token_is_beyond_the_protocols_range(log: Log) -> None:
    """`recover --token-floor` may set the counter to the maximum. The expiry must not stop the nodes."""
    log.do(Op.NEW_LIFE, NUMBER_MAX, 0)
    log.acquire(log.open(), "r")
    expiry = (Op.EXPIRE_LOCK, 0, "r", NUMBER_MAX + 1, log.index)

    log.entry(*log.table.decode(pack([("", "", expiry)])))

    assert log.effects == {"ended": [NUMBER_MAX + 1]}


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"", id="empty"),
        pytest.param(b"\xc1", id="not msgpack"),
        pytest.param(pack([("", "", RELEASE)])[:-1], id="truncated"),
        pytest.param(pack([("", "", RELEASE)]) + b"\0", id="trailing byte"),
        pytest.param(pack({"a": 1}), id="a map"),
        pytest.param(pack([7]), id="a number for a group"),
        pytest.param(pack([("",)]), id="no address"),
        pytest.param(pack([("", "", ())]), id="no code"),
        pytest.param(pack([("", "", "release")]), id="text for a command"),
        pytest.param(pack([("", "", RELEASE[:-1])]), id="missing field"),
        pytest.param(pack([("", "", (*RELEASE, 1))]), id="extra field"),
        pytest.param(pack([("", "", (Op.RELEASE, ID, "r", "1001"))]), id="wrong type"),
        pytest.param(pack([("é", "")]).replace(b"\xc3", b"\xff"), id="invalid UTF-8"),
    ],
)
def test_a_malformed_entry_stops_the_node(log: Log, data: bytes) -> None:
    """It raises the error that a node reports, whatever is wrong."""
    with pytest.raises(UnknownCommand):
        log.table.apply(2, log.table.stamp_us, log.table.wall_us, log.table.decode(data))
