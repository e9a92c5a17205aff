"""The merge of several shards' audit pages."""

from raftlock.gateways.merge.audit import merge
from raftlock_wire.answers import AuditPage


def page(*times, complete):
    rows = [{"index": time, "position": 1, "time": str(time)} for time in times]
    return AuditPage(
        id=1,
        applied_index=9,
        spans=[(1, 8)],
        next_index=9,
        next_position=0,
        complete=complete,
        rows=rows,
    )


def test_audit_records_wait_for_a_shard_that_may_have_older_ones():
    records, parts = merge({0: page(1, 4, 6, complete=True), 1: page(2, 5, complete=False)}, 9)

    assert [(shard, one["index"]) for shard, one in records] == [(0, 1), (1, 2), (0, 4), (1, 5)]
    assert [(p.spans, p.next_index, p.next_position, p.complete) for p in parts.values()] == [
        ([(1, 6)], 6, 1, False),
        ([(1, 8)], 9, 0, False),
    ]
