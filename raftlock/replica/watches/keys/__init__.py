"""Watches of the key space, which a node serves to its etcd gateway from the ring of events."""
