"""The background thread and event loop behind the synchronous client."""
