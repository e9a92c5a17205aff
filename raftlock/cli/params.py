"""Parameter types and options that several commands share."""

import math
import os
import re
from collections.abc import Callable
from typing import Any

import click
from click.core import ParameterSource

TOKEN_MAX = 2**53 - 1
_UNITS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0, "d": 86_400.0, "w": 604_800.0}
_TERM = re.compile(r"(\d+(?:\.\d+)?|\.\d+) *(ms|[smhdw]) *", re.ASCII)


class Duration(click.ParamType[float]):
    """A time such as 10s, 500ms, 2m, 1h30m or 1d; a bare number is seconds. The value is seconds."""

    name = "duration"

    def __init__(self, low: str = "0", high: str = "24h", *, forever: bool = False) -> None:
        """Allow durations from `low` to `high`, and with `forever` that word, which is infinity."""
        self._low, self._high, self._forever = low, high, forever

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        if isinstance(value, float | int):
            return float(value)
        if self._forever and value.strip().lower() == "forever":
            return math.inf
        endless = ", or forever" if self._forever else ""
        seconds = _seconds(value)
        if seconds is None:
            self.fail(f"{value!r} is not a duration: use 500ms, 10s, 2m or 1h{endless}", param, ctx)
        allowed = f"use {self._low} to {self._high}{endless}"
        if seconds < (_seconds(self._low) or 0.0):
            self.fail(f"{value} is too short: {allowed}", param, ctx)
        if seconds > (_seconds(self._high) or 0.0):
            self.fail(f"{value} is too long: {allowed}", param, ctx)
        return seconds


def _seconds(text: str) -> float | None:
    # A capital M could be months as well as minutes.
    text = text.strip().translate(str.maketrans("SHDW", "shdw"))
    if re.fullmatch(r"[\d.]+", text):
        text += "s"
    if not re.fullmatch(f"(?:{_TERM.pattern})+", text, re.ASCII):
        return None
    return sum(float(number) * _UNITS[unit] for number, unit in _TERM.findall(text))


class UserPath(click.Path):
    """A path with `~` expanded, which shells do not do in `--flag=~/x` or environment files."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Reject an empty path, as from an unset variable: it would mean the current directory."""
        if isinstance(value, str):
            # A variable keeps the line ending of the file that it was read from.
            value = os.path.expanduser(value.rstrip("\r\n"))  # noqa: PTH111 - Path raises for an unknown user
            if not value:
                self.fail("the path is empty", param, ctx)
        return super().convert(value, param, ctx)


class Integer(click.IntRange):
    """An integer within bounds, whose error message always states them."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return super().convert(value, param, ctx)
        except click.BadParameter:
            bounds = (
                f"of at least {self.min}" if self.max is None else f"from {self.min} to {self.max}"
            )
            self.fail(f"{value!r} is not a whole number {bounds}", param, ctx)


class Text(click.ParamType[str]):
    """Text that is valid UTF-8, which command-line arguments need not be."""

    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        text = str(value)
        try:
            text.encode()
        except UnicodeEncodeError:
            self.fail(f"{text!r} is not UTF-8", param, ctx)
        return text


class Token(click.ParamType[int]):
    """A fencing token, as `raftlock acquire` prints it."""

    name = "token"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        text = str(value).strip()
        # Check the length first, since `int` rejects strings of thousands of digits.
        fits = text.isascii() and text.isdigit() and len(text) <= len(str(TOKEN_MAX))
        if not (fits and 1 <= int(text) <= TOKEN_MAX):
            self.fail(
                f"{value!r} is not a token: use the number that `raftlock acquire` printed (1 to {TOKEN_MAX})",
                param,
                ctx,
            )
        return int(text)


TTL = Duration("100ms", "24h")


WAIT = Duration("0", "24h", forever=True)


def json_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --json."""
    return click.option("--json", "as_json", is_flag=True, help="Print JSON instead of text.")(
        command
    )


def origin(name: str, flag: str, variable: str) -> str:
    """Return the variable if a value came from the environment, else the flag, for error messages."""
    context = click.get_current_context(silent=True)
    source = None if context is None else context.get_parameter_source(name)
    return variable if source is ParameterSource.ENVIRONMENT else flag
