"""Where records are read from: data directories, nodes and object stores, sorted by log."""
