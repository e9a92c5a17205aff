"""Hash-chained audit segments on a node's disk."""
