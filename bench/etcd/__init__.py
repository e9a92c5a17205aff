"""`python -m bench etcd`: etcd's own Go client against etcd, and against raftlock's gateways."""
