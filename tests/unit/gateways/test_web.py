"""The web page's calculations, and the states of a large table, which a small cluster never shows."""

from types import SimpleNamespace

import pytest

from raftlock.gateways.net.hosts import HostCheck
from raftlock.gateways.web import wording
from raftlock.gateways.web.views import charts, history, search
from raftlock.locks.listing import FROM_THE_START
from raftlock.telemetry.histogram import Histogram
from raftlock_wire.answers import Period, Sample
from raftlock_wire.messages import Op
from tests.unit.gateways.rig import CALLER, OK, Gateway, ScriptedNode, info, now_s, simulated


@pytest.mark.parametrize(
    ("ms", "text"),
    [
        (-3, "0 ms"),
        (0.254, "0.25 ms"),
        (999.7, "1 s"),
        (1_250, "1.2 s"),
        (59_999, "59 s"),
        (120_000, "2 min"),
        (3_725_000, "1 h 2 min"),
        (90_000_000, "1 d 1 h"),
    ],
)
def test_durations(ms, text):
    assert wording.duration(ms) == text


@pytest.mark.parametrize("invisible", [1, 100])
def test_text_with_invisible_characters_is_escaped_too(invisible):
    html = wording.text("<i>" + "\u202e" * invisible)

    assert ("<i>" in html, "\u202e" in html, html.count(r"\u202e")) == (False, False, invisible)


def test_quantiles_cover_only_the_latest_period():
    histogram = Histogram([100, 200])
    histogram.observe(5_000)
    before = [*histogram.counts]
    for value in (50, 150, 150, 150, 150):
        histogram.observe(value)

    assert histogram.since(before).quantile(0.6) == 150
    assert histogram.quantile(0.99) == 200
    assert histogram.since(histogram.counts).quantile(0.5) is None


def test_chart_has_a_gap_where_the_node_stalled():
    """It also joins the present leader's periods to those in which this node led."""
    led = Period(renewals=100, refusals=0, expiries=0, p50_us=1_000, p99_us=2_000)
    sample = Sample(applied_index=1, grants=50, locks=10, waiters=0, sync_p99_us=None, led=led)
    leaders = Period(renewals=50, refusals=0, expiries=0, p50_us=None, p99_us=None)

    rates, latency, held = charts.charts(
        1, [sample, sample, None, None, sample], SimpleNamespace(activity=[leaders])
    )

    assert (held.top, held.lines[0].path) == ("20", "M1000 500h0M727 500h0L636 500")
    assert (rates.lines[1].latest, rates.lines[1].path) == ("5", "M1000 750h0M727 500h0L636 500")
    assert latency.lines[0].latest == wording.NOTHING


def test_wildcard_host_does_not_allow_dns_rebinding_to_force_a_lock():
    config = SimpleNamespace(tls_cert="", access="", own_hosts=[], http_host_patterns=["*"])
    check = HostCheck(config)

    assert check.allows("rebound.example.com", "/web/force-release", has_key=True)
    assert not check.allows_change_from_page("rebound.example.com", has_key=True)
    assert check.allows_change_from_page("127.0.0.1:7421", has_key=False)


@simulated
async def test_a_large_table_is_indexed_only_on_request_and_never_waited_for():
    scripts = {"list": [(*OK, 0, [], FROM_THE_START)], "get": [(*OK, 0, info(session=1, token=0))]}
    node, began_s = ScriptedNode(delay_s=0.03, **scripts), now_s()
    router, status = Gateway(node).router, {"locks": 10_000_000}
    visit = SimpleNamespace(router=router, status=status, caller=CALLER, readable=("",))

    opened, asked = [await search.find(visit, [visit], query) for query in ({}, {"q": "r"})]

    assert (opened.state, asked.state, now_s() - began_s < 0.1) == ("unasked", "indexing", True)
    assert node.fields(Op.LIST) == [(0, "r", "", search.SHOWN, True)]
    assert [info.resource for info, _ in asked.rows] == ["r"]


class LongLog:
    """An audit log of 50,000 entries, of which each read scans at most 700. It allows three reads at a time."""

    LAST = 50_000

    def __init__(self, indexes):
        self.indexes, self.left = indexes, 0

    @property
    def allows(self):
        return self.left > 0

    async def read(self, visit, place, *, resource):
        self.left -= 1
        end = min(place[0] + 700, self.LAST + 1)
        release = {"position": 0, "operation": "release", "status": "OK"}
        rows = [{"index": i, "token": i, **release} for i in self.indexes if place[0] <= i < end]
        return SimpleNamespace(
            rows=rows,
            spans=[(place[0], end - 1)] if end > place[0] else [],
            next_index=end,
            next_position=0,
            complete=end > self.LAST,
        )


@pytest.mark.parametrize("step", [487, 7])
async def test_a_search_goes_backwards_over_refreshes_and_finds_each_record_once(step):
    indexes = range(1, LongLog.LAST + 1, step)
    log = LongLog(indexes)
    visit = SimpleNamespace(status={}, reads_all=False)
    found = history.Search("a", LongLog.LAST - 16)

    while found.is_running:
        log.left = 3
        await found.read_newer(visit, log)
        await found.read_older(visit, log)

    assert [row["index"] for row in found.rows] == list(indexes)[-history.ROWS_MAX :]
    assert (found.is_whole, found.has_gaps) == (len(indexes) < history.ROWS_MAX, False)
