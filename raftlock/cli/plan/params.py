"""The options that `raftlock plan` and `raftlock audit estimate` share."""

import re
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from typing import Any

import click

from raftlock.cli.params import UserPath
from raftlock.planning.audit import Retention
from raftlock.planning.files import PRICES

RATE_MAX = 10_000_000
RETENTION_DAYS_MAX = 36_500
_FORM = "nodes=7d,warm=90d,cold=275d"
_FACTORS = {
    "k": 10**3,
    "thousand": 10**3,
    "m": 10**6,
    "million": 10**6,
    "b": 10**9,
    "billion": 10**9,
}
_AMOUNT = re.compile(
    # Separators must group by three: 1,5 may mean one and a half.
    r"\+?([1-9]\d{0,2}(?:[, '\u00a0\u202f]\d{3})+|[\d_]*)(\.\d*)?(e[+-]?\d{1,3})? *([a-z]*)"
)


class Amount(click.ParamType[float]):
    """A positive number as people write it: 66667, 10,000,000, 200k, 1.5M or 1e7."""

    name = "number"

    def __init__(self, high: int, *, whole: bool = False) -> None:
        self._high, self._whole = high, whole

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        amount = 0.0
        if match := _AMOUNT.fullmatch(str(value).strip().lower()):
            digits = re.sub(r"\D", "", match[1]) + (match[2] or "") + (match[3] or "")
            with suppress(ArithmeticError, KeyError):
                amount = float(Decimal(digits) * (_FACTORS[match[4]] if match[4] else 1))
        if not 1e-9 < amount <= self._high or (self._whole and not amount.is_integer()):
            kind = "whole number" if self._whole else "number"
            self.fail(
                f"{value!r} is not a {kind} above 0 and at most {self._high}, such as 1500, 1,500 or 1.5k",
                param,
                ctx,
            )
        return int(amount) if self._whole else amount


class Kept(click.ParamType[Retention]):
    """Days in each tier."""

    name = "retention"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Retention:
        if isinstance(value, Retention):
            return value
        days: dict[str, float] = {}
        for part in str(value).split(","):
            match = re.fullmatch(r"(nodes|warm|cold)=(\d+(?:\.\d+)?)(h|d|y)", part.strip().lower())
            if match is None:
                self.fail(f"{part!r}: use {_FORM}, with h, d or y", param, ctx)
            days[match[1]] = float(match[2]) * {"h": 1 / 24, "d": 1, "y": 365}[match[3]]
        if max(days.values()) > RETENTION_DAYS_MAX:
            self.fail(f"{value!r}: a tier keeps records for at most 100y", param, ctx)
        base = Retention()
        return Retention(
            node_days=days.get("nodes", base.node_days),
            warm_days=days.get("warm", base.warm_days),
            cold_days=days.get("cold", base.cold_days),
        )


retention_option = click.option(
    "--retention",
    type=Kept(),
    default=_FORM,
    show_default=True,
    help="How long each tier keeps audit records.",
)
prices_option = click.option(
    "--prices",
    "prices_file",
    type=UserPath(dir_okay=False, path_type=Path),
    default=PRICES,
    help="A TOML file with your prices, in the format of the default, raftlock/planning/prices.toml.",
)
