"""The time line of a lock, from a made-up audit log: nothing crowds out earlier holds, and pages miss nothing."""

import asyncio
from types import SimpleNamespace

import pytest

from raftlock.audit.query.rows import iso
from raftlock.gateways.web.views import lock
from raftlock.gateways.web.views.history import Histories
from raftlock_wire.answers import ClaimInfo, DescriptionWithKeys
from raftlock_wire.messages import GrantState

START_US = 1_800_000_000_000_000
ROWS_PER_ENTRY = 7


class Log:
    """Stands in for both the audit budget and the node."""

    allows = True

    def __init__(self):
        self.lock, self.rows, self.present = asyncio.Lock(), [], []

    def add(self, operation, status="OK", **columns):
        index, position = divmod(len(self.rows), ROWS_PER_ENTRY)
        place = {"index": index + 1, "position": position, "time": iso(START_US + len(self.rows))}
        self.rows.append({**place, "operation": operation, "status": status, **columns})

    def hold(self, token, *, release=True):
        self.add("acquire", token=token, owner=f"h{token}")
        if release:
            self.add("release", token=token)
        else:
            self._describe(GrantState.HELD, token, 1)

    def wait(self, session, *, times_out=False):
        waiter = {"owner": f"w{session}", "session": session, "slot": 0, "n": 1}
        self.add("acquire", "QUEUED", **waiter)
        if times_out:
            self.add("timeout", reason="its wait was over", **waiter)
        else:
            self._describe(GrantState.WAITING, 0, session)

    def _describe(self, state, token, session):
        self.present.append(
            ClaimInfo(
                resource="r", state=state, token=token, rev=1, owner="now", session=session, slot=0,
                n=1, ttl_ms=1, since_wall_us=START_US, principal="", address="", metadata=None, waiters=0,
            )
        )  # fmt: skip

    async def ask(self, request, *_):
        queue = [info for info in self.present if not info.token]
        locks = (queue if request.cursor else self.present)[: request.limit]
        return DescriptionWithKeys(
            id=0, age_ms=0, holders=len(self.present) - len(queue), weight=1, limit=1,
            waiters=len(queue), locks=locks, cursor="", forcings=(),
        )  # fmt: skip

    async def read(self, _visit, place, *, resource):
        first = (place[0] - 1) * ROWS_PER_ENTRY + place[1]
        rows = self.rows[first : first + 400]
        index, position = divmod(first + len(rows), ROWS_PER_ENTRY)
        return SimpleNamespace(
            rows=rows,
            spans=[(place[0], index)],
            next_index=index + 1,
            next_position=position,
            complete=len(rows) < 400,
        )

    async def pages(self):
        """Return the spans of each page."""
        status = {"cluster_id": "c", "audit_index": self.rows[-1]["index"]}
        visit = SimpleNamespace(
            status=status, cluster=True, client=self, caller=None, has_audit=True, reads_all=False,
            now_us=START_US + 10**6,
        )  # fmt: skip
        histories, pages, cursor = Histories(self), [], ""
        while cursor or not pages:
            shown = await lock.describe(visit, {"lock": "r", "history": cursor}, histories)
            pages.append(shown.timeline.spans)
            cursor = shown.next_cursors.get("history")
        return pages


NOISE = {
    "renewals": lambda log, _: log.add("renew", token=3),
    "new metadata": lambda log, k: log.add("change_metadata", token=3, metadata={"done": str(k)}),
    "stale renewals": lambda log, k: log.add("renew", "NOT_HELD", token=100 + k),
    "retries": lambda log, _: log.add("acquire", token=3, repeated=True),
    "polls": lambda log, _: log.add("acquire", "HELD", held_by_token=3),
    "waiters": lambda log, k: log.wait(10 + k),
}


@pytest.mark.parametrize("count", [35, 1_500])
@pytest.mark.parametrize("noise", NOISE)
async def test_the_first_page_has_the_earlier_holds_whatever_followed(noise, count):
    log = Log()
    log.hold(1)
    log.hold(2)
    log.hold(3, release=False)
    for k in range(count):
        NOISE[noise](log, k)

    (spans,) = await log.pages()

    holds = [(span.token, span.end) for span in spans if span.token]
    assert holds == [(3, "Holding"), (2, "Released"), (1, "Released")]
    assert sum(span.refused for span in spans) == (count if noise == "polls" else 0)


async def test_pages_show_every_hold_and_wait_once_with_its_end():
    log = Log()
    for token in range(1, 301):
        log.add("acquire", token=token, owner=f"h{token}")
        log.wait(token, times_out=True)
        log.add("release", token=token)
    log.hold(301, release=False)

    pages = await log.pages()

    shown = [(span.owner, span.end) for page in pages for span in page if span.since_us]
    expected = [(f"h{k}", "Released") for k in range(1, 301)] + [("h301", "Holding")]
    expected += [(f"w{k}", "Timed out") for k in range(1, 301)]
    assert sorted(shown) == sorted(expected)
    assert list(map(len, pages)) == [31] + [30] * 19


async def test_a_periodic_job_that_failed_or_was_skipped_says_so():
    log = Log()
    for token, exit_code in enumerate((3, 0, None), 1):
        log.add("acquire", token=token, owner="cron")
        log.add("begin_run", token=token, period=iso(START_US), skipped=exit_code is None)
        if exit_code is not None:
            log.add("finish_run", token=token, exit_code=exit_code)
        log.add("release", token=token)

    (spans,) = await log.pages()

    assert [span.end for span in spans] == ["Job skipped", "Released", "Job failed with 3"]
