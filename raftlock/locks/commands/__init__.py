"""The handlers of logged commands."""
