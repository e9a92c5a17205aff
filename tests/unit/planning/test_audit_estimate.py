"""The estimate's arithmetic, its output, and the validation of prices."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftlock.cli.main import main
from raftlock.cli.plan.params import Kept
from raftlock.planning.audit import Measured, Retention, batch_at, estimate
from raftlock.planning.files import PRICES, read_audit_sizes
from raftlock.planning.prices import StoragePrices

HUNDRED = Measured(batch=100, raw_bytes=80, node_bytes=50, parquet_bytes=10)
ROUND = StoragePrices(
    node_gb_month=0.1, warm_gb_month=0.02, cold_gb_month=0.004, put_1000=0.0, move_1000=0.0
)


def run(*arguments: object) -> Result:
    """Run `raftlock audit estimate …`."""
    return CliRunner().invoke(main, ["audit", "estimate", *map(str, arguments)])


def test_cost_is_bytes_times_rate_times_days_times_price() -> None:
    """1,000 a second: 86.4 million a day, on three nodes for 2 days, then 30 days warm and 100 days cold."""
    retention = Retention(node_days=2, warm_days=30, cold_days=100)

    found = estimate(rate=1_000, measured=HUNDRED, prices=ROUND, retention=retention, nodes=3)

    assert [tier.size for tier in found.tiers] == pytest.approx([25.92e9, 25.92e9, 86.4e9])
    assert [tier.dollars for tier in found.tiers] == pytest.approx([2.592, 0.5184, 0.3456])
    assert found.dollars == pytest.approx(3.456)


def test_requests_are_counted_by_the_segments() -> None:
    """At least a segment an hour; under load one each 64 MiB of content. Without a cold tier nothing is moved."""
    prices = replace(ROUND, put_1000=1.0, move_1000=2.0)
    both, warm = Retention(), Retention(cold_days=0)

    slow = estimate(rate=1, measured=HUNDRED, prices=prices, retention=both, nodes=3)
    fast = estimate(rate=100_000, measured=HUNDRED, prices=prices, retention=warm, nodes=3)

    assert slow.requests_dollars == pytest.approx(24 * 30 / 1_000 * 3)
    assert fast.requests_dollars == pytest.approx(100_000 * 86_400 * 80 / (64 << 20) * 30 / 1_000)


def test_the_batch_size_follows_the_rate() -> None:
    """An entry has 100 bytes of its own, and each of its operations 49."""
    sizes = [replace(HUNDRED, batch=1, node_bytes=149), HUNDRED]

    found = [batch_at(rate, sizes) for rate in (1, 4_000, 500_000)]

    assert [one.batch for one in found] == [1, 4, 100]
    assert [one.node_bytes for one in found] == pytest.approx([149, 74, 50])


def test_records_of_http_callers_are_larger() -> None:
    native, http = read_audit_sizes(), read_audit_sizes(via_http=True)

    assert all(a.node_bytes < b.node_bytes for a, b in zip(native, http, strict=True))


def test_the_command_prints_sizes_and_the_total() -> None:
    """The text has the JSON's total, and the share of one node."""
    values = json.loads(run("--ops-per-second", 66_667, "--nodes", 5, "--json").stdout)
    text = run("--ops-per-second", 66_667, "--nodes", 5).stdout

    assert values.keys() == {"ours", "prices"}
    assert f"total     ${values['ours']['dollars']:,.0f} per month" in text
    assert f"Each node stores {values['ours']['tiers'][0]['size'] / 5e12:.3g} TB." in text


@pytest.mark.parametrize(
    ("change", "says"),
    [
        ("put_1000 = 0.005", "put_1000 must be a price in dollars"),
        ("put_1000 = -1", "put_1000 must be a price in dollars, 0 or more, got -1"),
        ("put_1000 = 'much'", "got 'much'"),
        ("putt_1000 = 1", "'putt_1000' is not one of node_gb_month"),
        ("put_1000", "Expected '='"),
    ],
)
def test_wrong_prices_say_what_is_wrong(tmp_path: Path, change: str, says: str) -> None:
    """A missing one, a negative one, a text, a name that is none, and no TOML."""
    lines = [line for line in PRICES.read_text().splitlines() if not line.startswith("put_1000")]
    file = tmp_path / "mine.toml"
    file.write_text("\n".join([*lines, change if change != "put_1000 = 0.005" else ""]))

    result = run("--ops-per-second", 5, "--prices", file)

    assert (result.exit_code, says in result.stderr) == (2, True)


def test_a_retention_is_read() -> None:
    """What is not named keeps its default; a wrong part says what is allowed."""
    wrong = run("--ops-per-second", 5, "--retention", "nodes=7w")

    assert Kept().convert("nodes=48h,cold=7y", None, None) == Retention(
        node_days=2, warm_days=90, cold_days=2_555
    )
    assert (wrong.exit_code, "use nodes=7d,warm=90d,cold=275d" in wrong.stderr) == (2, True)


@pytest.mark.parametrize("rate", ["many", "nan", "0", "-5", "1e8"])
def test_invalid_rate_error_lists_the_allowed_values(rate: str) -> None:
    """Nothing is worked out of it."""
    wrong = run("--ops-per-second", rate)

    assert (wrong.exit_code, wrong.stdout) == (2, "")
    assert f"'{rate}' is not a number above 0 and at most 10000000" in wrong.stderr
