"""In-memory implementations of the disk port."""
