"""`raftlock plan`: the shards, machines and monthly cost that a load needs."""

from dataclasses import asdict, replace
from functools import partial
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
from raftlock.planning import workload as loads
from raftlock.planning.files import CONSTANTS, BadFile, constants_toml, read_basis
from raftlock.planning.plan import Basis, Plan, make_plan
from raftlock.planning.sizing import TooLarge
from raftlock.planning.workload import HOLD_S_DEFAULT, Workload
from raftlock_wire import limits

AMOUNT_MAX = 10_000_000_000
REGIONS_MAX = 100
_FILE = UserPath(dir_okay=False, path_type=Path)
_with_default = partial(click.option, show_default=True)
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
    help="Each lock has its own lease of this length, and renews it. By default, native locks are tied to sessions, and HTTP leases last for --hold, but at least 30s.",
)
@_with_default(
    "--clients",
    type=Amount(AMOUNT_MAX, whole=True),
    default=loads.CLIENTS_DEFAULT,
    help="Clients that are connected at once.",
)
@_with_default(
    "--via",
    type=click.Choice(["native", "http"]),
    default="native",
    help="Whether they use a client library, or call the HTTP API with JWTs through balancers and gateways.",
)
@click.option(
    "--latency",
    "latency_s",
    type=Duration("1ms", "1s"),
    help=f"The median that an operation must not exceed at the peak. The default is {loads.LATENCY_MS_DEFAULT}ms.",
)
@click.option(
    "--shards-per-client",
    type=Integer(1, limits.SHARDS_MAX),
    help="How many shards one client's names are on: 1 if they share a placement key. The default is all.",
)
@click.option(
    "--session-ttl",
    "session_ttl_s",
    type=_SESSION_TTL,
    help=f"The TTL of native clients' sessions. The default is {limits.SESSION_TTL_MS_DEFAULT // 1_000}s.",
)
@_with_default("--regions", type=Integer(1, REGIONS_MAX), default=1, help="Number of regions.")
@_with_default(
    "--layout",
    type=click.Choice(["regional", "global"]),
    default="regional",
    help="A set of shards in each region, or one set across all of them.",
)
@_with_default(
    "--zones",
    type=click.Choice([1, 3]),
    default=3,
    help="Zones that a region's nodes and clients are spread over.",
)
@_with_default("--nodes", type=click.Choice([3, 5, 7]), default=3, help="Nodes in each shard.")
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
    help="A file that --save wrote, or one that overrides some of raftlock/planning/constants.toml.",
)
@click.option(
    "--calibrate",
    is_flag=True,
    help="First measure the cluster at --endpoints. This adds real load to it.",
)
@click.option(
    "--save", "save_file", type=_FILE, help="With --calibrate: write the constants to this file."
)
@_with_default(
    "--seconds",
    type=Duration("1s", "10m"),
    default="60s",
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

    Also prints latency, gateways, balancers, traffic, the audit log, the expected availability and every
    assumption. If --locks and --hold disagree, it plans for each. Numbers can be written as 200k, 10M or 10,000,000.
    No cluster is needed, except to --calibrate.

    \b
    Examples:
      raftlock plan --ops-per-second 66667 --peak 200k --locks 10M
      raftlock plan --ops-per-second 5k --clients 200k --via http \\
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
    workload = None if calibrate and load["rate"] is None else _workload(**load)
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
    plans, notes = plans_for(workload, basis)
    if values_file:
        save(values_file, chart_values(plans[0], notes))
        warn(f"wrote the chart's values to {values_file}")
    emit(as_json, report.as_values(plans, basis, notes), report.as_text(plans, basis, notes))


def _refuse_flags(names: set[str], why: str) -> None:
    context = click.get_current_context()
    for param in context.command.params:
        source = context.get_parameter_source(param.name or "")
        if param.name in names and source is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{param.opts[0]} {why}")


def _workload(
    *, rate: float | None, peak: float | None, locks: float | None, layout: str, **others: Any
) -> Workload:
    """Return the workload of the options. Raise UsageError."""
    if rate is None:
        raise click.UsageError("--ops-per-second is required, as in --ops-per-second 5k")
    peak = peak or rate
    if peak < rate:
        raise click.UsageError(
            f"--peak {peak:,.10g} is below --ops-per-second {rate:,.10g}: it is a rate too, not a factor"
        )
    given = {name: value for name, value in others.items() if value is not None}
    locks = locks or max(1.0, loads.locks_held(peak, given.setdefault("hold_s", HOLD_S_DEFAULT)))
    if given.pop("via") == "http":
        _refuse_flags({"session_ttl_s"}, "does not apply to --via http, which needs no sessions")
        given = {"via_http": True, "ttl_s": max(given.get("hold_s", 0), HOLD_S_DEFAULT)} | given
    workload = Workload(rate=rate, peak=peak, locks=locks, is_global=layout == "global", **given)
    if workload.is_global:
        _refuse_flags(
            {"zones"}, "does not apply to --layout global, which spreads nodes over regions"
        )
        if not 3 <= workload.regions <= workload.nodes:
            raise click.UsageError(
                "--layout global needs at least 3 --regions, so that a majority survives the loss of one, "
                "and at least as many --nodes"
            )
    return workload


def plans_for(stated: Workload, basis: Basis) -> tuple[list[Plan], list[str]]:
    """Return a plan for each reading that fits, and notes. Exit if the first does not."""
    plans, notes, readings = list[Plan](), list[str](), loads.readings(stated)
    if len(readings) > 1:
        notes.append(
            f"Holds of {stated.hold_s:,g} s make {readings[0].held(stated.rate):,.0f} locks at the average rate, not {stated.locks:,.0f}, "
            "so there are two readings. --values is for the first. Leave out --hold to plan only for the second."
        )
    for workload in readings:
        try:
            plans.append(make_plan(workload, basis))
        except TooLarge as error:
            advice = "You can allow a higher --latency, split it over more sets (--regions), or use faster cores (--calibrate)."
            if not workload.via_http and workload.clients > loads.CLIENTS_DEFAULT:
                advice = "Each native client costs a session and a connection on every shard: try --via http, or --shards-per-client 1 with a longer --session-ttl."
            if not plans:
                fail(f"this load does not fit: {error}. {advice}")
            notes.append(f"The load does not fit {report.reading_of(workload)}: {error}. {advice}")
    return plans, notes
