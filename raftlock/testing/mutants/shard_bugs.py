"""Planted bugs in the rules of shards (S2, S3)."""

from raftlock.testing.mutants.planting import Edit, Mutant

_REFUSALS = "unit/replica/test_shard_refusals.py::"
_RULE = "unit/server/shards/test_set_rule.py::"

BUGS = (
    Mutant(
        name="a shard grants foreign names",
        breaks="a client that does not route gets a lock that its own shard grants too",
        edits=(Edit("raftlock.replica.shards:_misplaced", "if number == placement.shard:", "if True:"),),
        directed=f"{_REFUSALS}test_every_request_for_a_foreign_name_is_refused",
    ),
    Mutant(
        name="a shard serves before it has joined",
        breaks="a shard that lost its data grants locks that are still held",
        edits=(Edit("raftlock.replica.shards:refusals_by_placement", "placement.serves", "True"),),
        directed=f"{_REFUSALS}test_no_name_is_served_before_the_shard_has_joined",
    ),
    Mutant(
        name="an empty shard makes a second set",
        breaks="shard 0 loses its data, and grants its names again without a wait",
        edits=(Edit("raftlock.server.shards.rule:decide", "    if in_sets:", "    if False:"),),
        directed=f"{_RULE}test_a_cluster_that_lost_its_data_does_not_rejoin_by_itself",
    ),
    Mutant(
        name="a replacement does not wait",
        breaks="the holders of a lost shard overlap with those of its replacement",
        edits=(Edit("raftlock.locks.commands.shards:_succeed", "TTL_MS_MAX if", "0 if"),),
        directed=f"{_RULE}test_a_replacement_waits_from_the_time_that_it_joins",
    ),
    Mutant(
        name="a delayed record undoes a newer one",
        breaks="a shard forgets that another was replaced",
        edits=(Edit("raftlock.locks.placement:Placement.learn", "max(pair, key=_age)", "pair[1]"),),
        directed=f"{_RULE}test_shards_agree_after_moves_and_replacements_whatever_is_delayed",
    ),
)  # fmt: skip
