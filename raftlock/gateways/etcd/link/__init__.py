"""The key space as the services use it: their calls and watches on the link to shard 0."""
