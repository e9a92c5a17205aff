"""Applied entries and queries, as jobs for the audit threads."""
