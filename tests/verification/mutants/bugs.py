"""All planted bugs, by name."""

from tests.verification.mutants import (
    answer_bugs,
    claim_bugs,
    client_bugs,
    derived_bugs,
    disk_bugs,
    gateway_bugs,
    key_bugs,
    keyed_bugs,
    lease_bugs,
    link_bugs,
    member_bugs,
    raft_bugs,
    run_bugs,
    shard_bugs,
    table_bugs,
    version_bugs,
)
from tests.verification.mutants.planting import Mutant

BUGS: dict[str, Mutant] = {
    mutant.name: mutant
    for module in (
        lease_bugs,
        table_bugs,
        client_bugs,
        raft_bugs,
        member_bugs,
        disk_bugs,
        version_bugs,
        answer_bugs,
        claim_bugs,
        key_bugs,
        keyed_bugs,
        run_bugs,
        shard_bugs,
        derived_bugs,
        link_bugs,
        gateway_bugs,
    )
    for mutant in module.BUGS
}


def share(count: int, part: int) -> list[str]:
    """Return at most `count` evenly spaced names. Consecutive values of `part` cover all bugs."""
    parts = -(-len(BUGS) // count)
    return list(BUGS)[part % parts :: parts]
