"""The scenarios that every client must pass. Each public function is one.

A stall of a second or two fails none. Where the right moment can be missed, the trial is inconclusive and starts
again, and a client fails if no trial is conclusive.
"""

import time

from tests.conformance.stage import LONG_S, Stage, conclusive_if, sleep_until, until

SHORT_S = 3
"""A TTL that is meant to run out."""
RENEWED_S = 6
"""A TTL that renewals keep alive through a stall."""
DELAYS_S = (0.6, 0.3, 0.15)
"""Successive trials delay an answer by these, in case the client does not wait so long for one."""
LEASE_S = SHORT_S * 0.99 - 0.005


# Features


def exclusion_and_tokens(s: Stage):
    ann, bob = s.connect("ann"), s.connect("bob")
    first = ann.acquire(s.x)
    assert (first.held(), s.holders(s.x), s.rival.get(s.x).owner) == (True, [first.token], "ann")
    assert bob.begin(s.x).error == "refused"
    first.release()
    assert (first.held(), s.holders(s.x)) == (False, [])
    assert bob.acquire(s.x).token > first.token


def try_lock_and_check(s: Stage):
    ann, name = s.connect(), f'{s.prefix}größe 1%?#/"🔒'
    taken = s.rival.acquire(name)
    assert ann.begin(name, op="try").token is None
    assert ann.check(name, taken.token)
    taken.release()
    lock = ann.acquire(name, op="try")
    assert (ann.check(name, taken.token), ann.check(name, lock.token)) == (False, True)


def waiters_in_order(s: Stage):
    ann, holder, queue = s.connect(), s.rival.acquire(s.x), []
    for count in range(1, 4):
        queue.append(ann.begin(s.x, wait=LONG_S))
        s.until_waiters(s.x, count)
    for waiter in queue:
        holder.release()
        assert waiter.token > holder.token
        assert s.holders(s.x) == [waiter.token]
        holder = waiter


def wait_times_out(s: Stage):
    ann, taken = s.connect(), s.rival.acquire(s.x)
    began = time.monotonic()
    waiter = ann.begin(s.x, wait=0.3)
    assert waiter.error == "refused"
    assert waiter.answer["at"] - began >= 0.29
    taken.release()
    assert s.holders(s.x) == []


def shared_locks(s: Stage):
    ann = s.connect()
    readers = [ann.acquire(s.x, shared=True), ann.acquire(s.x, shared=True)]
    writer = ann.begin(s.x, wait=LONG_S)
    s.until_waiters(s.x, 1)
    assert ann.begin(s.x, shared=True).error == "refused"
    for reader in readers:
        reader.release()
    assert writer.token > readers[1].token


def semaphore(s: Stage):
    ann = s.connect()
    five = ann.acquire(s.x, limit=8, weight=5)
    ann.acquire(s.x, limit=8, weight=3)
    assert ann.begin(s.x, limit=8, weight=1).error == "refused"
    five.release()
    ann.acquire(s.x, limit=8, weight=4)
    assert s.rival.describe(s.x).weight == 7


def several_names(s: Stage):
    ann, taken = s.connect(), s.rival.acquire(s.y)
    assert ann.begin(s.x, s.y).error == "refused"
    assert s.holders(s.x) == []
    taken.release()
    both = ann.acquire(s.x, s.y)
    assert s.holders(s.x) == s.holders(s.y) == [both.token]
    both.release()
    assert s.holders(s.x) == s.holders(s.y) == []


def election(s: Stage):
    ann, bob = s.connect("ann"), s.connect("bob")
    observer = bob.send("observe", name=s.x)
    assert observer.event("value") == ("leader", None)
    assert bob.send("leader", name=s.x).token is None
    first = ann.send("campaign", name=s.x, value="a1", ttl_ms=LONG_S * 1_000)
    assert observer.event("value", "token") == ("leader", "a1", first.token)
    second = bob.send("campaign", name=s.x, value="b1", ttl_ms=LONG_S * 1_000)
    s.until_waiters(s.x, 1)
    first.ask("proclaim", value="a2").result()
    assert observer.event("value", "token") == ("leader", "a2", first.token)
    leader = bob.send("leader", name=s.x).result()
    assert (leader["value"], leader["token"]) == ("a2", first.token)
    first.release()
    assert observer.event("value") == ("leader", None)
    assert observer.event("value", "token") == ("leader", "b1", second.token)
    observer.cancel()


