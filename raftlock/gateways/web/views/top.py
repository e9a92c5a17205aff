"""The principals, owners and prefixes that have the most locks, in all shards."""

from collections.abc import Mapping, Sequence

from raftlock.client import top
from raftlock.gateways.core.errors import NotServed
from raftlock.gateways.http.parsing.fields import check_text, show, text_up_to
from raftlock.gateways.http.problems import bad_field
from raftlock.gateways.web.visit import CONFIRM_S, Visit
from raftlock_wire.limits import RESOURCE_SIZE_MAX
from raftlock_wire.requests import Top
from raftlock_wire.top import Rankings

PATIENCE_S = 2.0
"""The page would soon say that it is out of date. The node counts on, for the next refresh."""


async def rank(visits: Sequence[Visit], query: Mapping[str, str]) -> dict[str, object]:
    """Return the template's values. There is one of the `visits` for each shard."""
    by, prefix = query.get("by") or None, query.get("prefix", "")
    if by is not None and by not in top.BY:
        raise bad_field("by", f"{show(by)} is not allowed", ", ".join(top.BY))
    check_text(prefix, "prefix", RESOURCE_SIZE_MAX, text_up_to(RESOURCE_SIZE_MAX), low=0)
    request = Top(0, (prefix,) if prefix else ())

    async def ask(shard: int) -> Rankings | str:
        visit = visits[shard]
        if visit.cluster is None:
            return visit.why_cut_off
        try:
            return await visit.client.ask(request, visit.caller, Rankings, within_s=CONFIRM_S)
        except NotServed as error:
            return error.why.removeprefix(visit.router.label(shard))

    shards = visits[0].router.covering(prefix)
    report = await top.collect(shards, ask, by, PATIENCE_S)
    return {
        "top": report,
        "by": by,
        "prefix": prefix,
        "has_result": len(report.missing) < len(shards),
    }
