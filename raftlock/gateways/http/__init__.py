"""The HTTP gateway: the JSON API for locks and the audit, metrics and health checks."""
