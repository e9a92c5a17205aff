"""The cluster as a gateway's handlers use it: a client for each shard, on one link."""
