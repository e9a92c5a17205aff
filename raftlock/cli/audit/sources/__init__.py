"""The options that say where, and from what time, audit commands read."""
