"""The commands of `raftlock`, except those of the audit log."""
