"""Cron on many hosts: every host starts this each hour, and one of them sends the report.

In each host's crontab:  0 * * * *  python docs/examples/cron.py
"""

from datetime import timedelta

from raftlock.client import Client, SyncLock


def send_report(lock: SyncLock) -> None:
    """Do the job. If it raises, another host tries."""
    print("sending the report with token", lock.token)


with Client.from_env() as client:
    if not client.once_per("cron:report", timedelta(hours=1), send_report):
        print("skipped: this hour's report was sent")
