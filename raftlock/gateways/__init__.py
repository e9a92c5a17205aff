"""Other protocols in front of the cluster. Each translates its requests into calls of `cluster.shard.ShardClient`."""
