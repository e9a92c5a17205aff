"""What exists only for a rolling upgrade from release 0.2.0, which has no links.

The next release deletes this package, and the lines that import it.
"""
