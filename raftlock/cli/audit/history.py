"""`raftlock history`: the grants and waits of one lock."""

from dataclasses import asdict, replace
from datetime import datetime
from typing import Any

import click

from raftlock.audit.analysis.episodes import episodes_of
from raftlock.audit.analysis.key_history import DELETED, REVOKED, KeyLifetime
from raftlock.audit.analysis.lock_history import (
    CANCELLED,
    DEADLOCK,
    EXPIRED,
    FORCED,
    GIVEN_UP,
    NOT_ACCEPTED,
    OPEN,
    RELEASED,
    SESSION_ENDED,
    TIMED_OUT,
    UNKNOWN,
    Claimed,
    Episode,
    Force,
    Holding,
    Waiting,
    milliseconds,
)
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.sources.catalog import KEYS_SHARD
from raftlock.cli.audit.output.coverage import reading, warn_missing
from raftlock.cli.audit.output.escaping import json_text
from raftlock.cli.audit.sources.options import open_logs, source_options
from raftlock.cli.output import EXIT_NOT_HELD, counted, printable, warn
from raftlock.cli.params import Text
from raftlock.cli.times import describe_span, shown, span, times_options

_HELD = {
    RELEASED: "released",
    EXPIRED: "expired: the lease was not renewed in time",
    CANCELLED: "cancelled by the client",
    SESSION_ENDED: "the session ended",
    NOT_ACCEPTED: "the offer was not accepted in time",
    UNKNOWN: "end unknown: records are missing, or the cluster was recovered",
}
_WAITED = {
    TIMED_OUT: "timed out",
    CANCELLED: "cancelled by the client",
    SESSION_ENDED: "the session ended",
    DEADLOCK: "deadlock",
    GIVEN_UP: "replaced by a later acquire from the same client",
    UNKNOWN: "the reason is not recorded",
}
_KEY_ENDS = {
    DELETED: "deleted",
    REVOKED: "its lease was revoked",
    EXPIRED: "its lease expired",
    UNKNOWN: _HELD[UNKNOWN],
}


@click.command()
@click.argument("resource", metavar="NAME", type=Text())
@click.option(
    "--etcd",
    "of_keys",
    is_flag=True,
    help="Show the etcd key NAME and the keys under NAME/, instead of the lock.",
)
@source_options
@times_options
@click.option(
    "--format",
    "form",
    type=click.Choice(("text", "json")),
    default="text",
    show_default=True,
    help="Output format.",
)
@click.option("--json", "form", flag_value="json", help="The same as --format json.")
def history(
    resource: str,
    of_keys: bool,
    since: str | None,
    until: str | None,
    form: str,
    **flags: Any,
) -> None:
    """Show who held or waited for a lock, and why each hold ended.

    Prints one line for each hold, and for each wait that did not lead to a
    grant, in the order in which they ended. Reads the audit log from the
    nodes (--endpoints), a data directory (--data) or an object store
    (--from). "Still holds" and "still waiting" are as of the last record
    read; `raftlock get` shows the current holders. On a set, only the name's
    own shard is read.

    \b
    Examples:
      raftlock history order:7
      raftlock history --etcd /service/pg/leader
      raftlock history order:7 --from s3://locks-audit/prod --since 7d --json

    \b
    Exit codes:
      0   success
      1   records are damaged, or access was denied
      2   invalid usage
      3   there are no records of this lock
      69  the object store or all nodes are unreachable
    """
    began, ended = span(since, until)
    named = RowFilter(prefix=resource) if of_keys else RowFilter(resource=resource)
    row_filter = replace(named, since=began, until=ended)
    logs, count = open_logs(flags, row_filter, KEYS_SHARD if of_keys else None), 0
    with reading(logs, f"reading the history of {resource!r}") as update_progress:
        for episode in episodes_of(logs, resource, of_keys=of_keys):
            update_progress()
            if form == "json":
                head = "[\n" if not count else ",\n"
                click.echo(head + json_text(to_json(episode)), nl=False)
            else:
                click.echo(in_words(episode))
            count += 1
    if form == "json":
        click.echo("\n]" if count else "[]")
    warn_missing(logs)
    if not count:
        is_truncated = bool(logs.replaced) or any(part.beginning for part in logs.parts)
        if not is_truncated:
            message = f"no records of {resource!r}{describe_span(began, ended)}"
        else:
            message = f"no retained records of {resource!r}{describe_span(began, ended)}"
        if is_truncated and flags["url"] is None:
            message += "; if older ones were shipped, add --from"
        elif began is not None:
            # A lock can be held for hours without producing a record.
            message += (
                "; it may have been acquired earlier and held throughout: try without --since"
            )
        if not of_keys and began is None:
            message += "; for a lock of an etcd client, add --etcd"
        if not any(part.nodes for part in logs.parts):
            message += "; to include records that are not shipped yet, add --endpoints"
        warn(message)
        click.get_current_context().exit(EXIT_NOT_HELD)


