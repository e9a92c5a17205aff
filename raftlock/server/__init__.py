"""The node's process: the sockets, threads, files and configuration around the pure replica."""
