"""One node's logic: frames and disk results in, effects out.

The package does no I/O, so the server and the simulator run the same code.
"""
