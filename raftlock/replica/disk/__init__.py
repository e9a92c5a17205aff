"""Writes of the log and of snapshots, as jobs for the disk thread."""
