"""Planted bugs of the state machine's version: who may raise it, when it is in force, and who must stop."""

from tests.verification.mutants.planting import Edit, Mutant

_VERSIONS = "raftlock.replica.members.versions:MemberVersions"
_TABLE = "raftlock.locks.state_machine:LockTable"
_SET_VERSION = "raftlock.locks.commands.cluster:set_version"

BUGS = (
    Mutant(
        name="a switch of versions before all support it",
        breaks="members that are not yet upgraded exit at the version switch",
        edits=(Edit(f"{_VERSIONS}.to_raise", "min(supported", "max(supported"),),
        profiles=("versions",),
    ),
    Mutant(
        name="a switch of versions without asking the silent ones",
        breaks="a member that is down is assumed to support the new version",
        edits=(Edit(f"{_VERSIONS}.to_raise", "self._announced.get(member, 0)", "self._announced.get(member, supported)"),),
        profiles=("versions",),
    ),
    Mutant(
        name="what a member said outlives its link",
        breaks="a downgraded node is still assumed to support the new version",
        edits=(Edit(f"{_VERSIONS}.lost", "self._announced.pop(peer, None)", "self._announced.get(peer, None)"),),
        directed="unit/replica/members/test_member_versions.py::test_reported_version_is_dropped_with_the_link",
    ),
    Mutant(
        name="an unknown version skipped",
        breaks="a node on an older release keeps applying obsolete rules",
        edits=(Edit(_SET_VERSION, "request.version", "min(request.version, max(state.versions))"),),
        directed="unit/locks/test_table_versions.py"
        "::test_a_node_that_does_not_know_the_version_stops_and_says_what_to_do",
    ),
    Mutant(
        name="a snapshot of an unknown version loaded",
        breaks="a node on an older release loads a state whose rules it does not know",
        edits=(Edit(f"{_TABLE}.set_version", "version not in self.versions", "False"),),
        directed="unit/locks/test_table_versions.py::test_a_snapshot_of_an_unknown_version_is_not_loaded",
    ),
    Mutant(
        name="a new rule applied before the switch on an upgraded node",
        breaks="upgraded nodes diverge from the others before the version switch",
        edits=(
            Edit(f"{_TABLE}.apply", "self.versions[self.version]", "self.versions[max(self.versions)]"),
        ),
        profiles=("versions",),
    ),
    Mutant(
        name="the old rules after a snapshot of the new version",
        breaks="a restarted node applies the rules of the first version",
        edits=(
            Edit(
                "raftlock.locks.snapshot.reader:SnapshotLoader._take_head",
                "self._set_version(version)",
                "self._set_version(version)\n"
                "    table.versions = {**table.versions, version: table.versions[1]}",
            ),
        ),
        profiles=("versions",),
    ),
    Mutant(
        name="a version in force in the middle of an entry",
        breaks="two versions interpret one entry, but the audit log records only one",
        edits=(
            Edit(f"{_TABLE}.apply", "handlers.get(", "self.versions[self.next_version].handlers.get("),
        ),
        directed="unit/locks/test_table_versions.py::test_a_version_is_in_force_from_the_next_entry_on",
    ),
    Mutant(
        name="a version raised again and again",
        breaks="the leader logs the same version switch repeatedly until it is applied",
        edits=(Edit(f"{_VERSIONS}.to_raise", "    self.proposed = supported\n", ""),),
        directed="unit/replica/members/test_member_versions.py::test_version_is_raised_once_to_the_highest_common_one",
    ),
)  # fmt: skip