def to_json(episode: Episode | KeyLifetime) -> dict[str, object]:
    """Return an episode's JSON form, without empty fields."""
    kind = "key" if isinstance(episode, KeyLifetime) else "waited"
    values = _without_empty(episode)
    if isinstance(episode, Holding):
        del values["accepted"]
        for name in values.keys() & {"forcings", "changes"}:
            values[name] = [*map(_without_empty, values[name])]
        if episode.forced:
            values["forced"] = asdict(episode.forced)
        if not episode.omitted:
            del values["omitted"]
        kind = "held" if episode.accepted else "offered"
    values["end"] = episode.end or "open"
    return {"what": kind, **values}


def _without_empty(record: Any) -> dict[str, Any]:
    values = ((name, getattr(record, name)) for name in record.__dataclass_fields__)
    return {name: value for name, value in values if value not in (None, "", [])}


def in_words(episode: Episode | KeyLifetime) -> str:
    """Format an episode as one line."""
    if isinstance(episode, KeyLifetime):
        return printable(_key(episode))
    return printable(_holding(episode) if isinstance(episode, Holding) else _waiting(episode))


def _key(lifetime: KeyLifetime) -> str:
    verb = (
        "still exists"
        if lifetime.end == OPEN
        else f"existed{_how_long(lifetime.since, lifetime.until)}"
    )
    parts = [f"{_clock(lifetime.since)}  {lifetime.key} {verb}"]
    if lifetime.end != OPEN:
        parts.append(_KEY_ENDS[lifetime.end])
    if lifetime.address:
        parts.append(
            f"written by {' at '.join(filter(None, (lifetime.principal, lifetime.address)))}"
        )
    if not lifetime.first_in_line:
        parts.append("behind an older key throughout")
    elif lifetime.since and lifetime.waited_until:
        parts.append(
            f"behind an older key for {duration(milliseconds(lifetime.since, lifetime.waited_until))}"
        )
    if lifetime.writes > 1:
        parts.append(counted(lifetime.writes, "write"))
    if lifetime.lease:
        parts.append(f"lease {lifetime.lease}")
    return "; ".join([*parts, f"create revision {lifetime.create_revision}"])


