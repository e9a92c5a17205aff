"""The synchronous client, which wraps an AsyncClient that runs on a thread of `threads`."""
