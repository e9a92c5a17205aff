"""The node: the pure replica and its parts, and the wiring that joins them to sockets, threads and files."""
