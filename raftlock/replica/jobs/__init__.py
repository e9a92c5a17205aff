"""The work that a replica hands to threads, and the runners that do it."""
