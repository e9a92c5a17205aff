"""etcd's gRPC and JSON API, served by a process of its own beside each node."""
