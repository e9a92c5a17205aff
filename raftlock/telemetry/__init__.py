"""A node's metrics and logs: their definitions, the replica's counters, and their formats."""
