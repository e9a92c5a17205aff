"""Candidates that campaign and proclaim, and observers that follow and read the leader.

A leader's value is its owner and a serial number, so (token, serial) orders all values of a run.
"""

import asyncio
import bisect
import contextlib
import itertools
import time
from collections.abc import Iterator
from typing import Any

from chaos.beliefs import beliefs, grants, no_two_believe
from chaos.calls import CountingClient
from chaos.workloads.base import MIXED, Findings, Records, Tried, Workload
from chaos.workloads.streams import read_streams
from raftlock.client import Claim, Leader, RaftlockError

NAME = f"{MIXED}election"
WAIT_S = 2.0
PROCLAIMS_MAX = 3
OBSERVE_S = (0.5, 2.0, 10.0)
READS = 3
TERMS_MIN = 3
PROCLAIMS_MIN = 3
SIGHTINGS_MIN = 5
READS_MIN = 1


class Candidate(Workload):
    """Campaigns, changes its value a few times, and resigns."""

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        owner, ttl = self.label, self.any_ttl()
        campaign = client.election(NAME).campaign(f"{owner}/0", owner=owner, ttl=ttl, wait=WAIT_S)
        block = self.calls.block(client, campaign, Claim(NAME), owner=owner, ttl=ttl, wait=WAIT_S)
        self.note("proclaiming", value=f"{owner}/0")
        with contextlib.suppress(RaftlockError):
            async with block as term:
                self.note("elected", token=term.token, value=f"{owner}/0")
                for serial in range(1, self.rng.randint(0, PROCLAIMS_MAX) + 1):
                    await self.work()
                    self.note("proclaiming", value=f"{owner}/{serial}")
                    await term.proclaim(f"{owner}/{serial}")
                    self.note(
                        "proclaimed", resource=NAME, token=term.token, value=f"{owner}/{serial}"
                    )
                await self.work()


class Observer(Workload):
    """Reads the leader a few times, and then observes the election for a while."""

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        election = client.election(NAME)
        with contextlib.suppress(RaftlockError, TimeoutError):
            for _ in range(READS):
                call_ns = time.monotonic_ns()
                self.note("leader", call_ns=call_ns, **_fields(await election.leader()))
                await self.work()
            seconds = min(self.left_s, self.rng.choice(OBSERVE_S))
            async with asyncio.timeout(seconds), contextlib.aclosing(election.observe()) as leaders:
                async for leader in leaders:
                    self.note("observed", observer=self.label, **_fields(leader))


def _fields(leader: Leader | None) -> dict[str, Any]:
    if leader is None:
        return {"token": 0}
    return {"token": leader.token, "owner": leader.owner, "value": leader.value}


def _rank(note: dict[str, Any]) -> tuple[int, int]:
    serial = note["value"].rpartition("/")[2]
    return note["token"], int(serial) if serial.isdigit() else -1


def _words(note: dict[str, Any]) -> str:
    return f"{note['process']} saw {note['value']!r} under token {note['token']}"


def _invented(records: Records, sightings: list[dict[str, Any]]) -> Iterator[str]:
    """Yield each leader that no candidate had stood for, or that was only an offer."""
    sent_ns = {note["value"]: note["time_ns"] for note in records.noted("proclaiming")}
    owners = {op.token: op.asked["owner"] for op in grants(records.on([NAME]))}
    streams = read_streams(records.folder)
    ends = (s for stream in streams for s in stream.seen if s.kind == "ended")
    offers = {s.token for s in ends if s.offer and s.resource == NAME}
    for note in sightings:
        owner = owners.get(note["token"], note["owner"])
        if sent_ns.get(note["value"], note["time_ns"]) >= note["time_ns"]:
            yield f"{_words(note)}, which nobody had proclaimed"
        elif not owner == note["owner"] == note["value"].rpartition("/")[0]:
            yield f"{_words(note)} and owner {note['owner']}, but the term is of {owner}"
        elif note["token"] in offers:
            yield f"{_words(note)}, an offer that was never taken up"


def _out_of_order(observed: list[dict[str, Any]]) -> Iterator[str]:
    """Yield each leader or value that an observer saw twice, or after a later one."""
    latest: dict[str, dict[str, Any]] = {}
    for note in observed:
        before = latest.get(note["observer"])
        if before is not None and _rank(note) <= _rank(before):
            yield f"{_words(note)} after {before['value']!r} under token {before['token']}"
        latest[note["observer"]] = note


def _stale_reads(records: Records, reads: list[dict[str, Any]]) -> Iterator[str]:
    """Yield each read of the leader that missed what a candidate had been told before."""
    told = [*records.noted("elected"), *records.noted("proclaimed")]
    told.sort(key=lambda note: note["time_ns"])
    latest = list(itertools.accumulate(map(_rank, told), max))
    until_ns = {belief.acquire.token: belief.until_ns for belief in beliefs(records.on([NAME]))}
    for read in reads:
        count = bisect.bisect_left(told, read["call_ns"], key=lambda note: note["time_ns"])
        token, serial = latest[count - 1] if count else (0, 0)
        if read["token"] and _rank(read) < (token, serial):
            yield f"{_words(read)} after value {serial} of term {token} was acknowledged"
        elif not read["token"] and until_ns.get(token, 0) > read["time_ns"]:
            yield f"{read['process']} read no leader during term {token}"


def judge(records: Records) -> Findings:
    """Check that terms did not overlap, and that observers saw only real leaders, in order."""
    reads = records.noted("leader")
    observed = [note for note in records.noted("observed") if note["token"]]
    sightings = [*observed, *(read for read in reads if read["token"])]
    return Findings(
        [
            *no_two_believe(records.on([NAME])),
            *_invented(records, sightings),
            *_out_of_order(observed),
            *_stale_reads(records, reads),
        ],
        [
            Tried("terms", len(records.noted("elected")), TERMS_MIN),
            Tried("values proclaimed", len(records.noted("proclaimed")), PROCLAIMS_MIN),
            Tried("leaders observed", len(observed), SIGHTINGS_MIN),
            Tried("reads of the leader", len(reads), READS_MIN),
        ],
    )
