"""`raftlock audit restore` and `diff`: the lock table at a past moment, from a data directory."""

import io
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from raftlock.admin.replay import (
    CannotRestore,
    Change,
    Grant,
    Moment,
    Replay,
    UnknownCommand,
    changes,
    locks_of,
    own_claim,
)
from raftlock.audit import AuditDamaged
from raftlock.audit.query.rows import claim_columns, iso
from raftlock.audit.stores.whole_file import whole_file
from raftlock.cli.audit.output.escaping import json_text
from raftlock.cli.audit.sources.data_dir import data_option, find
from raftlock.cli.output import EXIT_USAGE, counted, emit, fail, printable
from raftlock.cli.params import UserPath, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.times import FORMS, parse_moment
from raftlock.storage.disk_os import OsDisk
from raftlock.storage.errors import StorageError
from raftlock_wire.errors import BadFrame

TABLE_NAME = "table.json"


class When(click.ParamType[Moment]):
    """An index, or a time."""

    name = "time or index"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Moment:
        del ctx
        if isinstance(value, Moment):
            return value
        if str(value).isdecimal():
            return Moment(index=int(value))
        try:
            return Moment(wall_us=int(parse_moment(str(value)).timestamp() * 1e6))
        except ValueError as error:
            name = param.human_readable_name if isinstance(param, click.Argument) else "--at"
            fail(f"{name}: {error}, or a log index", EXIT_USAGE)


@click.command()
@data_option
@click.option(
    "--at",
    required=True,
    type=When(),
    metavar="TIME|INDEX",
    help=f"A log index, or a time such as {FORMS}.",
)
@click.option(
    "--out",
    type=UserPath(file_okay=False, path_type=Path),
    help="Write table.json and a snapshot to this new or empty directory.",
)
@click.option(
    "--list", "show_locks", is_flag=True, help="Print each lock that was held or offered."
)
@click.option("--prefix", default="", help="With --list, only resources with this prefix.")
@json_option
def restore(
    data: Path, at: Moment, out: Path | None, show_locks: bool, prefix: str, as_json: bool
) -> None:
    """Reconstruct the lock table at a past time or log index.

    Replays the audit log on top of the nearest earlier snapshot. The result
    has the same digest as the table that every node had then. The data
    directory is not modified.

    Do not start a cluster from the snapshot that --out writes: it would
    reissue fencing tokens. Use `raftlock recover` for that.

    \b
    Examples:
      raftlock audit restore --at 2026-11-25T13:00:00Z \\
          --data /var/lib/raftlock --list
      raftlock audit restore --at 41231 --data /var/lib/raftlock --out then

    \b
    Exit codes:
      0   success
      1   the required records are missing or damaged
      2   invalid usage
    """
    if out is not None and out.exists() and any(out.iterdir()):
        fail(f"--out: {out} is not empty", EXIT_USAGE)
    with replaying(data, f"restoring {at}") as replay:
        replay.begin(at)
        replay.go_to(at)
        table = replay.table
        digest = table.digest().hex()
        values: dict[str, Any] = {
            "index": table.applied_index,
            "time": iso(table.wall_us) if table.applied_index else None,
            "digest": digest,
            "locks": table.lock_count,
            "waiters": table.waiter_count,
            "sessions": table.session_count,
        }
        listed = (
            [to_json(g, waiters) for g, waiters in locks_of(table, prefix)] if show_locks else []
        )
        if out is not None:
            try:
                _save(replay, out, values)
            except (StorageError, OSError) as error:
                fail(f"--out: {out}: {error}")
    has = (
        counted(table.lock_count, "lock"),
        counted(table.waiter_count, "waiter"),
        counted(table.session_count, "session"),
    )
    text = [
        f"index {values['index']}, {values['time'] or 'before the first entry'}: {', '.join(has)}",
        f"digest {digest}",
        *(as_line(one) for one in listed),
    ]
    emit(as_json, values | ({"list": listed} if show_locks else {}), "\n".join(text))


