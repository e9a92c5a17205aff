"""A node's listeners and its connections to peers."""
