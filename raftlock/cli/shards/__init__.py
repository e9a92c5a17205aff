"""What commands share on a set of shards: choosing shards, and finding their nodes."""
