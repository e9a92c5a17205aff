"""`raftlock plan`: the shards, machines and monthly cost that a load needs."""

from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_USAGE, emit, fail, warn
from raftlock.cli.params import TTL, Duration, Integer, UserPath, json_option
from raftlock.cli.plan import report
from raftlock.cli.plan.chart import chart_values
from raftlock.cli.plan.params import RATE_MAX, Amount, prices_option, retention_option
from raftlock.cli.plan.saving import check_replaceable, save
from raftlock.planning.clients import first_that_fits, ways_to_connect
from raftlock.planning.files import (
    CONSTANTS,
    BadFile,
    constants_toml,
    read_basis,
)
from raftlock.planning.plan import Basis
from raftlock.planning.workload import CLIENTS_DEFAULT, HOLD_S_DEFAULT, Workload, table_size
from raftlock_wire import limits

AMOUNT_MAX = 10_000_000_000
REGIONS_MAX = 100
_FILE = UserPath(dir_okay=False, path_type=Path)
_SESSION_TTL = Duration(
    f"{limits.SESSION_TTL_MS_MIN // 1_000}s", f"{limits.SESSION_TTL_MS_MAX // 1_000}s"
)


@click.command()
@click.option(
    "--ops-per-second",
    "rate",
    type=Amount(RATE_MAX),
    help="Acquires plus releases per second in all regions, averaged over a day.",
)
@click.option(
    "--peak",
    type=Amount(AMOUNT_MAX),
    help="The same at the busiest time. The default is the average.",
)
@click.option(
    "--locks",
    type=Amount(AMOUNT_MAX, whole=True),
    help="The most locks that are held at once. The default follows from --hold.",
)
@click.option(
    "--hold",
    "hold_s",
    type=Duration("1ms", "365d"),
    help=f"How long a lock is held on average. Without --locks, the default is {HOLD_S_DEFAULT:g}s.",
)
@click.option(
    "--ttl",
    "ttl_s",
    type=TTL,
    help="Each lock has its own lease of this length, and renews it. By default, locks are tied to sessions.",
)
@click.option(
    "--clients",
    type=Amount(AMOUNT_MAX, whole=True),
    default=CLIENTS_DEFAULT,
    show_default=True,
    help="Clients that are connected at once.",
)
@click.option(
    "--shards-per-client",
    type=Integer(1, limits.SHARDS_MAX),
    help="How many shards one client's names are on: 1 if they share a placement key. The default is all, if that fits.",
)
@click.option(
    "--session-ttl",
    "session_ttl_s",
    type=_SESSION_TTL,
    help=f"The TTL of the clients' sessions. The default is {limits.SESSION_TTL_MS_DEFAULT // 1_000}s, if that fits.",
)
@click.option(
    "--regions",
    type=Integer(1, REGIONS_MAX),
    default=1,
    show_default=True,
    help="Number of regions.",
)
@click.option(
    "--layout",
    type=click.Choice(["regional", "global"]),
    default="regional",
    show_default=True,
    help="A set of shards in each region, or one set across all of them.",
)
@click.option(
    "--zones",
    type=click.Choice([1, 3]),
    default=3,
    show_default=True,
    help="Zones that a region's nodes and clients are spread over.",
)
@click.option(
    "--nodes",
    type=click.Choice([3, 5, 7]),
    default=3,
    show_default=True,
    help="Nodes in each shard.",
)
@retention_option
@prices_option
@click.option(
    "--values", "values_file", type=_FILE, help="Write the Helm chart's values to this file."
)
@click.option(
    "--constants",
    "constants_file",
    type=_FILE,
    default=CONSTANTS,
    help="Plan with constants that --save wrote, instead of the benchmark's.",
)
@click.option(
    "--calibrate",
    is_flag=True,
    help="First measure the cluster at --endpoints. This adds real load to it.",
)
@click.option(
    "--save", "save_file", type=_FILE, help="With --calibrate: write the constants to this file."
)
@click.option(
    "--seconds",
    type=Duration("1s", "10m"),
    default="60s",
    show_default=True,
    help="With --calibrate: how long to measure.",
)
@click.option(
    "--http",
    metavar="HOST:PORT,…",
    help="With --calibrate: the HTTP address of each node. The default is its client port plus 20.",
)
@json_option
@endpoints_option
def plan(
    *,
    values_file: Path | None,
    prices_file: Path,
    constants_file: Path,
    calibrate: bool,
    save_file: Path | None,
    seconds: float,
    http: str | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
    **load: Any,
) -> None:
    """Work out the shards, machines and monthly cost for a load.

    Also prints cores, memory, disk, bandwidth, connections, the audit log's tiers, the expected availability and
    every assumption. Numbers can be written as 200k, 10M or 10,000,000. No cluster is needed, except to --calibrate.

    \b
    Examples:
      raftlock plan --ops-per-second 66667 --peak 200k --locks 10M
      raftlock plan --ops-per-second 5k --hold 2m --clients 20k \\
          --regions 3 --prices mine.toml --values plan.yaml
      raftlock plan --calibrate --save ours.toml
      raftlock plan --ops-per-second 5k --constants ours.toml --json

    \b
    Exit codes:
      0   success
      1   no set of shards can carry the load, or the calibration failed
      2   invalid usage, or an invalid file
      69  the cluster to calibrate is unreachable or has no leader
    """
    if not calibrate:
        _refuse_flags({"save_file", "seconds", "http"}, "needs --calibrate")
    if calibrate and load["rate"] is None:
        _refuse_flags({"values_file", *load}, "needs --ops-per-second")
        workload, notes = None, list[str]()
    else:
        workload, notes = _workload(**load)
    if values_file and save_file and values_file.resolve() == save_file.resolve():
        raise click.UsageError("--values and --save must name different files")
    for flag, path in (("--values", values_file), ("--save", save_file)):
        if path:
            check_replaceable(path, flag)
    try:
        basis = read_basis(prices_file, constants_file)
    except BadFile as error:
        fail(str(error), EXIT_USAGE)

    if calibrate:
        from raftlock.cli.plan.calibrate import measured_constants

        constants = measured_constants(
            basis.constants, endpoints=endpoints, http=http, seconds=seconds, timeout=timeout
        )
        basis = replace(basis, constants=constants)
    constants_text = constants_toml(basis.constants, "raftlock plan --calibrate")
    if save_file:
        save(save_file, constants_text)
        warn(f"wrote {save_file}: pass it to later plans with --constants")
    if workload is None:
        emit(as_json, {"constants": asdict(basis.constants)}, constants_text.rstrip())
        return
    fixed = {name for name in report.FLAGS if load[name] is not None}
    _print_plan(workload, basis, notes, fixed=fixed, values_file=values_file, as_json=as_json)


