"""The client's connections to nodes."""
