"""Times on the command line: an age such as 2h, a date, or a timestamp."""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import click

from raftlock.cli.output import EXIT_USAGE, fail

FORMS = "2h, 7d, 2026-11-25 or 2026-11-25T13:00:00Z"


EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def times_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --since and --until."""
    command = click.option(
        "--until", metavar="TIME", help="Only records before this time (same formats as --since)."
    )(command)
    return click.option(
        "--since",
        metavar="TIME",
        help=f"Only records from this time on, such as {FORMS}. The default time zone is UTC.",
    )(command)


def moment(text: str, name: str, now: datetime | None = None) -> datetime:
    """Parse the value of the option `name`, or exit with a usage error."""
    try:
        return parse_moment(text, now)
    except ValueError as error:
        fail(f"--{name}: {error}", EXIT_USAGE)


def parse_moment(text: str, now: datetime | None = None) -> datetime:
    """Parse a time. An age counts back from `now`, by default the present. Raise ValueError."""
    match = re.fullmatch(r"(\d+)(s|m|h|d)", text)
    if match is not None:
        unit = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}[match[2]]
        try:
            return max(EPOCH, (now or datetime.now(UTC)) - timedelta(**{unit: int(match[1])}))
        except OverflowError:
            raise ValueError(f"{text} is too far in the past") from None
    try:
        found = datetime.fromisoformat(text)
        # Clamp to the epoch: times are also compared as strings, which fails for years below 1000.
        return max(EPOCH, (found if found.tzinfo else found.replace(tzinfo=UTC)).astimezone(UTC))
    except ValueError, OverflowError:
        raise ValueError(f"{text!r} is not a valid time: use a form such as {FORMS}") from None


def span(since: str | None, until: str | None) -> tuple[datetime | None, datetime | None]:
    """Parse --since and --until. An empty range is a usage error, not an empty result."""
    # Read the clock once, so that "1h to 1h" is exactly empty.
    now = datetime.now(UTC)
    began, ended = moment_or_none(since, "since", now), moment_or_none(until, "until", now)
    if began is not None and ended is not None and ended <= began:
        fail(f"--until: {shown(ended)} is not later than --since, {shown(began)}", EXIT_USAGE)
    return began, ended


def describe_span(began: datetime | None, ended: datetime | None) -> str:
    """Describe a time range, with a leading space. Return "" if it is unbounded."""
    since = "" if began is None else f" since {shown(began)}"
    until = "" if ended is None else f" until {shown(ended)}"
    return since + until


def shown(time: datetime) -> str:
    """Format a time in a form that --since accepts."""
    return f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z"


def moment_or_none(text: str | None, name: str, now: datetime | None = None) -> datetime | None:
    """Like `moment`, for an optional value."""
    return None if text is None else moment(text, name, now)
