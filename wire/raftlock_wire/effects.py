"""What applying a command did that its answer does not say. The audit log records these effects."""

from enum import IntEnum


class Effect(IntEnum):
    """Codes of effects: [code, group, position, *fields], where group and position name the command in its entry.

    An effect with a resource is recorded once for each name of its grant or waiter. ENDED,
    OFFERED and GRANTED end in the weight and the limit of that claim, unless it is exclusive.
    """

    ENDED = 1
    """[1, group, position, resource, token, owner, session]: a grant ended, other than by its own release"""
    OFFERED = 2
    """[2, group, position, resource, token, owner, session, slot, n]: a waiter got an offer"""
    UNQUEUED = 3
    """[3, group, position, resource, owner, session, slot, n]: a wait ended without a grant or an offer"""
    SESSION_ENDED = 4
    """[4, group, position, session, principal, address]"""
    CLAIMS = 5
    """[5, group, position, claims]: the command acted on a grant that is not one exclusive lock"""
    DEADLOCK = 6
    """[6, group, position, resource, owner, session, slot, n, cycle]: a wait ended for a deadlock"""
    KEY_PUT = 7
    """[7, group, position, key, create_revision, revision, lease]"""
    KEY_DELETED = 8
    """[8, group, position, key, create_revision, revision, lease]"""
    KEY_LEASE_ENDED = 9
    """[9, group, position, lease, token, principal, address]: the deletions of its keys follow"""
    GRANTED = 10
    """[10, group, position, resource, token, owner, session, slot, n]: a short wait ended in a grant"""
