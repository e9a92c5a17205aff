"""Backups: their format, where they are kept, and the state that a recovery takes from one."""
