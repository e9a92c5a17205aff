"""`raftlock plan --calibrate`: measures the constants on the user's running cluster."""

from raftlock.cli.connect import access_key, parse_endpoints, run
from raftlock.cli.output import fail, warn
from raftlock.cli.progress import Progress
from raftlock.cli.tls import tls
from raftlock.client.access_keys import key_now
from raftlock.loadgen.calibration import CONNECTIONS, LOCKS, RATE_MAX, calibrate, find_target
from raftlock.loadgen.meters import Unreadable
from raftlock.loadgen.paced import LoadFailed
from raftlock.planning.constants import Constants
from raftlock.planning.fit import fit

ROUND_S = 15.0
"""Repeating the trials evens out changes in the machines' speed."""


def measured_constants(
    known: Constants, *, endpoints: str, http: str | None, seconds: float, timeout: float
) -> Constants:
    """Return `known` with the cluster's own CPU times and bytes. Exit if they cannot be measured."""
    addresses, context, key = parse_endpoints(endpoints), tls(), access_key()
    http_addresses = parse_endpoints(http, "--http") if http is not None else []
    progress = Progress("calibrating", of_s=seconds)

    def report(trial: str) -> None:
        progress.detail = trial

    async def main() -> Constants:
        target = await find_target(
            addresses, http_addresses, timeout=timeout, tls=context, access_key=key_now(key)
        )
        warn(
            f"adding load to the cluster led by {target.leader} for about {seconds:g} s: up to {RATE_MAX:,.0f} ops/s, "
            f"{CONNECTIONS} connections and {LOCKS:,} locks named {target.stem}…, all of which the audit log records"
        )
        rounds = max(1, round(seconds / ROUND_S))
        samples = await calibrate(target, seconds=seconds, rounds=rounds, report=report)
        return fit(samples, known, f"the cluster at {target.leader}")

    try:
        return run(main(), progress)
    except Unreadable as error:
        fail(f"cannot calibrate: {error}. Give the HTTP address of every node with --http")
    except (LoadFailed, OSError) as error:
        fail(f"cannot calibrate: {str(error) or 'the cluster did not answer in time'}")
