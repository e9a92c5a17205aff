"""The process's timer, disk thread, garbage collector and resource limits."""
