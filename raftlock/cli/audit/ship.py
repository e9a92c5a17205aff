"""`raftlock audit ship`: copies a node's finished segments to a store."""

import os
import random
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftlock.audit.shards import ShardLog
from raftlock.audit.stores.put_options import PutOptions
from raftlock.audit.stores.shard_store import full_key, part_of
from raftlock.audit.stores.store import ObjectStore, StoreUnavailable
from raftlock.cli.audit.errors import exit_on_error
from raftlock.cli.audit.sources.data_dir import data_option, find
from raftlock.cli.audit.sources.store import open_store, put_options, tier_options
from raftlock.cli.output import counted, emit, fail, warn
from raftlock.cli.params import Duration, Integer, UserPath, json_option

if TYPE_CHECKING:
    from raftlock.audit.shipping.shipper import Lag, PassResult

EXIT_CONFLICT = 4
"""The store's content conflicts with this node's. Nothing was overwritten."""
ATTEMPTS_ONCE = 6


@click.command()
@data_option
@tier_options("--to")
@put_options
@click.option("--once", is_flag=True, help="Ship the finished segments, then exit.")
@click.option("--status", is_flag=True, help="Show the backlog without shipping anything.")
@click.option(
    "--every",
    type=Duration("1s", "1h"),
    default="10s",
    show_default=True,
    help="How often to check for finished segments.",
)
@click.option(
    "--metrics",
    type=UserPath(dir_okay=False, path_type=Path),
    help="Write metrics to this file after each pass, for node_exporter's textfile collector.",
)
@click.option(
    "--nice",
    type=Integer(0, 19),
    default=10,
    show_default=True,
    help="Lower the CPU priority by this much.",
)
@json_option
@exit_on_error()
def ship(
    data: Path,
    url: str,
    endpoint: str | None,
    region: str | None,
    once: bool,
    status: bool,
    every: float,
    metrics: Path | None,
    nice: int,
    put: PutOptions,
    as_json: bool,
) -> None:
    """Copy finished segments to S3 or a directory, as Parquet.

    Runs until interrupted, unless --once or --status is given. It never
    deletes or overwrites records and is safe to kill at any time. Several
    shippers may run at once. Credentials come from boto3's default chain.
    Nodes that have audit_tier set run a shipper themselves. All shards of a
    set ship to the same URL.

    \b
    Example:
      raftlock audit ship --data /var/lib/raftlock --to s3://locks-audit/prod

    \b
    Exit codes:
      0   success
      1   a segment is damaged, or the object store rejected a request
      2   invalid usage
      4   the object store has conflicting content (nothing was overwritten)
      69  the object store is unreachable (with --once or --status)
    """
    directory = find(data)
    tier = open_store(url, endpoint, region, put, attempts_max=1)
    from raftlock.audit.shipping.backoff import Backoff
    from raftlock.audit.shipping.metrics import ShipMetrics
    from raftlock.audit.shipping.shipper import AuditConflict, Shipper, run_with_retries

    os.nice(nice)
    shipper, counts = Shipper(directory, tier), ShipMetrics()
    backoff = Backoff(random.Random())

    def on_retry(error: StoreUnavailable, wait_s: float) -> None:
        counts.failures += 1
        report_metrics()
        warn(f"{error}; retrying in {wait_s:.1f} s")

    def report_metrics(lag: Lag | None = None) -> None:
        if metrics is None:
            return
        try:
            counts.write(metrics, lag, now_s=time.time())
        except OSError as error:
            # Keep shipping: the backlog may be what filled the disk. The metrics just go stale.
            warn(f"--metrics: {metrics}: {error.strerror or error}")

    try:
        if status:
            show_lag(as_json, shipper.lag(), time.time())
            return
        while True:
            found = run_with_retries(
                shipper,
                backoff=backoff,
                attempts_max=ATTEMPTS_ONCE if once else None,
                on_retry=on_retry,
            )
            counts.shipped += len(found.shipped)
            counts.passed_s = time.time()
            report_metrics(shipper.waiting()[0])
            if once or found.shipped or found.closed:
                show_pass(as_json, found, tier, shipper.log)
            for damage in found.damages:
                warn(f"{directory.path}: {damage}")
            if once:
                sys.exit(1 if found.damages else 0)
            time.sleep(every)
    except AuditConflict as error:
        counts.conflicts += 1
        report_metrics()
        fail(str(error), EXIT_CONFLICT)
    except KeyboardInterrupt:
        sys.exit(130)


def show_lag(as_json: bool, lag: Lag, now_s: float) -> None:
    """Print the backlog."""
    behind_s = max(0.0, now_s - lag.since_us / 1e6) if lag.segments else 0.0
    values = {"segments": lag.segments, "bytes": lag.size, "seconds": round(behind_s, 3)}
    text = "all finished segments on this node have been shipped"
    if lag.segments:
        text = f"{counted(lag.segments, 'segment')} ({lag.size} bytes) waiting to be shipped; the oldest was finished {behind_s:.0f} s ago"
    emit(as_json, values, text)


def show_pass(as_json: bool, found: PassResult, tier: ObjectStore, log: ShardLog | None) -> None:
    """Print what a pass did."""
    keys = [full_key(part_of(tier, log), key) for key in found.shipped]
    which = "" if log is None else f" --shard {log.shard} --generation {log.generation}"
    values: dict[str, Any] = {
        "shipped": keys,
        "there": found.already_shipped,
        "closed": found.closed,
        "older": found.older,
        "given_up": found.given_up,
        "missing": [{"first": m.first, "last": m.last, "day": m.day} for m in found.missing],
        "damages": [str(damage) for damage in found.damages],
    }
    lines = [f"shipped {key}" for key in keys]
    lines += [f"wrote the manifest for {day}" for day in found.closed]
    lines += [
        f"cannot write the manifest for {m.day}: records {m.first} to {m.last} are missing; ship from a node that has them, or "
        f"declare them lost: raftlock audit give-up {m.first}-{m.last}{which}"
        for m in found.missing
    ]
    if found.older:
        lines.append(
            f"skipped {counted(found.older, 'segment')} older than the store's first manifest"
        )
    if found.given_up:
        lines.append(f"skipped {counted(found.given_up, 'segment')} already declared lost")
    emit(
        as_json,
        values,
        "\n".join(lines)
        or f"nothing new; {counted(found.already_shipped, 'segment')} already shipped",
    )
