"""`raftlock audit estimate`: the audit log's size and monthly cost, computed offline."""

from dataclasses import asdict
from pathlib import Path

import click

from raftlock.cli.output import EXIT_USAGE, emit, fail
from raftlock.cli.params import Integer, json_option
from raftlock.cli.plan.params import RATE_MAX, Amount, prices_option, retention_option
from raftlock.cli.plan.text import aligned, dollars, size
from raftlock.planning.audit import Estimate, Retention, batch_at, estimate
from raftlock.planning.files import BadFile, read_audit_sizes, read_storage_prices


@click.command(name="estimate")
@click.option(
    "--ops-per-second",
    "rate",
    type=Amount(RATE_MAX),
    required=True,
    help="Acquires plus releases per second, averaged over a day.",
)
@retention_option
@click.option("--nodes", type=Integer(1, 7), default=3, show_default=True, help="Number of nodes.")
@prices_option
@json_option
def estimate_command(
    rate: float, retention: Retention, nodes: int, prices_file: Path, as_json: bool
) -> None:
    """Estimate the audit log's size and monthly storage cost.

    Record sizes were measured with generated lock names of 13 to 36 bytes;
    longer names take more space. Retrieval, egress and compute are not
    included: `raftlock plan` sizes and prices the whole service.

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
        prices = read_storage_prices(prices_file)
    except BadFile as error:
        fail(str(error), EXIT_USAGE)
    measured = batch_at(rate, read_audit_sizes())
    ours = estimate(rate=rate, measured=measured, prices=prices, retention=retention, nodes=nodes)
    values = {
        "ours": {**asdict(ours), "dollars": round(ours.dollars, 2)},
        "prices": asdict(prices),
    }
    emit(as_json, values, as_text(ours, nodes))


def as_text(found: Estimate, nodes: int) -> str:
    """Format the estimate as text."""
    tiers = [
        (t.tier, f"{t.days:g}", f"{t.bytes_an_operation:.1f}", size(t.size), dollars(t.dollars))
        for t in found.tiers
    ]
    lines = [
        f"{found.operations_a_day:,.0f} operations per day ({found.batch} per log entry): "
        f"{size(found.size_a_day)} shipped per day",
        "",
        *aligned([("tier", "days", "bytes per operation", "size", "per month"), *tiers]),
        "",
        f"requests  {dollars(found.requests_dollars)} per month",
        f"total     {dollars(found.dollars)} per month",
        "",
        f"Each node stores {size(found.tiers[0].size / nodes)}. Set audit_size and audit_hours to match "
        "(defaults: 10 GiB, 168 hours).",
    ]
    return "\n".join(lines)
