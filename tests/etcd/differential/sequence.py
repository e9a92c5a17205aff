"""One seeded sequence of steps. Each step sends a request or plays a short scene."""

import base64
import contextlib
import random

from tests.etcd.api import END, Client, Message
from tests.etcd.differential.equivalence import ANONYMOUS, CHOSEN_LEASES, FAR_FUTURE
from tests.etcd.differential.generator import EVERYTHING, Generator
from tests.etcd.differential.pair import Pair
from tests.etcd.differential.spelling import ENUMS
from tests.etcd.differential.watches import Watches

LONG_TTLS_S = (600, 3_600, 86_400)
"""No lease may expire during a sequence. Longer ones are refused by raftlock alone."""
WATCHES_MAX = 5


def run(pair: Pair, seed: int, steps: int) -> None:
    """Empty both servers and play a sequence. Raise Difference."""
    for client in (pair.reference, pair.subjects[0]):
        _empty(client)
    with contextlib.closing(pair):
        Sequence(pair, seed).play(steps)


def _empty(client: Client) -> None:
    for lease in client.call("lease/leases", {}).get("leases", ()):
        client.call("lease/revoke", lease)
    client.call("kv/deleterange", EVERYTHING)


def _prefix(name: bytes) -> Message:
    return {"key": name + b"/", "range_end": name + b"0"}


def _leader_key(answer: Message) -> Message:
    """Turn the leader of a campaign's answer into that of a request."""
    leader = answer["leader"]
    names = {field: base64.b64decode(leader[field]) for field in ("name", "key")}
    return names | {field: int(leader[field]) for field in ("rev", "lease")}


