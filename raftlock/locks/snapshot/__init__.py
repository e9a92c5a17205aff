"""Snapshots of the lock table, full and incremental. storage/FORMAT.md describes their files."""
