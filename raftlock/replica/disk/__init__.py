"""The replica's side of storage: log writes and snapshots become jobs for the disk thread."""
