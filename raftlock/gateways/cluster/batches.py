"""Renews or releases many grants of one caller, on all their shards at once.

Each grant has the outcome that it would have had alone, which is returned and never raised. One that
is named twice is sent once.
"""

import asyncio
from collections.abc import Callable, Sequence

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.grants import lease_of
from raftlock.gateways.cluster.router import together
from raftlock.gateways.cluster.shard import ANSWER_TIMEOUT_S, ShardClient
from raftlock.gateways.core import errors
from raftlock.gateways.core.acquire import Lease, Outcome
from raftlock.gateways.core.errors import UNCONFIRMED, NotServed, Refused
from raftlock_wire.answers import Answer, LeaseAnswer, LeaseState, NotHeld, Released, Renewed
from raftlock_wire.requests import Release, Renew
from raftlock_wire.status import Status

PATIENCE_SHARE = 3
"""A renewed lease waits for the others for at most this fraction of its TTL: one third."""
PATIENCE_S_MIN = 0.5
"""Otherwise one very short lease would cut off shards that are well."""

type Grant = tuple[str, int]
"""A name and a token."""
type ClientOf = Callable[[str], ShardClient]
type Ending = Released | NotHeld | Refused | NotServed


def _by_shard(client_of: ClientOf, grants: Sequence[Grant]) -> dict[ShardClient, list[Grant]]:
    found: dict[ShardClient, list[Grant]] = {}
    for grant in dict.fromkeys(grants):
        found.setdefault(client_of(grant[0]), []).append(grant)
    return found


async def release(client_of: ClientOf, grants: Sequence[Grant], caller: Caller) -> list[Ending]:
    """Release locks."""
    outcomes: dict[Grant, Ending] = {}

    async def on_shard(client: ShardClient, own: list[Grant]) -> None:
        replies = await client.call_all([Release(0, *grant) for grant in own], caller)
        for grant, (reply, _) in zip(own, replies, strict=True):
            if isinstance(reply, (Released, NotHeld, NotServed)):
                outcomes[grant] = reply
            else:
                outcomes[grant] = errors.refusal_of(reply)

    await together([on_shard(*shard) for shard in _by_shard(client_of, grants).items()])
    return [outcomes[grant] for grant in grants]


async def renew(client_of: ClientOf, grants: Sequence[Grant], caller: Caller) -> list[Outcome]:
    """Renew leases. Shards that are too slow for those already renewed get an unknown outcome."""
    shards = _by_shard(client_of, grants)
    try:
        async with asyncio.timeout(None) as patience:
            batch = _Renewals(caller, patience)
            await together([batch.on_shard(*shard) for shard in shards.items()])
    except TimeoutError:
        for client, own in shards.items():
            if unanswered := [grant for grant in own if grant not in batch.outcomes]:
                batch.outcomes |= dict.fromkeys(unanswered, _unknown(client))
    return [batch.outcomes[grant] for grant in grants]


class _Renewals:
    """The outcomes of a batch so far."""

    def __init__(self, caller: Caller, patience: asyncio.Timeout) -> None:
        self._caller = caller
        self._patience = patience
        self.outcomes: dict[Grant, Outcome] = {}

    async def on_shard(self, client: ShardClient, grants: list[Grant]) -> None:
        """Send one RENEW, and then one for each lease that it has not renewed.

        A node applies its access rules to a whole request: one name may have all refused, or hide
        who holds the others or has forced them out.
        """
        until_s, caller = client.clock() + ANSWER_TIMEOUT_S, self._caller
        [(reply, sent_us)] = await client.call_all([Renew.of(0, grants)], caller, len(grants))
        again = self._record(client, grants, reply, sent_us)
        if again and len(grants) > 1:
            alone = [Renew.of(0, [grant]) for grant in again]
            replies = await client.call_all(alone, caller, until_s=until_s)
            for grant, (reply, sent_us) in zip(again, replies, strict=True):
                # What the first attempt has found out, or may have done, stands unless this one is decided.
                if isinstance(reply, Renewed) or grant not in self.outcomes:
                    self._record(client, [grant], reply, sent_us)

    def _record(
        self, client: ShardClient, grants: list[Grant], reply: Answer | NotServed, sent_us: int
    ) -> list[Grant]:
        """Record the outcomes of one RENEW. Return the grants that may fare otherwise alone."""
        outcomes = self.outcomes
        if isinstance(reply, NotServed):
            outcomes |= dict.fromkeys(grants, reply)
            return []
        if not isinstance(reply, Renewed):
            if len(grants) == 1:
                outcomes[grants[0]] = errors.refusal_of(reply)
            return grants
        again = []
        for grant, item in zip(grants, reply.items, strict=True):
            if isinstance(item, LeaseState) and item.status == Status.OK:
                outcomes[grant] = lease = lease_of(*grant, sent_us, item.ttl_ms)
                if 0 < item.ttl_ms < 1_000 * PATIENCE_SHARE * ANSWER_TIMEOUT_S:
                    self._hurry(lease)
            else:
                is_undecided = type(item) is LeaseAnswer
                outcomes[grant] = (
                    _unknown(client) if is_undecided else errors.renewal_refusal_of(item)
                )
                again.append(grant)
        return again

    def _hurry(self, lease: Lease) -> None:
        """Stop waiting while the caller can still use this lease, and renew it again."""
        wait_s = max(PATIENCE_S_MIN, lease.ttl_ms / 1_000 / PATIENCE_SHARE)
        end_s, planned_s = asyncio.get_running_loop().time() + wait_s, self._patience.when()
        if planned_s is None or end_s < planned_s:
            self._patience.reschedule(end_s)


def _unknown(client: ShardClient) -> NotServed:
    return client.explain(NotServed(unknown=True, why=UNCONFIRMED))
