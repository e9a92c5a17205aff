"""Moments on the command line: 2h ago, a day, or a time."""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import click

from raftlock.cli.common import EXIT_USAGE, fail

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
    """Parse what a flag of this name was given, or end with what is allowed."""
    try:
        return parse_moment(text, now)
    except ValueError as error:
        fail(f"--{name}: {error}", EXIT_USAGE)


def parse_moment(text: str, now: datetime | None = None) -> datetime:
    """Parse a moment. Raise ValueError. `now`: what "2h ago" is counted from, if not from this call."""
    match = re.fullmatch(r"(\d+)(s|m|h|d)", text)
    if match is not None:
        unit = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}[match[2]]
        try:
            return max(EPOCH, (now or datetime.now(UTC)) - timedelta(**{unit: int(match[1])}))
        except OverflowError:
            raise ValueError(f"{text} is too far in the past") from None
    try:
        found = datetime.fromisoformat(text)
        # Times are compared as texts too, and those of years below 1000 do not sort. No record is older than this.
        return max(EPOCH, (found if found.tzinfo else found.replace(tzinfo=UTC)).astimezone(UTC))
    except ValueError, OverflowError:
        raise ValueError(f"{text!r} is not a valid time: use a form such as {FORMS}") from None


def span(since: str | None, until: str | None) -> tuple[datetime | None, datetime | None]:
    """Parse --since and --until, or end with what is wrong: a time that has no moment would look like one without records."""
    # One for both: 1h to 1h would have some microseconds else.
    now = datetime.now(UTC)
    began, ended = moment_or_none(since, "since", now), moment_or_none(until, "until", now)
    if began is not None and ended is not None and ended <= began:
        fail(f"--until: {shown(ended)} is not later than --since, {shown(began)}", EXIT_USAGE)
    return began, ended


def span_in_words(began: datetime | None, ended: datetime | None) -> str:
    """Return the time that was asked about as it was understood, with a space before it; nothing for all time."""
    since = "" if began is None else f" since {shown(began)}"
    until = "" if ended is None else f" until {shown(ended)}"
    return since + until


def shown(time: datetime) -> str:
    """Return a time for people, in a form that --since takes."""
    return f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z"


def moment_or_none(text: str | None, name: str, now: datetime | None = None) -> datetime | None:
    """Parse a moment that need not be given."""
    return None if text is None else moment(text, name, now)
