"""Operations on a grant. Each raises `Refused` or `NotServed` if it fails."""

from msgspec.structs import replace

from raftlock.client.core.handles import margin_us
from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.budget import Priority
from raftlock.gateways.cluster.reads import oldest_holders
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core import errors
from raftlock.gateways.core.acquire import Lease
from raftlock.gateways.core.errors import InvalidRequest, NotServed
from raftlock_wire import answers
from raftlock_wire import requests as r
from raftlock_wire.answers import NotHeld
from raftlock_wire.limits import NUMBER_MAX
from raftlock_wire.status import Status

CHANGES_TRIED_MAX = 8
"""Attempts to change a grant's metadata or TTL, each of which a concurrent change may overtake."""


async def release(
    client: ShardClient, request: r.Release, caller: Caller
) -> answers.Released | NotHeld:
    """Release a lock."""
    answer, _ = await client.call(request, caller, Priority.HOLDER)
    return answer if isinstance(answer, NotHeld) else errors.expect(answer, answers.Released)


async def check(client: ShardClient, request: r.Check, caller: Caller) -> answers.Checked | NotHeld:
    """Check whether a token holds its lock."""
    answer, _ = await client.call(request, caller, Priority.HOLDER)
    return answer if isinstance(answer, NotHeld) else errors.expect(answer, answers.Checked)


async def renew(
    client: ShardClient, grant: r.LeaseRequest, caller: Caller, ttl_ms: int | None = None
) -> Lease:
    """Renew a lease, and lengthen its TTL to `ttl_ms`.

    A shorter TTL is refused: a delayed request would cut a lease that a later one has promised (L8).
    """
    renewal = r.Renew.of(0, [(grant.resource, grant.token)])
    for tried in range(CHANGES_TRIED_MAX):
        answer, sent_us = await client.call(renewal, caller, Priority.HOLDER, continues=tried > 0)
        (lease,) = errors.expect(answer, answers.Renewed).items
        if not isinstance(lease, answers.LeaseState) or lease.status != Status.OK:
            raise errors.renewal_refusal_of(lease)
        if ttl_ms is None or ttl_ms == lease.ttl_ms:
            return lease_of(grant.resource, grant.token, sent_us, lease.ttl_ms)
        if not lease.ttl_ms:
            raise InvalidRequest("ttl: the lock lasts as long as its session; omit ttl", "ttl")
        if ttl_ms < lease.ttl_ms:
            why = f"ttl: the TTL is {lease.ttl_ms / 1_000} s and cannot be shortened; send at least that, or omit ttl"
            raise InvalidRequest(why, "ttl")
        # The rev ties the change to the TTL that was compared, however late it arrives.
        change = r.ChangeTtl(0, grant.resource, grant.token, ttl_ms, lease.rev)
        answer, sent_us = await client.call(change, caller, Priority.HOLDER, continues=True)
        if answer.status == Status.OK:
            return lease_of(grant.resource, grant.token, sent_us, ttl_ms)
        # Otherwise the next renewal says what has become of the lease.
        if answer.status not in (Status.HELD, Status.NOT_HELD, Status.ENDING):
            raise errors.refusal_of(answer)
    raise NotServed(unknown=True, why="other requests keep changing the lease; try again")


def lease_of(resource: str, token: int, sent_us: int, ttl_ms: int) -> Lease:
    """Return a lease that counts from when the attempt that renewed it was sent."""
    ttl_us = ttl_ms * 1_000
    deadline_us = sent_us + ttl_us - margin_us(ttl_us) if ttl_us else None
    return Lease(resource, token, deadline_us, ttl_ms)


async def change_metadata(client: ShardClient, request: r.ChangeMetadata, caller: Caller) -> int:
    """Replace a grant's metadata, and return the change's serial. A request's serial of 0 means the next one."""
    serial = request.serial or 1
    for tried in range(CHANGES_TRIED_MAX):
        change = replace(request, serial=serial)
        answer, _ = await client.call(change, caller, Priority.HOLDER, continues=tried > 0)
        if isinstance(answer, NotHeld):
            raise errors.not_held(answer)
        if answer.status == Status.ENDING:
            # Only the refusal of a renewal says who forced it.
            await renew(client, request, caller)
        current = errors.expect(answer, answers.MetadataSerial).serial
        if answer.status == Status.OK:
            return current
        if request.serial or current == NUMBER_MAX:
            break
        serial = current + 1
    raise errors.StaleSerial(current)


async def run_step[A: answers.Answer](
    client: ShardClient, request: r.BeginRun | r.FinishRun, caller: Caller, kind: type[A]
) -> A:
    """Begin or finish the run of a job."""
    answer, _ = await client.call(request, caller, Priority.HOLDER)
    if isinstance(answer, NotHeld):
        raise errors.not_held(answer)
    return errors.expect(answer, kind)


async def force_release(
    client: ShardClient, request: r.ForceRelease, caller: Caller
) -> tuple[int, bool]:
    """End a grant without its holder's consent. Return its token, and whether that held the lock.

    A request's token of 0 means the only holder. The result is then 0 too if there is none.
    """
    if is_unnamed := not request.token:
        # Name the token, so that a retry cannot end the next holder's grant as well.
        first_two = r.Describe(0, request.resource, "", 2, stale=False)
        holders, _ = await oldest_holders(client, first_two, caller, Priority.HOLDER)
        if not holders:
            return 0, False
        if len(holders) > 1:
            why = f"{request.resource!r} has several holders; give the token of one"
            raise errors.SeveralHolders(why)
        request = replace(request, token=holders[0].token)
    answer, _ = await client.call(request, caller, Priority.HOLDER, continues=is_unnamed)
    if not isinstance(answer, NotHeld):
        errors.expect(answer, answers.Forced)
    return request.token, answer.status == Status.OK
