"""The load generator of `raftlock bench`."""
