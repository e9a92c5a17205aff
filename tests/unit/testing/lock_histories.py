"""Histories made by a lock that keeps its promises, for the checker to accept, and to be broken on purpose."""

import random
from dataclasses import dataclass, field
from typing import Any

SECOND = 1_000_000_000


@dataclass
class Grant:
    claims: dict[str, tuple[int, int]]
    deadline_ns: int


@dataclass
class HonestLock:
    """A lock table, as simple as it can be: every operation happens at one moment."""

    rng: random.Random
    grants: dict[int, Grant] = field(default_factory=dict)
    token: int = 100

    def at(self, now_ns: int, call_ns: int, f: str, asked: dict[str, Any]) -> dict[str, Any]:
        """Do an operation at `now_ns` and return the answer's value. What has run out ends now or later."""
        for token, grant in list(self.grants.items()):
            if now_ns >= grant.deadline_ns and self.rng.random() < 0.7:
                del self.grants[token]
        holders = self.holders(asked["resource"])
        if "token" in asked and asked["token"] not in holders:
            return {"status": "NOT_HELD", "holder_token": min(holders, default=0), "attempts": 1}
        return getattr(self, f)(call_ns, asked)

    def holders(self, name):
        return {token: g.claims[name] for token, g in self.grants.items() if name in g.claims}

    def fits(self, held, weight, limit):
        total = weight + sum(w for w, _ in held)
        return all(total <= stated for _, stated in [*held, (weight, limit)] if stated)

    def acquire(self, call_ns: int, asked: dict[str, Any]) -> dict[str, Any]:
        claims = {name: (w, limit) for name, w, limit in asked.get("claims", [("r", 1, 1)])}
        for name, claim in claims.items():
            holders = self.holders(name)
            if not self.fits(holders.values(), *claim):
                return {"status": "HELD", "holder_token": min(holders), "resource": name}
        self.token += 1
        self.grants[self.token] = Grant(claims, 0)
        return self.renew(call_ns, asked | {"token": self.token})

    def renew(self, call_ns: int, asked: dict[str, Any]) -> dict[str, Any]:
        grant = self.grants[asked["token"]]
        grant.deadline_ns = max(grant.deadline_ns, call_ns + asked["ttl_ms"] * 1_000_000)
        return {"status": "OK", "token": asked["token"], "deadline_ns": grant.deadline_ns}

    def release(self, call_ns: int, asked: dict[str, Any]) -> dict[str, Any]:
        del self.grants[asked["token"]]
        return {"status": "OK", "attempts": 1}

    def check(self, call_ns: int, asked: dict[str, Any]) -> dict[str, Any]:
        return {"status": "OK", "token": asked["token"]}

    def get(self, call_ns: int, asked: dict[str, Any]) -> dict[str, Any]:
        holders = list(self.holders(asked["resource"]))
        listed = {"holder_tokens": holders} if self.rng.random() < 0.5 else {}
        return {"status": "OK", "holder_token": min(holders, default=0), **listed}


def any_claims(rng):
    """Return claims of every kind, on one or two of three names."""
    kinds = [(1, 1), (1, 0), (1, 0), (1, 2), (1, 4), (2, 4), (3, 5)]
    return [[name, *rng.choice(kinds)] for name in rng.sample("rst", rng.randint(1, 2))]


def honest_history(
    seed: int, *, processes: int, count: int, unknown: float = 0.0, claims=None, table=HonestLock
) -> list[dict[str, Any]]:
    """Return the events of `count` operations by `processes`, which overlap; some lose their answers.

    `claims` draws what an acquire asks for; the default is "r", exclusively.
    """
    rng = random.Random(seed)
    lock = table(rng)
    plan: list[tuple[int, int, int, int]] = []
    free_at = dict.fromkeys(range(processes), 0)
    for _ in range(count):
        process = min(free_at, key=lambda p: (free_at[p], rng.random()))
        call = free_at[process] + rng.randint(1, SECOND // 20)
        point = call + rng.randint(1, SECOND // 5)
        end = point + rng.randint(1, SECOND // 5)
        free_at[process] = end
        plan.append((point, call, end, process))
    mine: dict[int, int] = {}
    names: dict[int, list[str]] = {}
    events: list[tuple[int, dict[str, Any]]] = []
    for point, call, end, process in sorted(plan):
        token = mine.get(process, 0)
        f = rng.choice(["renew", "release", "check", "get"]) if token else "acquire"
        asked: dict[str, Any] = {"resource": "r", "ttl_ms": rng.choice([100, 300, 1_000])}
        if claims and f == "acquire":
            asked["claims"] = claims(rng)
            names[process] = [claim[0] for claim in asked["claims"]]
            asked["resource"] = names[process][0]
        elif claims:
            asked["resource"] = rng.choice(names[process])
        if f not in ("acquire", "get"):
            asked["token"] = token
        told = lock.at(point, call, f, asked)
        if f == "acquire" and told["status"] == "OK":
            mine[process] = told["token"]
        elif f == "release" or (f == "renew" and told["status"] != "OK"):
            mine.pop(process, None)
        kind = "ok" if told["status"] == "OK" else "fail"
        common = {"process": process, "f": f, "node": 1}
        events.append((call, {**common, "type": "invoke", "value": asked, "time_ns": call}))
        if rng.random() < unknown:
            mine.pop(process, None)
            events.append((end, {**common, "type": "info", "value": {}, "time_ns": end}))
        else:
            events.append((end, {**common, "type": kind, "value": told, "time_ns": end}))
    return [event for _, event in sorted(events, key=lambda item: item[0])]
