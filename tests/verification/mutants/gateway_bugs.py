"""Planted bugs in the gateway's logic."""

from tests.verification.mutants.planting import Edit, Mutant

_WITHDRAW = "raftlock.gateways.etcd.services.contenders:Contenders._withdraw"
_KEYED = "raftlock.gateways.core.keyed:KeyedAcquire._answered"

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
)  # fmt: skip
