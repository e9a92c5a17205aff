"""A node's configuration: its schema, its sources and the files that are reloaded."""
