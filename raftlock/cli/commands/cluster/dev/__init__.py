"""`raftlock dev`: a local cluster, or a set of shards, with one process per node."""
