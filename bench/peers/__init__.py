"""Drivers that start etcd, ZooKeeper, Redis and raftlock, and run the same workloads on each."""
