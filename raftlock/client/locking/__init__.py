"""Acquiring and holding locks on an event loop: their terms, objects, blocks and nesting."""
