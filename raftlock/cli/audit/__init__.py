"""`raftlock history` and the commands of `raftlock audit`."""
