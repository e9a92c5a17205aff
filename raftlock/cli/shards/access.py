"""The part of `raftlock status` that compares the access files of all nodes and gateways."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from raftlock.cli.connect import access_key
from raftlock.cli.output import counted, printable
from raftlock.cli.shards.survey import Survey
from raftlock.cli.tls import tls
from raftlock.client import NodeStatus, Unavailable, health
from raftlock.client.access_keys import key_now
from raftlock.client.net.connection import fetch_status
from raftlock_wire.messages import ACCESS_HIDDEN


async def add_fingerprints(found: Survey, timeout_s: float) -> None:
    """Ask the nodes that have withheld their fingerprints again, with the access key if there is one.

    The survey sends no key, so that it also shows a node whose outdated file lacks that key.
    """
    hiding = [
        (shard, at, status)
        for shard in found.shards
        for at, status in shard.statuses.items()
        if status.access == ACCESS_HIDDEN
    ]
    if not hiding or (key := key_now(access_key())) is None:
        return
    context = tls()

    async def ask(at: str, status: NodeStatus) -> NodeStatus:
        try:
            told = await fetch_status(at, timeout=timeout_s, tls=context, access_key=key)
        except OSError, TimeoutError, Unavailable:
            return status
        return replace(status, access=told.access, gateways=told.gateways)

    answers = await asyncio.gather(*(ask(at, status) for _, at, status in hiding))
    for (shard, at, _), answer in zip(hiding, answers, strict=True):
        shard.answers[at] = answer


def summary(statuses: Sequence[NodeStatus]) -> tuple[list[str], dict[str, Any]]:
    """Return the lines and the JSON values about access files. Both are empty if no node has one."""
    copies = health.access_copies(statuses)
    fingerprints = {copy.fingerprint for copy in copies}
    if not any(fingerprints):
        return [], {}
    same, lines = None if fingerprints == {ACCESS_HIDDEN} else len(fingerprints) == 1, []
    if same is None:
        lines = ["comparing the access files needs a key with the permission `members`"]
    elif same:
        gateways = sum(copy.is_gateway for copy in copies)
        whose = f"{counted(len(copies) - gateways, 'node')} and {counted(gateways, 'gateway')}"
        lines = [f"access file {printable(copies[0].fingerprint)} is loaded by all: {whose}"]
    return lines, {"access": {"same": same, "loaded": [copy._asdict() for copy in copies]}}
