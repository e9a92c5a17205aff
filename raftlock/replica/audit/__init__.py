"""The replica's side of the audit log: applied entries and queries become jobs for the audit threads."""