def watch_resumed(s: Stage):
    ann, first = s.connect(), s.rival.acquire(s.x)
    until(lambda: all(s.sees_holder(node, s.x) for node in s.cluster.ids), "all nodes have it")
    watch = ann.send("watch", prefix=s.prefix)
    assert watch.event() == ("reset",)
    assert watch.event("name", "token") == ("holder", s.x, first.token)
    assert watch.event() == ("synced",)
    s.proxy.partition()
    first.release()
    second = s.rival.acquire(s.y)
    s.proxy.down = {s.proxy.seen("watch")[-1].node}
    s.proxy.heal()
    second.release()
    changes = []
    while len(changes) < 3:
        if (change := watch.event("name", "token"))[0] != "synced":
            changes.append(change)
    assert changes == [
        ("ended", s.x, first.token),
        ("granted", s.y, second.token),
        ("ended", s.y, second.token),
    ]
    watch.cancel()


# Leases


def renewal(s: Stage):
    ann, names = s.connect(), [f"{s.x}{number}" for number in range(10)]
    locks = [ann.acquire(name, ttl=RENEWED_S) for name in names]
    time.sleep(RENEWED_S + 0.3)
    for name, lock in zip(names, locks, strict=True):
        assert (lock.held(), lock.is_reported_lost, s.holders(name)) == (True, False, [lock.token])


def wait_longer_than_the_ttl(s: Stage):
    ann, taken = s.connect(), s.rival.acquire(s.x)
    lock = ann.begin(s.x, ttl=SHORT_S, wait=LONG_S)
    s.until_waiters(s.x, 1)
    time.sleep(SHORT_S)
    released_at = time.monotonic()
    taken.release()
    is_held = not lock.error and lock.held()
    conclusive_if(is_held or time.monotonic() - released_at < 1, "the grant was slow")
    assert is_held, lock.answer


def delayed_grant(s: Stage):
    """The deadline counts from before the acquire, not from its answer."""
    ann = s.connect()
    s.proxy.withholding, s.proxy.dropping = {"acquire"}, {"acquire", "renew"}
    lock = ann.begin(s.x, ttl=SHORT_S)
    acquire = s.withheld("acquire")
    delivered_at = _delay(s, acquire)
    sleep_until(acquire.at + SHORT_S)
    conclusive_if(lock.is_answered and not lock.error, "the client did not accept the answer")
    assert not lock.held(), "the lock is held a whole TTL after its acquire was sent"
    conclusive_if(time.monotonic() < delivered_at + LEASE_S, "the client was asked too late")


def delayed_renewal(s: Stage):
    """The deadline counts from before the renewal, not from its answer."""
    lock = s.connect().acquire(s.x, ttl=SHORT_S)
    s.proxy.withholding, s.proxy.dropping = {"renew"}, {"renew"}
    until(lambda: lock.is_reported_lost or not s.proxy.withholding, "the lock is renewed")
    conclusive_if(not s.proxy.withholding, "the lock was lost before its renewal")
    renew = s.withheld("renew")
    delivered_at = _delay(s, renew)
    earlier = [e.at for e in s.proxy.seen("renew") if e.at < renew.at]
    sleep_until(max([lock.answer["at"], *earlier]) + SHORT_S + 0.1)
    conclusive_if(lock.held(), "the client did not accept the answer")
    sleep_until(renew.at + SHORT_S)
    assert not lock.held(), "the lock is held a whole TTL after its last renewal was sent"
    conclusive_if(time.monotonic() < delivered_at + LEASE_S, "the client was asked too late")


