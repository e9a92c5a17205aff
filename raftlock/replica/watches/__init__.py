"""Watches (P7): every node reports what it has applied to the clients that ask for it."""
