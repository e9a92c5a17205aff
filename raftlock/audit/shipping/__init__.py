"""Shipping finished segments to an object store as Parquet, and verifying them there."""
