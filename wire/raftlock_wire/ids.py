"""Identifiers: the integer types that must not be mixed up, and how tokens are recognized."""

from typing import NewType

NodeId = NewType("NodeId", int)
"""A member of the cluster: 1 to 65,535, chosen by the operator. 0 means "no node"."""

Term = NewType("Term", int)
"""A Raft term. 0 before the first election."""

Index = NewType("Index", int)
"""A position in the log, 1-based. 0 is the position before the first entry."""

SessionId = NewType("SessionId", int)
"""A client session, 1-based, given by the log."""

FencingToken = NewType("FencingToken", int)
"""The number of a grant. Larger than that of every grant before it; fits in 53 bits (rule T1)."""

NO_NODE = NodeId(0)
NO_TERM = Term(0)
NO_INDEX = Index(0)

JWT_PRINCIPAL_PREFIX = "jwt:"
"""The name of every token's principal begins with this, and no other name does."""


def is_jwt(credential: str | None) -> bool:
    """Return whether a credential has the three parts of a JWT."""
    return credential is not None and credential.count(".") == 2
