"""The messages of etcd's API. After a change to `etcd.proto`, run `python -m raftlock.gateways.etcd.proto.generate`."""
