"""Planted bugs in the rules of shards (S2 to S4)."""

from tests.verification.mutants.planting import Edit, Mutant

_REFUSALS = "unit/replica/test_shard_refusals.py::"
_RULE = "unit/server/shards/test_set_rule.py::"
_STALE = "unit/server/shards/test_confirming.py::test_replaced_cluster_is_never_confirmed_under_any_schedule"
_MIXES = f"{_RULE}test_every_mix_of_recovered_and_empty_clusters_waits_for_its_predecessors"
_UNCONFIRMED = (
    f"{_REFUSALS}test_an_unconfirmed_shard_grants_and_prolongs_nothing_until_it_is_confirmed"
)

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
        edits=(Edit("raftlock.replica.shards:refusal_by_placement", "placement.serves", "True"),),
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
        edits=(Edit("raftlock.locks.commands.shards:_fence_predecessor", "TTL_MS_MAX if", "0 if"),),
        directed=f"{_RULE}test_a_replacement_waits_from_the_time_that_it_joins",
    ),
    Mutant(
        name="a delayed record undoes a newer one",
        breaks="a shard forgets that another was replaced",
        edits=(Edit("raftlock.locks.placement:Placement.learn", "max(pair, key=_age)", "pair[1]"),),
        directed=f"{_RULE}test_shards_agree_after_moves_and_replacements_whatever_is_delayed",
    ),
    Mutant(
        name="a new set asks only whether shard 0 was recovered",
        breaks="an empty shard 0 beside recovered shards grants without a wait",
        edits=(Edit("raftlock.server.shards.rule:_new_set", "any(recovered)", "recovered[0]"),),
        directed=_MIXES,
    ),
    Mutant(
        name="a recovery without a wait counts as none",
        breaks="an empty shard beside it grants without a wait",
        edits=(Edit("raftlock.server.shards.rule:_new_set", "report.placement.wait_ms is not None", "bool(report.placement.wait_ms)"),),
        directed=_MIXES,
    ),
    Mutant(
        name="any shard confirms another",
        breaks="two replaced shards confirm each other",
        edits=(Edit("raftlock.server.shards.rule:_confirmation", "elif report.is_confirmed:", "else:"),),
        directed=_STALE,
    ),
    Mutant(
        name="a majority of shards confirms",
        breaks="two replaced shards of three confirm each other",
        edits=(Edit("raftlock.server.shards.rule:_confirmation", "if not missing:", "if 2 * len(missing) < own.count:"),),
        directed=_STALE,
    ),
    Mutant(
        name="a replaced cluster's word counts",
        breaks="an old cluster that has not heard of its end confirms another",
        edits=(Edit("raftlock.server.shards.rule:_confirmation", "not _agrees(own, number, report)", "False"),),
        directed=_STALE,
    ),
    Mutant(
        name="an unconfirmed shard renews",
        breaks="a lease of a replaced shard outlasts its successor's wait",
        edits=(Edit("raftlock.replica.shards:refusal_by_placement", "serves and resumes", "False"),),
        directed=_UNCONFIRMED,
    ),
)  # fmt: skip
