"""Sends the same generated requests to etcd and to raftlock, and compares the answers."""