def _delay(s: Stage, exchange) -> float:
    """Deliver a withheld answer late, and return a time before the client had it."""
    sleep_until(exchange.at + DELAYS_S[s.trial % len(DELAYS_S)])
    delivered_at = time.monotonic()
    exchange.deliver()
    return delivered_at


def partition(s: Stage):
    """The loss is reported, unasked, before anyone else is granted the lock."""
    lock = s.connect().acquire(s.x, ttl=SHORT_S)
    s.proxy.partition()
    assert s.rival.acquire(s.x, wait=LONG_S).token > lock.token
    was_reported = lock.is_reported_lost
    assert not lock.held()
    assert lock.event() == ("lost",)
    conclusive_if(was_reported, "the loss was reported after the next grant")


def paused_process(s: Stage):
    lock = s.connect().acquire(s.x, ttl=SHORT_S)
    with s.driver.paused():
        heir = s.rival.acquire(s.x, wait=LONG_S)
        s.proxy.partition()  # Only its own clock can tell the client.
        first_question = lock.ask("held")
    assert not first_question.result()["held"]
    assert lock.event() == ("lost",)
    s.proxy.heal()
    assert lock.ask("release").error in (None, "lost")
    assert s.holders(s.x) == [heir.token]


def forced_release(s: Stage):
    """The lease is left to run out, and the holder stops before the next one starts."""
    lock = s.connect().acquire(s.x, ttl=SHORT_S)
    conclusive_if(s.rival.force_release(s.x, lock.token, reason="test"), "the lease had expired")
    assert s.rival.acquire(s.x, wait=LONG_S).token > lock.token
    assert not lock.held()
    assert lock.event() == ("lost",)


def forced_release_now(s: Stage):
    """The holder learns of it by its next renewal, not only at its deadline."""
    began = time.monotonic()
    lock = s.connect().acquire(s.x, ttl=RENEWED_S)
    assert s.rival.force_release(s.x, lock.token, reason="test", now=True)
    event, at = lock.event("at")
    assert (event, lock.held()) == ("lost", False)
    conclusive_if(at < began + RENEWED_S * 0.9, "the loss was reported only at the deadline")


# Retries


def lost_answer(s: Stage):
    """On a semaphore, where a retry under a new key would be granted a second time."""
    ann = s.connect()
    s.proxy.withholding = {"acquire", "release"}
    lock = ann.begin(s.x, limit=2, weight=1)
    s.withheld("acquire").lose()
    assert [lock.token] == s.holders(s.x)
    release = lock.ask("release")
    s.withheld("release").lose()
    assert (release.error, s.holders(s.x)) == (None, [])


def repeated_request(s: Stage):
    ann = s.connect()
    first = ann.acquire(s.x, limit=2, weight=1)
    acquire = s.proxy.seen("acquire")[-1]
    acquire.replay()
    assert s.holders(s.x) == [first.token]
    first.release()
    acquire.replay()
    assert s.holders(s.x) == []
    second = ann.acquire(s.x, limit=2, weight=1)
    acquire.replay()
    s.proxy.seen("release")[-1].replay()
    assert s.holders(s.x) == [second.token]


def cancelled_wait(s: Stage):
    ann, taken = s.connect(), s.rival.acquire(s.x)
    waiter = ann.begin(s.x, wait=LONG_S)
    s.until_waiters(s.x, 1)
    waiter.cancel()
    assert waiter.error == "cancelled"
    s.until_waiters(s.x, 0)
    taken.release()
    assert s.holders(s.x) == []


def cancelled_as_it_is_granted(s: Stage):
    ann = s.connect()
    s.proxy.withholding, s.proxy.dropping = {"acquire"}, {"acquire"}
    call = ann.begin(s.x, wait=LONG_S)
    s.withheld("acquire")
    call.cancel()
    assert call.error == "cancelled"
    until(lambda: not s.holders(s.x), "the grant is withdrawn")


