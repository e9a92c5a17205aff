"""The `raftlock` command line."""
