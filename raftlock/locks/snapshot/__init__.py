"""Writing and reading snapshots of the lock table."""
