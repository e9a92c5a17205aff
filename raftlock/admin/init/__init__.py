"""The files of a secure cluster, as `raftlock init` writes them."""
