"""Length-prefixed frames over TCP and TLS, and name resolution. Payloads are opaque here."""
