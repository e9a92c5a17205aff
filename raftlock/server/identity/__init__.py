"""Authentication with JWTs: the issuers, their keys, and the connections that rest on a token."""