def acquire_after_its_cancel(s: Stage):
    ann = s.connect()
    s.proxy.dropping = {"acquire"}
    call = ann.begin(s.x, wait=LONG_S)
    acquire = until(lambda: s.proxy.seen("acquire"), "the acquire is sent")[0]
    call.cancel()
    assert call.error == "cancelled"
    until(lambda: any(e.is_answered for e in s.proxy.seen("cancel")), "a cancel is answered")
    acquire.replay()
    assert s.holders(s.x) == []


def unknown_outcome(s: Stage):
    """The acquire is granted, but the client never hears of it."""
    s.proxy.dropping = {"acquire", "cancel"}
    _grant_stays_unknown(s)


def unknown_outcome_then_a_refusal(s: Stage):
    """The refusal of a retry says nothing of the first attempt (rule R4)."""
    s.proxy.refusing, s.proxy.dropping = {"acquire"}, {"cancel"}
    _grant_stays_unknown(s)


def _grant_stays_unknown(s: Stage) -> None:
    ann = s.connect(timeout=2)
    s.proxy.withholding = {"acquire"}
    call = ann.begin(s.x)
    until(lambda: call.is_answered or not s.proxy.withholding, "the acquire is sent")
    conclusive_if(not s.proxy.withholding, "the client timed out while it connected")
    until(lambda: call.is_answered or s.holders(s.x), "the acquire is granted")
    conclusive_if(s.holders(s.x), "the client hung up before the grant")
    s.proxy.seen("acquire")[0].lose()
    assert call.error == "unknown", call.answer
    s.proxy.heal()
    until(lambda: not s.holders(s.x), "the grant is withdrawn")


# Nodes


def silent_node(s: Stage):
    """The client leaves it in time for a held lock, and during a wait."""
    ann, taken = s.connect(), s.rival.acquire(s.y)
    lock = ann.acquire(s.x, ttl=2 * RENEWED_S)
    waiter = ann.begin(s.y, ttl=30, wait=LONG_S)
    s.until_waiters(s.y, 1)
    s.proxy.silent = {s.proxy.exchanges[-1].node}
    renewals = len(s.proxy.seen("renew"))
    until(lambda: any(e.is_answered for e in s.proxy.seen("renew")[renewals:]), "it is renewed")
    assert (lock.held(), lock.is_reported_lost) == (True, False)
    taken.release()
    assert [waiter.token] == s.holders(s.y)
    assert (lock.held(), waiter.held()) == (True, True)


def failover(s: Stage):
    """The leader is killed. A held lock stays held, a waiter is served, and a watch misses nothing."""
    ann = s.connect()
    watch = ann.send("watch", prefix=s.prefix)
    assert [watch.event(), watch.event()] == [("reset",), ("synced",)]
    lock = ann.acquire(s.x, ttl=30)
    waiter = ann.begin(s.x, ttl=30, wait=LONG_S)
    s.until_waiters(s.x, 1)
    other = f"other/{s.y}"
    in_session = ann.acquire(other, ttl=0 if s.driver.protocol == "native" else 30)
    with s.leader_killed():
        assert (ann.check(other, in_session.token), in_session.held()) == (True, True)
        assert (ann.check(s.x, lock.token), lock.held()) == (True, True)
        lock.release()
        assert waiter.token > lock.token
        waiter.release()
    changes = []
    while ("ended", waiter.token) not in changes:
        if (change := watch.event("token"))[0] not in ("synced", "taken_up"):
            changes.append(change)
    assert changes[:2] == [("granted", lock.token), ("ended", lock.token)]
    assert changes[2:-1] in ([("granted", waiter.token)], [("offered", waiter.token)])
    watch.cancel()


ALL = {
    name: value
    for name, value in list(globals().items())
    if getattr(value, "__module__", "") == __name__ and not name.startswith("_")
}
ALONE = {"failover"}
"""These harm the cluster, so languages play them one after another."""
