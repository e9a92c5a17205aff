"""Audit records and reports as tables, JSON, CSV, Parquet and HTML."""
