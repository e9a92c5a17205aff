"""The gateway as a process: its entry point, and the node's side of supervising it."""
