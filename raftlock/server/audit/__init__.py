"""The threads and the process that record, serve, backfill and ship the audit log."""
