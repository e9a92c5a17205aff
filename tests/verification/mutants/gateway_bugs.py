"""Planted bugs in the gateway's logic."""

from tests.verification.mutants.planting import Edit, Mutant

_WITHDRAW = "raftlock.gateways.etcd.services.contenders:Contenders._withdraw"
_KEYED = "raftlock.gateways.core.keyed:KeyedAcquire._answered"
_COMMIT = "raftlock.gateways.redis.executor:Executor._commit"
_SEND = "    answer, _ = await client.call(effect,"
_IF_EXTENDED = """\
    if isinstance(effect, ChangeTtl):
        from raftlock.gateways.cluster import grants
        from raftlock_wire.requests import ChangeMetadata
        from base64 import b64encode
"""
_READ = "        lock = (await client.ask(Get(0, effect.resource, False), self.caller, LockFound)).lock\n"
_RENEW = """\
        if lock and lock.ttl_ms == effect.ttl_ms:
            await grants.renew(client, effect, self.caller)
            return None
"""
_LATEST_REV = "        effect.rev = lock.rev if lock else effect.rev\n"
_CHANGE_VALUE = """\
        if (value := view.written[effect.resource].value) != view.used[effect.resource].value:
            change = ChangeMetadata(0, effect.resource, effect.token, 0, {"redis": b64encode(value).decode()})
            await grants.change_metadata(client, change, self.caller)
            return None
"""

BUGS = (
    Mutant(
        name="a cancelled Lock deletes a key that it did not create",
        breaks="another call with the same lease holds the lock without a key, beside the next contender",
        edits=(
            Edit(_WITHDRAW, " and succeeded(answer):", ":"),
            Edit(_WITHDRAW, "answer.revision),),", "answer.revision),) if succeeded(answer) else (),"),
        ),
    ),
    Mutant(
        name="a repeated keyed grant reported without a renewal",
        breaks="the caller counts an old lease from its retry, and relies on it beyond its end (R10)",
        edits=(Edit(_KEYED, "and answer.repeated:", "and False:"),),
    ),
    Mutant(
        name="a keyed acquire's lease counted from its answer",
        breaks="after a slow answer, the caller relies on a lease beyond its end (guarantee 10)",
        edits=(Edit(_KEYED, "is_over = super()", "call.first_us = self._link.now_us; is_over = super()"),),
    ),
    Mutant(
        name="an abandoned acquire that is not cancelled",
        breaks="a caller that has hung up is granted a lock, which blocks others for its TTL (R3)",
        edits=(Edit("raftlock.gateways.core.acquire:CallerAcquire.give_up", "super().give_up(now_us)", "super()"),),
    ),
    Mutant(
        name="a Redis lock extended by RENEW",
        breaks="the rev stays, so an extension computed from an older PTTL shortens an acknowledged lease",
        edits=(Edit(_COMMIT, _SEND, _IF_EXTENDED + _READ + _RENEW + _SEND),),
    ),
    Mutant(
        name="a Redis lock extended without the rev that was read",
        breaks="an extension computed from an older PTTL shortens an acknowledged lease",
        edits=(Edit(_COMMIT, _SEND, _IF_EXTENDED + _READ + _LATEST_REV + _SEND),),
    ),
    Mutant(
        name="a held Redis lock's value changed",
        breaks="the token stays, so the previous owner's checked release ends the new owner's lock",
        edits=(
            Edit("raftlock.gateways.redis.view:View.effect", "after.value != before.value", "False"),
            Edit(_COMMIT, _SEND, _IF_EXTENDED + _CHANGE_VALUE + _SEND),
        ),
    ),
)  # fmt: skip
