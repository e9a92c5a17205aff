"""Reading one node's audit log, a page ahead."""

from contextlib import closing

from raftlock.client import AuditQuestion
from raftlock.client.net.node_pages import NodePages
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode

LAST = 4


class Paging(FakeNode):
    """A node whose pages have one record each, of the resource that was asked for."""

    def answer(self, request):
        if request[0] != Op.AUDIT_READ:
            return super().answer(request)
        _, _, index, _, resource, *_ = request
        records = ({"index": index, "resource": resource},)
        return (int(Status.OK), True, LAST, ((index, index),), index + 1, 0, index == LAST, records)


def test_the_next_page_is_asked_for_early_and_used_only_if_wanted():
    asked = [("a", 1), ("a", 2), ("b", 3), ("b", 4), ("b", 4)]
    with closing(Paging()) as node, closing(NodePages(node.endpoint, timeout_s=60)) as pages:
        found = [pages.page(AuditQuestion(resource=name), from_index=at) for name, at in asked]

    assert [page.records for page in found] == [({"index": at, "resource": n},) for n, at in asked]
    assert [(request[4], request[2]) for request in node.seen(Op.AUDIT_READ)] == [
        ("a", 1), ("a", 2), ("a", 3), ("b", 3), ("b", 4), ("b", 4),
    ]  # fmt: skip
