"""Lists, watches and audit queries over several shards."""
