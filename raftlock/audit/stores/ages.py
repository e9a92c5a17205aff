"""Parses and validates lifecycle settings: storage class transitions, expiry and Object Lock."""

import re
from collections.abc import Sequence
from typing import NamedTuple

CLASSES = ("STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE")  # fmt: skip
MODES = ("governance", "compliance")
DAYS_MAX = 36_500
DEFAULT_MOVES = ("90:GLACIER_IR",)


class BadAge(ValueError):
    """A lifecycle setting is invalid, or conflicts with another."""

    def __init__(self, option: str, problem: str) -> None:
        super().__init__(f"{option}: {problem}")
        self.option, self.problem = option, problem


class Step(NamedTuple):
    """A transition to a storage class at an age in days."""

    days: int
    storage_class: str


class Retention(NamedTuple):
    """An Object Lock retention period for new objects."""

    mode: str
    days: int
    years: int = 0
    """An alternative to `days`, found only on buckets that were configured elsewhere."""

    def __str__(self) -> str:
        length = f"{self.years} years" if self.years else f"{self.days} days"
        return f"{self.mode}, {length}"


class Ages(NamedTuple):
    """What happens to an object as it grows older."""

    steps: tuple[Step, ...] = ()
    expire_days: int = 0
    """The age at which it is deleted; 0 means never."""
    retention: Retention | None = None


def parse_ages(moves: Sequence[str], expire_days: int, object_lock: str) -> Ages:
    """Parse DAYS:CLASS transitions, an expiry and a MODE:DAYS lock. Raise BadAge."""
    moves = [text for several in moves for text in several.replace(",", " ").split()]
    steps = tuple(map(_step, moves))
    if tuple(moves) == DEFAULT_MOVES and 0 < expire_days <= steps[0].days:
        # Drop the default transition if objects would expire before it.
        steps = ()
    days = [step.days for step in steps]
    if days != sorted(set(days)):
        problem = f"transitions must be in increasing order of days, got {days}"
        raise BadAge("move", problem)
    if expire_days and days and expire_days <= days[-1]:
        problem = (
            f"expiry ({expire_days} days) must be later than the last transition ({days[-1]} days)"
        )
        raise BadAge("expire", problem)
    retention = _retention(object_lock) if object_lock.strip() else None
    if retention is not None and 0 < expire_days < retention.days:
        problem = f"the retention period ({retention.days} days) must not be longer than the expiry ({expire_days} days)"
        raise BadAge("object_lock", problem)
    return Ages(steps, expire_days, retention)


def _step(text: str) -> Step:
    age, _, storage_class = text.upper().partition(":")
    days = _days(age)
    if days is None or storage_class not in CLASSES:
        problem = f"{text!r} is not DAYS:CLASS, where DAYS is 1 to {DAYS_MAX} and CLASS is one of {', '.join(CLASSES)}"
        raise BadAge("move", problem)
    return Step(days, storage_class)


def _retention(text: str) -> Retention:
    mode, _, length = text.strip().lower().partition(":")
    days = _days(length)
    if mode not in MODES or days is None:
        problem = f"{text!r} is not MODE:DAYS, where MODE is governance or compliance and DAYS is 1 to {DAYS_MAX}"
        raise BadAge("object_lock", problem)
    return Retention(mode, days)


def _days(text: str) -> int | None:
    """Parse "90" or "90d". Return None if it is malformed or out of range."""
    match = re.fullmatch(r"([0-9]{1,5})[dD]?", text.strip())
    return int(match[1]) if match and 1 <= int(match[1]) <= DAYS_MAX else None