class Sequence:
    def __init__(self, pair: Pair, seed: int) -> None:
        self._pair, self._call = pair, pair.call
        self._chance = random.Random(seed)
        self._make = Generator(self._chance, pair.equivalence)
        # The servers have different pasts. From here on they have the same, down to its floor.
        for key in (b"a", b"b"):
            self._call("kv/put", {"key": key})
        self._make.floor = pair.present
        self._call("kv/compaction", {"revision": pair.present})
        self._watches = Watches(pair, start=pair.present)

    def play(self, steps: int) -> None:
        make, call = self._make, self._call
        weights = {
            lambda: call("kv/range", make.range()): 20,
            lambda: call("kv/put", make.put()): 20,
            lambda: call("kv/deleterange", make.delete()): 4,
            lambda: call("kv/txn", make.txn()): 25,
            lambda: call(*make.oversized()): 1,
            self._grant: 4,
            self._grant_briefly: 1,
            lambda: self._revoke(make.lease()): 2,
            self._keep_alive: 2,
            self._read_leases: 4,
            self._watch: 5,
            self._watch_compacted: 0.7,
            self._compact: 1.5,
            self._lock: 2,
            self._lock_oddly: 1,
            self._elect: 2,
            self._ask_cluster: 0.5,
        }
        for step in self._chance.choices(list(weights), list(weights.values()), k=steps):
            step()
            self._watches.compare_events()
        self._watches.settle()
        call("kv/range", EVERYTHING)

    # Leases

    def _grant(self) -> None:
        lease = self._chance.choice(CHOSEN_LEASES) if self._make.maybe(0.5) else 0
        ttl_s = self._chance.choice(LONG_TTLS_S) if self._make.maybe(0.9) else 9_000_000_001
        answer = self._call("lease/grant", {"ID": lease, "TTL": ttl_s})
        if "ID" in answer:
            self._make.live_leases.append(int(answer["ID"]))

    def _grant_briefly(self) -> None:
        ttl_s = self._chance.choice((-5, 0, 1, 2, 3, 59, 59))
        lease = int(self._call("lease/grant", {"TTL": ttl_s})["ID"])
        if ttl_s == 59:
            # Below a minute, raftlock renews a lease without its log.
            self._call("lease/keepalive", {"ID": lease})
        # It may have expired already, so these answers may differ.
        self._pair.reference.call("lease/revoke", {"ID": lease})
        self._pair.subjects[0].call("lease/revoke", self._pair.equivalence.translate({"ID": lease}))

    def _lease_path(self, name: str) -> str:
        return (
            f"kv/lease/{name}" if self._pair.is_json and self._make.maybe(0.3) else f"lease/{name}"
        )

    def _revoke(self, lease: int) -> None:
        self._call(self._lease_path("revoke"), {"ID": lease})
        if lease in self._make.live_leases:
            self._make.live_leases.remove(lease)

    def _keep_alive(self) -> None:
        # The header has the revision of the node that answers.
        self._pair.catch_up()
        requests = [{"ID": self._make.lease()} for _ in range(1 if self._pair.is_json else 3)]
        streams = self._pair.open("lease/keepalive", requests[0])
        for request in requests[1:]:
            self._pair.send(streams, "lease/keepalive", request)
        if not self._pair.is_json:
            for stream in streams:
                stream.send(None)
        for request in requests:
            self._pair.next(streams, ("lease/keepalive", request))
        assert self._pair.next(streams, "the end of a keep-alive stream") == END

    def _read_leases(self) -> None:
        self._pair.catch_up()
        if self._make.maybe(0.25):
            self._call(self._lease_path("leases"), {})
        else:
            request = {"ID": self._make.lease(), **self._make.flags(0.7, "keys")}
            self._call(self._lease_path("timetolive"), request)

    # Watches

    def _watch(self) -> None:
        make, watches = self._make, self._watches
        if len(watches.open) > self._chance.randrange(WATCHES_MAX):
            watches.cancel(self._chance.choice(watches.open))
        request = make.keys() | make.flags(0.4, "prev_kv", "progress_notify", "fragment")
        if make.maybe(0.4):
            request["filters"] = self._chance.sample(
                ENUMS["filters"], self._chance.choice((1, 1, 2))
            )
        if make.maybe(0.3):
            request["watch_id"] = self._chance.choice((2, 5, 100))
        if make.maybe(0.5):
            # etcd reads `prev_kv` from the revision before, which is gone at the floor.
            past = max(make.revision(), make.floor + ("prev_kv" in request))
            starts = (past, past, past, self._pair.present + 1, FAR_FUTURE)
            request["start_revision"] = self._chance.choice(starts)
        watches.create(request)

    def _watch_compacted(self) -> None:
        # A range, because raftlock serves a single key from below the floor if it can do so exactly.
        self._watches.compacted({**EVERYTHING, "start_revision": self._make.floor - 1})

    def _compact(self) -> None:
        self._watches.settle()
        revisions = (self._make.revision(), self._make.revision(), self._pair.present + 1, 0)
        revision = self._chance.choice(revisions)
        request = {"revision": revision, **self._make.flags(0.3, "physical")}
        if "header" in self._call("kv/compaction", request):
            self._make.floor = revision

    # Lock and Election

    def _contenders(self) -> list[int]:
        """Return two live leases with chosen ids, which become part of the keys."""
        leases = self._chance.sample(CHOSEN_LEASES, 2)
        for lease in leases:
            if lease not in self._make.live_leases:
                self._call("lease/grant", {"ID": lease, "TTL": LONG_TTLS_S[0]})
                self._make.live_leases.append(lease)
        return leases

    def _lock(self) -> None:
        name = self._chance.choice((b"lock", b"lock/\xff"))
        first, second = self._contenders()
        held = self._call("lock/lock", {"name": name, "lease": first})
        if self._make.maybe(0.3):
            # Another gateway would write the key again, to protect it from a late withdrawal.
            self._call("lock/lock", {"name": name, "lease": first}, same_node=True)
        waiter = self._pair.open("lock/lock", {"name": name, "lease": second})
        self._pair.wait_for_count(_prefix(name), 2)
        ending = self._chance.choice(("unlock", "holder revoked", "waiter revoked", "cancel"))
        if ending == "cancel":
            waiter.close()
            self._pair.wait_for_count(_prefix(name), 1)
        elif ending != "unlock":
            self._revoke(first if ending == "holder revoked" else second)
        self._call("lock/unlock", {"key": base64.b64decode(held["key"])})
        if ending != "cancel":
            self._pair.next(waiter, ("lock/lock", ending))
        self._call("kv/deleterange", {**_prefix(name), "prev_kv": True})

    def _lock_oddly(self) -> None:
        unknown = {"name": b"lock", "lease": 404}
        match self._chance.randrange(5):
            case 0:
                self._call("lock/lock", unknown)
            case 1:
                self._call("election/campaign", unknown)
            case 2:
                self._call("lock/unlock", {"key": self._chance.choice((b"", b"a", b"absent"))})
            case 3:
                self._call(self._chance.choice(("election/proclaim", "election/resign")), {})
            case 4:
                self._call("lock/lock", {"name": ANONYMOUS})
                lease = int(self._call("kv/range", _prefix(ANONYMOUS))["kvs"][0]["lease"])
                self._call("lease/timetolive", {"ID": lease})
                self._revoke(lease)

    def _elect(self) -> None:
        name, call, pair = b"vote", self._call, self._pair
        first, second = ({"name": name, "lease": lease} for lease in self._contenders())
        call("election/leader", {"name": name})
        leader = _leader_key(call("election/campaign", first | {"value": self._make.value()}))
        observer = pair.open("election/observe", {"name": name})
        pair.next(observer, "observe the first leader")
        waiter = pair.open("election/campaign", second | {"value": self._make.value()})
        pair.wait_for_count(_prefix(name), 2)
        if self._make.maybe(0.5):
            call("election/proclaim", {"leader": leader, "value": b"proclaimed"})
        else:
            # etcd's header is from before it wrote the new value, and raftlock's from after.
            again = pair.open("election/campaign", first | {"value": b"campaigned again"})
            pair.check(*({"leader": one.next()["leader"]} for one in again), "campaign again")
        pair.next(observer, "observe a new value")
        impostor = {"leader": leader | {"rev": self._make.floor}}
        call(self._chance.choice(("election/proclaim", "election/resign")), impostor)
        call("election/leader", {"name": name})
        if self._make.maybe(0.5):
            call("election/resign", {"leader": leader})
        else:
            self._revoke(first["lease"])
        successor = _leader_key(pair.next(waiter, "campaign behind a leader"))
        pair.next(observer, "observe the next leader")
        observer.close()
        call("election/proclaim", {"leader": leader, "value": b"too late"})
        call("election/resign", {"leader": successor})

    def _ask_cluster(self) -> None:
        self._pair.catch_up()
        self._call("maintenance/alarm", {})
        self._call("auth/authenticate", {"name": "ann", "password": "none"})
