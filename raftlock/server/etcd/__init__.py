"""The etcd gateway as a child process of a node: its supervisor, and its entry point."""
