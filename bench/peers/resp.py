"""As much of Redis's protocol as the loads on it need to write."""


def command(*parts: bytes) -> bytes:
    """Return a command in RESP."""
    head = b"*%d\r\n" % len(parts)
    return head + b"".join([b"$%d\r\n%s\r\n" % (len(part), part) for part in parts])
