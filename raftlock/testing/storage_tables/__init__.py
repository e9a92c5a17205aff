"""Recovery from damaged data directories: `python -m raftlock.testing.storage_tables`."""
