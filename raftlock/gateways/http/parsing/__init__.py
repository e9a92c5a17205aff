"""Validates bodies, paths and query strings, and turns them into requests of the local client."""
