"""Committed entries: applying them, and the upkeep of the table."""
