"""The key space that etcd's clients use: current keys, leases, one revision, and recent events."""
