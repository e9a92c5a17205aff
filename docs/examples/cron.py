"""Cron on many hosts: every host starts the job, and at most one of them runs it.

In each host's crontab:

    */10 * * * *  python docs/examples/cron.py nightly-report 10m -- ./report.sh
"""

import os
import re
import shutil
import subprocess
import sys
import time

from raftlock.client import Client, SyncLock

ENDPOINTS = os.environ.get("RAFTLOCK_ENDPOINTS", "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403")


def take_turn(client: Client, job: str, period: float, now: float) -> SyncLock | None:
    """Return a lock if this host should run the job in the period that contains `now`.

    Each period has its own lock, which is left to expire. A host whose clock is slow, by less than
    a period and less than a day, therefore finds it held even after the job has finished.
    """
    slot = int(now // period)
    ttl = min(2 * period, 86_400)  # The maximum TTL is one day.
    return client.acquire(f"cron:{job}:{slot}", ttl=ttl, renew=False)


def main(arguments: list[str]) -> int:
    """Run the command if it is this host's turn."""
    job, minutes, dashes, *command = arguments if len(arguments) > 3 else ["", "", ""]
    if dashes != "--" or not re.fullmatch(r"[1-9]\d*m", minutes):
        print("usage: cron.py JOB MINUTESm -- COMMAND...", file=sys.stderr)
        return 2
    if shutil.which(command[0]) is None:
        # Check before acquiring, so that a host that has the command can run it.
        print(f"cron.py: {command[0]}: command not found", file=sys.stderr)
        return 127
    with Client(ENDPOINTS) as client:
        lock = take_turn(client, job, 60 * int(minutes[:-1]), time.time())
        if lock is None:
            print(f"{job}: skipped, another host has this run")
            return 0
        try:
            # At most once: if this host crashes from here on, this period's run is lost.
            running = subprocess.Popen(command)
        except OSError as error:
            lock.release()  # Nothing ran, so let another host try.
            print(f"cron.py: {command[0]}: {error.strerror}", file=sys.stderr)
            return 126
    return running.wait()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
