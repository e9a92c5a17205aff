"""What is derived from rows: histories of locks and keys, usage reports, and SQL."""
