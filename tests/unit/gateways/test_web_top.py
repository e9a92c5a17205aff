"""The page's view of who has the most locks."""

from types import SimpleNamespace

from raftlock.gateways.web.views import top
from raftlock_wire.status import Status
from tests.unit.gateways.rig import CALLER, OK, Gateway, ScriptedNode, simulated


@simulated
async def test_shards_that_are_down_or_too_old_are_named_beside_the_others_figures():
    ranking = [[["svc", 2_000, 0, 8, 0, []]], True, [False] * 3, 0]
    router = Gateway(
        ScriptedNode(top=[(*OK, 0, []), (*OK, 0, [ranking] * 3)]),
        ScriptedNode(top=[(int(Status.BAD_REQUEST), False, "code", "66 is not a known request")]),
        ScriptedNode(),
    ).router
    visits = [
        SimpleNamespace(
            router=router, client=client, caller=CALLER, cluster=is_up, why_cut_off="down"
        )
        for client, is_up in zip(router.clients, (True, True, None), strict=True)
    ]

    report = (await top.rank(visits, {"by": "owner"}))["top"]

    assert report.missing == {1: "a node has not been upgraded yet", 2: "down"}
    assert [(row.name, str(row.figures["locks"])) for row in report.tables["owner"]] == [
        ("svc", "2,000")
    ]
