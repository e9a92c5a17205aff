"""The stages of a request, run in one process for `micro`."""