@click.command(name="diff")
@data_option
@click.argument("a", type=When(), metavar="A")
@click.argument("b", type=When(), metavar="B")
@click.option("--prefix", default="", help="Only resources with this prefix.")
@json_option
def diff(data: Path, a: Moment, b: Moment, prefix: str, as_json: bool) -> None:
    """Show which locks changed between two points in time.

    A and B are each a log index or a time. A lock that was acquired and
    released in between does not appear; use `raftlock history` for that.

    \b
    Examples:
      raftlock audit diff 41000 41231 --data /var/lib/raftlock
      raftlock audit diff 2h 1h --data /var/lib/raftlock --prefix order:

    \b
    Exit codes:
      0   success
      1   the required records are missing or damaged
      2   invalid usage
    """
    with replaying(data, "comparing") as replay:
        replay.begin(a)
        replay.go_to(a)
        before = list(locks_of(replay.table, prefix))
        first = replay.table.applied_index
        replay.go_to(b)
        if replay.table.applied_index < first or (b.index is not None and b.index < first):
            fail("B is before A: give the earlier one first", EXIT_USAGE)
        if b.wall_us is not None and b.wall_us < replay.table.wall_us:
            fail("B is before A: give the earlier one first", EXIT_USAGE)
        after = list(locks_of(replay.table, prefix))
        last = replay.table.applied_index
    found = list(changes(before, after))
    values = {"from": first, "to": last, "changes": [_change_values(one) for one in found]}
    head = f"index {first} to {last}: {counted(len(found), 'lock')} changed"
    emit(as_json, values, "\n".join([head, *map(_change_line, found)]))


@contextmanager
def replaying(data: Path, what: str) -> Iterator[Replay]:
    """Yield a replay of a data directory, showing progress and exiting on errors."""
    folder = find(data).path.parent
    with Progress(what) as progress:

        def look(index: int) -> None:
            if not index & 0x3FF:
                progress.detail = f"index {index}"

        try:
            yield Replay(folder, look=look)
        except CannotRestore as error:
            fail(str(error))
        except (AuditDamaged, StorageError, BadFrame, UnknownCommand, OSError) as error:
            fail(f"{folder}: {error}")


def _save(replay: Replay, out: Path, values: dict[str, Any]) -> None:
    out.mkdir(mode=0o700, parents=True, exist_ok=True)
    disk = OsDisk(out)
    try:
        replay.save(disk)
    finally:
        disk.close()
    with whole_file(out / TABLE_NAME) as raw, io.TextIOWrapper(raw, encoding="utf-8") as file:
        file.write(json.dumps(values)[:-1] + ', "list": [')
        between = "\n"
        for grant, waiters in locks_of(replay.table):
            file.write(between + json_text(to_json(grant, waiters)))
            between = ",\n"
        file.write("\n]}\n")


def to_json(grant: Grant, waiters: int) -> dict[str, Any]:
    """Return a lock's JSON form."""
    claim = own_claim(grant)
    return {
        "resource": grant.resource,
        "state": grant.state.name.lower(),
        "owner": grant.owner,
        "token": grant.token,
        "ttl_ms": grant.ttl_ms or None,
        "since": iso(grant.granted_wall_us),
        "session": grant.session,
        "principal": grant.principal,
        "address": grant.address,
        "metadata": grant.metadata or {},
        "waiters": waiters,
        **claim_columns(claim.weight, claim.limit),
    }


def as_line(lock: dict[str, Any]) -> str:
    """Format a lock as one line."""
    line = f"{lock['resource']}  {_state_of(lock['state'], lock['owner'])} since {lock['since']}, token {lock['token']}"
    line += ", shared" if "shared" in lock else ""
    line += f", weight {lock['weight']} of limit {lock['limit']}" if "limit" in lock else ""
    line += f", {lock['waiters']} waiting" if lock["waiters"] else ""
    return printable(line)


def _state_of(state: str, owner: str) -> str:
    return f"offered to {owner}" if state == "offered" else f"{state} by {owner}"


def _side(grant: Grant | None, waiters: int) -> str:
    if grant is None:
        return ""
    waiting = f", {waiters} waiting" if waiters else ""
    return f"{_state_of(grant.state.name.lower(), grant.owner)} (token {grant.token}{waiting})"


def _change_line(change: Change) -> str:
    is_exclusive = all(own_claim(one).limit == 1 for one in (change.before, change.after) if one)
    absent = "free" if is_exclusive else "not a holder"
    before = _side(change.before, change.waiters_before) or absent
    line = f"{change.resource}  {before} -> {_side(change.after, change.waiters_after) or absent}"
    return printable(line)


def _change_values(change: Change) -> dict[str, Any]:
    sides = ((change.before, change.waiters_before), (change.after, change.waiters_after))
    before, after = (None if grant is None else to_json(grant, waiters) for grant, waiters in sides)
    return {"resource": change.resource, "before": before, "after": after}
