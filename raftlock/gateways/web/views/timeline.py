"""Lays out the holds and waits of one lock on a time axis."""

from typing import NamedTuple

from raftlock.audit.analysis import lock_history as ends
from raftlock.audit.analysis.lock_history import Episode, Force, Holding, LockHistory, Waiting
from raftlock.audit.query.rows import iso
from raftlock.gateways.web.views.audit_budget import wall_us
from raftlock.gateways.web.views.history import REFUSED, Row
from raftlock_wire.answers import Description, LockInfo

SHOWN = 30
_ENDS = {
    ends.RELEASED: ("Released", "plain"),
    ends.EXPIRED: ("Expired", "warn"),
    ends.FORCED: ("Force-released", "bad"),
    ends.CANCELLED: ("Cancelled", "plain"),
    ends.SESSION_ENDED: ("Session ended", "warn"),
    ends.TIMED_OUT: ("Timed out", "warn"),
    ends.DEADLOCK: ("Deadlock", "bad"),
    ends.GIVEN_UP: ("Replaced by a later acquire", "plain"),
    ends.NOT_ACCEPTED: ("Offer not accepted", "warn"),
    ends.UNKNOWN: ("End not recorded", "plain"),
}


class Span(NamedTuple):
    """One hold, with the wait before it, or one wait that led to none."""

    key: str
    owner: str | None
    token: int | None
    """None for a wait."""
    since_us: int | None
    """None if it began before the first record."""
    until_us: int | None
    """None if its end is unknown. The present if it goes on."""
    waited_us: int
    end: str
    tone: str
    refused: int = 0
    forcings: tuple[Force, ...] = ()
    cycle: str | None = None


class Timeline(NamedTuple):
    """Spans, the latest first, and their axis."""

    spans: list[Span]
    from_us: int
    to_us: int
    is_cut: bool

    def percent(self, at_us: int) -> str:
        """Return the position of a time on the axis."""
        share = (at_us - self.from_us) / max(1, self.to_us - self.from_us)
        return f"{min(1, max(0, share)):.2%}"


def timeline(rows: list[Row], present: Description, now_us: int) -> Timeline:
    """Combine the audit's rows with the present holders and waiters, who may be older than those, or newer."""
    by_key = {_key(episode): episode for episode in LockHistory().episodes(rows)}
    current = set()
    for info in (*present.grants, *present.queue):
        live = _episode_of(info)
        current.add(_key(live))
        known = by_key.setdefault(_key(live), live)
        known.since = known.since or live.since
    for row in rows:
        if REFUSED in row and isinstance(
            held := by_key.get(str(row.get("held_by_token"))), Holding
        ):
            held.refused = row[REFUSED]

    def may_go_on(episode: Episode) -> bool:
        if isinstance(episode, Holding):
            return _key(episode) in current or present.holders > len(present.grants)
        return _key(episode) in current or present.waiters > len(present.queue)

    def place(episode: Episode) -> tuple[bool, bool, str]:
        """Sort the queue above the holders, and those above what is over."""
        is_current = _key(episode) in current
        return is_current, is_current and isinstance(episode, Waiting), _began(episode)

    episodes = list(by_key.values())
    # The present holders are shown however many waits have begun since.
    holding = {str(info.token) for info in present.grants}
    episodes.sort(key=lambda one: (_key(one) in holding, _began(one)), reverse=True)
    shown = sorted(episodes[:SHOWN], key=place, reverse=True)
    spans = [_span(one, now_us if may_go_on(one) else None) for one in shown]
    times = [span.since_us - span.waited_us for span in spans if span.since_us]
    times += [span.until_us for span in spans if span.until_us]
    return Timeline(
        spans, min(times, default=now_us), max(times, default=now_us), len(episodes) > SHOWN
    )


def _key(episode: Episode) -> str:
    if isinstance(episode, Holding):
        return str(episode.token)
    return f"{episode.session}-{episode.slot}-{episode.n}"


def _episode_of(info: LockInfo) -> Episode:
    since = iso(info.since_wall_us)
    if info.token:
        return Holding(token=info.token, owner=info.owner, since=since)
    return Waiting(owner=info.owner, session=info.session, slot=info.slot, n=info.n, since=since)


def _began(episode: Episode) -> str:
    return episode.since or getattr(episode, "offered", None) or ""


def _span(episode: Episode, now_us: int | None) -> Span:
    """`now_us` is None if the lock's present state shows that the episode is over, whatever the records say."""
    since_us = wall_us(began) if (began := _began(episode)) else None
    until_us = wall_us(episode.until) if episode.until else None
    if episode.end != ends.OPEN:
        end, tone = _ENDS[episode.end]
    elif now_us is None:
        end, tone = "Ended", "plain"
    else:
        end, tone = ("Holding", "good") if isinstance(episode, Holding) else ("Waiting", "plain")
        until_us = max(now_us, since_us or 0)
    if not isinstance(episode, Holding):
        return Span(
            _key(episode),
            episode.owner,
            None,
            since_us,
            until_us,
            0,
            end,
            tone,
            cycle=episode.cycle,
        )
    return Span(
        key=_key(episode),
        owner=episode.owner,
        token=episode.token,
        since_us=since_us,
        until_us=until_us,
        waited_us=round((episode.waited_ms or 0) * 1_000),
        end=end,
        tone=tone,
        refused=episode.refused,
        forcings=tuple(episode.forcings),
    )
