"""Cron on many hosts: every host starts this each hour, and one of them sends the report.

In each host's crontab:  0 * * * *  python docs/examples/cron.py
"""

from datetime import timedelta

from raftlock.client import Client, NotAcquired

with Client.from_env() as client:
    try:
        with client.lock("cron:report", ttl=30, min_hold=timedelta(minutes=55)):
            print("sending the report")
    except NotAcquired as refusal:
        if not refusal.token:
            raise  # Nobody holds the lock, so the cluster cannot grant it. That is no normal skip.
        print("skipped: another host has this hour's run")
