"""What `calls` injects into the nodes."""
