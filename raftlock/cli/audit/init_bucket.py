"""`raftlock audit init-bucket`: sets a bucket's lifecycle rule and Object Lock."""

import json
from datetime import datetime
from pathlib import Path
from typing import Any

import click

from raftlock.audit.stores.ages import DAYS_MAX, DEFAULT_MOVES, BadAge, parse_ages
from raftlock.cli.audit.errors import exit_on_error, need_extra
from raftlock.cli.audit.sources.store import parse_bucket, tier_options
from raftlock.cli.output import EXIT_USAGE, emit, fail
from raftlock.cli.params import Integer, UserPath, json_option
from raftlock.cli.server_flags import read_config


def _defaults_from_config(context: click.Context, _: click.Parameter, file: Path | None) -> None:
    """Use a node's configuration file as defaults for the other options."""
    if file is None:
        return
    # These required fields are irrelevant here, and may be absent from the file.
    config = read_config(file, {"node_id": 1, "data_dir": "."})
    places = {
        "url": config.audit_tier,
        "endpoint": config.audit_endpoint,
        "region": config.audit_region,
    }
    context.default_map = {
        # Omit empty values, so that --to stays required if the file does not set it.
        **{name: value for name, value in places.items() if value},
        "moves": config.audit_move.split(),
        "expire": config.audit_expire,
        "object_lock": config.audit_object_lock,
    }


@click.command(name="init-bucket")
@click.option(
    "--config",
    type=UserPath(exists=True, dir_okay=False, path_type=Path),
    envvar="RAFTLOCK_CONFIG",
    callback=_defaults_from_config,
    is_eager=True,
    expose_value=False,
    help="Take defaults for the other options from this node configuration file.",
)
@tier_options("--to")
@click.option(
    "--move",
    "moves",
    multiple=True,
    default=DEFAULT_MOVES,
    show_default=True,
    envvar="RAFTLOCK_AUDIT_MOVE",
    metavar="DAYS:CLASS",
    help="Move objects to this storage class after DAYS days. Repeatable; '' disables transitions.",
)
@click.option(
    "--expire",
    type=Integer(0, DAYS_MAX),
    default=0,
    envvar="RAFTLOCK_AUDIT_EXPIRE",
    metavar="DAYS",
    help="Delete objects after DAYS days. The default, 0, keeps them forever.",
)
@click.option(
    "--object-lock",
    default="",
    envvar="RAFTLOCK_AUDIT_OBJECT_LOCK",
    metavar="MODE:DAYS",
    help="Protect new objects from deletion for DAYS days. MODE is governance (s3:BypassGovernanceRetention overrides it) or compliance (nobody can override it, not even the account owner).",
)
@click.option(
    "--apply/--dry-run",
    "should_apply",
    default=False,
    help="Make the changes. The default is a dry run.",
)
@json_option
def init_bucket(
    url: str,
    endpoint: str | None,
    region: str | None,
    moves: tuple[str, ...],
    expire: int,
    object_lock: str,
    should_apply: bool,
    as_json: bool,
) -> None:
    """Set up a bucket's lifecycle rule and Object Lock.

    Shows the changes, and makes them only with --apply. Creates the bucket if
    it does not exist, and keeps its other lifecycle rules. Running it again
    changes nothing.

    \b
    Examples:
      raftlock audit init-bucket --config /etc/raftlock.toml
      raftlock audit init-bucket --to s3://locks-audit/prod \\
          --move 90:GLACIER_IR --expire 2555 \\
          --object-lock compliance:365 --apply

    \b
    Exit codes:
      0   success
      1   the object store rejected a request
      2   invalid usage
      69  the object store is unreachable
    """
    place = parse_bucket(url)
    need_extra()
    from raftlock.audit.stores import lifecycle, s3

    try:
        ages = parse_ages(moves, expire, object_lock)
    except BadAge as error:
        fail(f"--{error.option.replace('_', '-')}: {error.problem}", EXIT_USAGE)
    rule, lock = lifecycle.rule_for(place.prefix, ages), ages.retention
    with exit_on_error():
        client = s3.connect(endpoint=endpoint, region=region)
        found = lifecycle.plan(client, place.bucket, rule, lock)
        if should_apply and found.changes:
            lifecycle.apply(client, place.bucket, found)
    values = {
        "exists": found.exists,
        "changes": found.changes,
        "applied": should_apply and found.changes,
        "before": _as_json(found.before),
        "after": _as_json(found.after),
    }
    if lock is not None:
        before = None if found.locked is None else str(found.locked)
        values["object_lock"] = {"before": before, "after": str(lock)}
    emit(as_json, values, _plan_text(values))


def _as_json(rules: object) -> Any:
    """Convert rules to JSON types. Another tool's rule may have a Date, which boto3 parses."""
    return json.loads(json.dumps(rules, default=datetime.isoformat))


def _plan_text(values: dict[str, Any]) -> str:
    lines = [] if values["exists"] else ["+ new bucket"]
    lines += [f"- {json.dumps(r)}" for r in values["before"] if r not in values["after"]]
    lines += [f"+ {json.dumps(r)}" for r in values["after"] if r not in values["before"]]
    lines += [f"  {json.dumps(r)}" for r in values["after"] if r in values["before"]]
    if lock := values.get("object_lock"):
        same = lock["before"] == lock["after"]
        lines += [f"- object lock: {lock['before']}"] if lock["before"] and not same else []
        lines.append(f"{' ' if same else '+'} object lock: {lock['after']}")
    if not values["changes"]:
        lines.append("nothing to do")
    else:
        lines.append("done" if values["applied"] else "dry run: add --apply to make these changes")
    return "\n".join(lines)
