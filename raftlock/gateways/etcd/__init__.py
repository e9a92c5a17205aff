"""etcd's gRPC and JSON API, translated into requests about the key space."""
