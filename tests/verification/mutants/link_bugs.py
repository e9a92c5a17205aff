"""Planted bugs in a node's handling of gateways' links."""

from tests.verification.mutants.planting import Edit, Mutant

_LINKS = "unit/replica/clients/test_links.py::"
_CONNECTION = "raftlock.replica.clients.connection:ClientConnection"

BUGS = (
    Mutant(
        name="a link's senders have the gateway's rights",
        breaks="any caller of a gateway acquires locks that the access file denies it",
        edits=(Edit(f"{_CONNECTION}.rights_of", "sender is self.sender", "self.is_link"),),
        directed=f"{_LINKS}test_rules_and_quotas_apply_to_each_sender",
    ),
    Mutant(
        name="a link's commands are logged as the gateway's",
        breaks="all callers' locks have one principal, and the audit does not show who asked (R8)",
        edits=(
            Edit("raftlock.replica.leader.batcher:Batcher.add", "(*sender,", "(*origin.sender,"),
        ),
        directed=f"{_LINKS}test_one_frame_is_logged_and_granted_under_each_sender",
    ),
    Mutant(
        name="an unconfirmed shard accepts a link's keep-alives",
        breaks="a session of a replaced shard outlasts its successor's wait (S4)",
        edits=(Edit("raftlock.replica.shards:refusal_by_placement", "on_link and", "False and"),),
        directed=f"{_LINKS}test_unconfirmed_shard_refuses_keep_alives_on_a_link",
    ),
)
