"""`raftlock members list`, for people."""

from raftlock.cli.commands.cluster.members import table
from raftlock.client import MemberInfo, Members


def test_addresses_are_apart_however_long_they_are() -> None:
    """With names out of a domain the two ran into one word, which was no address to copy."""
    names = ("n1", "node-2.locks.eu-central-1.example.internal")
    members = tuple(
        MemberInfo(
            node_id=number, incarnation="", peer_address=f"{name}:7411", client_address=f"{name}:7401",
            voter=True, behind=0, heard=None,
        )
        for number, name in enumerate(names, start=1)
    )  # fmt: skip
    lines = table(Members(cluster_id="", settled=True, members=members)).splitlines()

    assert [line.split()[2:4] for line in lines[1:]] == [[f"{n}:7411", f"{n}:7401"] for n in names]
    assert len({len(line) for line in lines}) == 1
