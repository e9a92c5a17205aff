"""The options that name data directories, nodes and object stores, and opening what they name."""
