"""Recovery from damaged data directories: `python -m tests.verification.storage_tables`."""