def _refuse_flags(names: set[str], why: str) -> None:
    context = click.get_current_context()
    for param in context.command.params:
        source = context.get_parameter_source(param.name or "")
        if param.name in names and source is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{param.opts[0]} {why}")


def _workload(
    *,
    rate: float | None,
    peak: float | None,
    locks: float | None,
    hold_s: float | None,
    clients: float,
    layout: str,
    **others: Any,
) -> tuple[Workload, list[str]]:
    """Return the workload of the options, and notes on how they were read. Raise UsageError."""
    if rate is None:
        raise click.UsageError("--ops-per-second is required, as in --ops-per-second 5k")
    peak = peak or rate
    if peak < rate:
        raise click.UsageError(
            f"--peak {peak:,.10g} is below --ops-per-second {rate:,.10g}: it is a rate too, not a factor"
        )
    locks, reading = table_size(rate, peak, locks, hold_s)
    given = {name: value for name, value in others.items() if value is not None}
    workload = Workload(rate=rate, peak=peak, locks=locks, clients=int(clients), **given)
    if layout == "global":
        _refuse_flags(
            {"zones"}, "does not apply to --layout global, which spreads nodes over regions"
        )
        if not 3 <= workload.regions <= workload.nodes:
            raise click.UsageError(
                "--layout global needs at least 3 --regions, so that a majority survives the loss of one, "
                "and at least as many --nodes"
            )
        workload = replace(workload, is_global=True)
    return workload, [reading] if reading else []


def _print_plan(
    workload: Workload,
    basis: Basis,
    notes: list[str],
    *,
    fixed: set[str],
    values_file: Path | None,
    as_json: bool,
) -> None:
    ways = ways_to_connect(workload, basis)
    chosen = first_that_fits(ways, fixed)
    if chosen is None:
        advice = "Split it over several sets (--regions), or use faster cores (--calibrate)."
        fail(
            f"this load does not fit: {ways[0].outcome}. {advice}\n\n{report.ways_as_text(ways)}".strip(),
            ways_to_connect=report.ways_as_values(ways),
        )
    way, found = chosen
    if way.changes:
        notes = [
            f"As given, this load does not fit: {ways[0].outcome}. This plan holds only if "
            f"{way.description} ({report.flags_of(way)}).",
            *notes,
        ]
    if values_file:
        save(values_file, chart_values(found, notes))
        warn(f"wrote the chart's values to {values_file}")
    emit(
        as_json,
        report.as_values(found, basis, notes, ways),
        report.as_text(found, basis, notes, ways),
    )
