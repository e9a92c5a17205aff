"""`raftlock audit estimate`: the audit log's size and monthly cost, computed offline."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click

from raftlock.audit.shipping.estimate import (
    PRICES,
    BadPrices,
    Estimate,
    Prices,
    Retention,
    batch_at,
    estimate,
    read_measured,
)
from raftlock.cli.output import EXIT_USAGE, emit, fail
from raftlock.cli.params import Integer, UserPath, json_option

RATE_MAX = 10_000_000
_FORM = "nodes=7d,warm=90d,cold=275d"


class Rate(click.ParamType[float]):
    """A rate in operations per second."""

    name = "number"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        rate = 0.0
        with suppress(ValueError):
            rate = float(value)
        # Written this way round to reject NaN.
        if not 0 < rate <= RATE_MAX:
            self.fail(f"{value!r} is not a number above 0 and at most {RATE_MAX}", param, ctx)
        return rate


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
        base = Retention()
        return Retention(
            node_days=days.get("nodes", base.node_days),
            warm_days=days.get("warm", base.warm_days),
            cold_days=days.get("cold", base.cold_days),
        )


@click.command(name="estimate")
@click.option(
    "--ops-per-second",
    "rate",
    type=Rate(),
    required=True,
    help="Acquires plus releases per second, averaged over a day.",
)
@click.option(
    "--retention",
    type=Kept(),
    default=_FORM,
    show_default=True,
    help="How long each tier keeps records.",
)
@click.option("--nodes", type=Integer(1, 7), default=3, show_default=True, help="Number of nodes.")
@click.option(
    "--prices",
    "prices_file",
    type=UserPath(dir_okay=False, path_type=Path),
    default=PRICES,
    help="A TOML file with your prices, in the format of the default, raftlock/audit/shipping/prices.toml.",
)
@json_option
def estimate_command(
    rate: float, retention: Retention, nodes: int, prices_file: Path, as_json: bool
) -> None:
    """Estimate the audit log's size and monthly storage cost.

    Record sizes were measured with generated lock names of 13 to 36 bytes;
    longer names take more space. Retrieval, egress and compute are not
    included.

    \b
    Examples:
      raftlock audit estimate --ops-per-second 66667
      raftlock audit estimate --ops-per-second 500 \\
          --retention nodes=48h,warm=30d,cold=7y --prices mine.toml

    \b
    Exit codes:
      0   success
      2   invalid usage, or an invalid price file
    """
    try:
        prices = Prices.of(prices_file)
    except BadPrices as error:
        fail(str(error), EXIT_USAGE)
    except OSError as error:
        fail(f"--prices: {prices_file}: {error.strerror or error}", EXIT_USAGE)
    measured = batch_at(rate, read_measured())
    ours = estimate(rate=rate, measured=measured, prices=prices, retention=retention, nodes=nodes)
    values = {
        "ours": {**asdict(ours), "dollars": round(ours.dollars, 2)},
        "prices": asdict(prices),
    }
    emit(as_json, values, as_text(ours, nodes))


def as_text(found: Estimate, nodes: int) -> str:
    """Format the estimate as text."""
    lines = [
        f"{found.operations_a_day:,.0f} operations per day ({found.batch} per log entry): "
        f"{size(found.size_a_day)} shipped per day",
        "",
        *_table(found.tiers),
        "",
        f"requests  {_dollars(found.requests_dollars)} per month",
        f"total     {_dollars(found.dollars)} per month",
        "",
        f"Each node stores {size(found.tiers[0].size / nodes)}. Set audit_size and audit_hours to match "
        "(defaults: 10 GiB, 168 hours).",
    ]
    return "\n".join(lines)


def _table(tiers: Sequence[Any]) -> list[str]:
    rows = [("tier", "days", "bytes per operation", "size", "per month")]
    rows += [
        (t.tier, f"{t.days:g}", f"{t.bytes_an_operation:g}", size(t.size), _dollars(t.dollars))
        for t in tiers
    ]
    widths = [max(len(row[i]) for row in rows) for i in range(5)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]


def _dollars(value: float) -> str:
    return f"${value:,.2f}" if value < 100 else f"${value:,.0f}"


def size(value: float) -> str:
    """Format a size in decimal units, as storage is priced."""
    for unit in ("B", "kB", "MB", "GB", "TB"):
        if value < 1_000:
            return f"{value:.3g} {unit}"
        value /= 1_000
    return f"{value:.3g} PB"