def _holding(holding: Holding) -> str:
    began = holding.since if holding.accepted else holding.offered
    who = holding.owner or "an unknown owner"
    verb = "held the lock" if holding.accepted else "was offered the lock"
    if holding.end == OPEN:
        verb = "still holds the lock" if holding.accepted else f"{verb} and may be using it"
    parts = [f"{_clock(began)}  {who} {verb}{_how_long(began, holding.until)}"]
    if holding.period or holding.exit_code is not None:
        parts.append(_run(holding))
    if holding.end == FORCED:
        parts.append(f"force-released {_by(holding.forced)}")
    elif holding.end != OPEN:
        parts.append(_HELD[holding.end] + _from_elsewhere(holding))
    # Older clients may start work on an offer, but then never cancel it.
    if not holding.accepted and holding.end not in (OPEN, CANCELLED):
        parts.append("it may have been in use")
    for force in holding.forcings:
        if force is not holding.forced or holding.end != FORCED:
            parts.append(f"renewals blocked {_by(force)}")
    parts += _claimed(holding)
    for change in holding.changes:
        if change.metadata is None:
            parts.append(f"TTL changed to {duration(change.ttl_ms or 0)}")
        else:
            parts.append(f"metadata changed to {json_text(change.metadata)}")
    if holding.omitted:
        parts.append(f"{counted(holding.omitted, 'more change')} in `raftlock audit query`")
    if holding.waited_ms is not None:
        parts.append(f"waited {duration(holding.waited_ms)} in the queue")
    if holding.refused:
        parts.append(f"{counted(holding.refused, 'acquire')} refused meanwhile")
    parts.append(f"token {holding.token}")
    return "; ".join(parts)


def _run(holding: Holding) -> str:
    """Say what became of a job that runs once in a period."""
    period = f"the period from {_clock(holding.period)}" if holding.period else "its period"
    code = holding.exit_code
    if holding.skipped:
        return f"skipped: {period} was done"
    if code is None:
        return f"began the job for {period}" + ("" if holding.end == OPEN else ": no outcome")
    how = f"killed by signal {-code}" if code < 0 else f"exit code {code}"
    return f"ran the job for {period}: {how}"


def _from_elsewhere(holding: Holding) -> str:
    """Mention a release from another host than the acquire's: anyone with the token may release."""
    if holding.end != RELEASED or holding.ended_by is None or holding.address is None:
        return ""
    hosts = {address.rpartition(":")[0] for address in (holding.ended_by, holding.address)}
    return f" from another address, {holding.ended_by}" if len(hosts) > 1 else ""


def _waiting(waiting: Waiting) -> str:
    who = f"{_clock(waiting.since)}  {waiting.owner or 'an unknown owner'}"
    if waiting.end == OPEN:
        return "; ".join([f"{who} is still waiting", *_claimed(waiting)])
    end = _WAITED[waiting.end] + (f" ({waiting.cycle})" if waiting.cycle else "")
    return "; ".join(
        [f"{who} waited{_how_long(waiting.since, waiting.until)}", end, *_claimed(waiting)]
    )


def _claimed(claim: Claimed) -> list[str]:
    parts = ["shared"] if claim.shared else []
    if claim.limit:
        parts.append(f"weight {claim.weight} of limit {claim.limit}")
    if claim.names:
        parts.append(f"with {counted(claim.names - 1, 'other name')}")
    return parts


def _by(forced: Force | None) -> str:
    if forced is None:
        return "by an administrator"
    who = forced.by or "an administrator"
    who += f" at {forced.address}" if forced.address else ""
    return f"by {who}: {forced.reason!r}"


def _how_long(since: str | None, until: str | None) -> str:
    if until is None:
        return ""
    if since is None:
        return f" until {_clock(until)}"
    return f" for {duration(milliseconds(since, until))}, until {_clock(until)}"


def _clock(time: str | None) -> str:
    if time is None:
        return "earlier".ljust(len("2026-11-25T10:00:00.000Z"))
    return shown(datetime.fromisoformat(time))


def duration(ms: float) -> str:
    """Format a duration in a suitable unit."""
    steps: tuple[tuple[float, float, str], ...] = (
        (1_000, 1, "ms"), (120_000, 1_000, "s"), (7_200_000, 60_000, "min"), (172_800_000, 3_600_000, "h"),
    )  # fmt: skip
    for below, unit, name in steps:
        if ms < below:
            return f"{ms / unit:.3g} {name}"
    return f"{ms / 86_400_000:.3g} days"
