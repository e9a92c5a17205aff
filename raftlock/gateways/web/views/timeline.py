"""Lays out the holds and waits of one lock on a time axis.

Pages go by the place in the log at which a hold or a wait ended, so each is on exactly one. The first also has the present.
"""

from collections.abc import Iterator
from typing import NamedTuple

from raftlock.audit.analysis import lock_history as ends
from raftlock.audit.analysis.lock_history import Episode, Force, Holding, LockHistory, Waiting
from raftlock.audit.query.rows import iso
from raftlock.gateways.web.views.audit_budget import wall_us
from raftlock.gateways.web.views.history import REFUSED, Place, Row, place_of
from raftlock_wire.answers import Description, LockInfo

SHOWN = 30
"""Holds and waits that are over."""
HOLDING_SHOWN = 10
WAITING_SHOWN = 5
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
    earlier: Place | None
    """Where the next page begins, if the rows have more than this one shows."""
    holders_left_out: int
    waiters_left_out: int

    def percent(self, at_us: int) -> str:
        """Return the position of a time on the axis."""
        share = (at_us - self.from_us) / max(1, self.to_us - self.from_us)
        return f"{min(1, max(0, share)):.2%}"


def timeline(rows: list[Row], present: Description | None, now_us: int) -> Timeline:
    """Lay out what ended last in these rows and, unless it is None, the present."""
    ended, ongoing = _episodes(rows)
    refused = {row.get("held_by_token"): row[REFUSED] for row in rows if REFUSED in row}
    for episode in (*(one for _, one in ended), *ongoing):
        if isinstance(episode, Holding):
            episode.refused = refused.get(episode.token, 0)
    # What one row has ended stays on one page.
    start = ended[-SHOWN:][0][0] if ended else (0, 0)
    past = [episode for place, episode in ended if place >= start]
    earlier = start if len(past) < len(ended) else None
    spans: list[Span] = []
    left_out = 0, 0
    if present is not None:
        known = {_key(one): one for one in (*(one for _, one in ended), *ongoing)}
        holding = [_as_known(info, known) for info in present.grants[:HOLDING_SHOWN]]
        waiting = [_as_known(info, known) for info in present.queue[:WAITING_SHOWN]]
        current = holding + waiting
        spans = [_span(one, now_us) for one in reversed(current)]
        left_out = max(0, present.holders - len(holding)), max(0, present.waiters - len(waiting))
        past += _over_by_now(ongoing, present)[-SHOWN:]
        shown = set(map(_key, current))
        past = [one for one in past if _key(one) not in shown]
    spans += [_span(one, None) for one in sorted(past, key=_began, reverse=True)]
    times = [span.since_us - span.waited_us for span in spans if span.since_us]
    times += [span.until_us for span in spans if span.until_us]
    from_us, to_us = min(times, default=now_us), max(times, default=now_us)
    return Timeline(spans, from_us, to_us, earlier, *left_out)


def _episodes(rows: list[Row]) -> tuple[list[tuple[Place, Episode]], list[Episode]]:
    """Return those that ended, each with the place of the row that ended it, and the others."""
    place = (0, 0)

    def followed() -> Iterator[Row]:
        nonlocal place
        for row in rows:
            place = place_of(row)
            yield row

    found = [(place, episode) for episode in LockHistory().episodes(followed())]
    ended = [(at, one) for at, one in found if one.end != ends.OPEN]
    return ended, [one for _, one in found if one.end == ends.OPEN]


def _as_known(info: LockInfo, known: dict[str, Episode]) -> Episode:
    """Return a present holder or waiter, who may be older than the rows, or newer."""
    live = _episode_of(info)
    episode = known.get(_key(live), live)
    episode.since = episode.since or live.since
    return episode


def _over_by_now(ongoing: list[Episode], present: Description) -> list[Episode]:
    """Return those whose end is not in the rows, although the present shows that it has come."""
    current = {_key(_episode_of(info)) for info in present.locks}
    has_all = {
        Holding: present.holders <= len(present.grants),
        Waiting: present.waiters <= len(present.queue),
    }
    return [one for one in ongoing if has_all[type(one)] and _key(one) not in current]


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
    if episode.end == ends.RELEASED and episode.exit_code:
        end, tone = f"Job failed with {episode.exit_code}", "bad"
    elif episode.end == ends.RELEASED and episode.skipped:
        end = "Job skipped"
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
