"""Validates bodies, paths and query strings, and turns them into the protocol's requests."""
