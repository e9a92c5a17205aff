"""Lease worlds: scripted clients, successive leaders, breaking connections and discrete time.

A connection preserves order. After it breaks, the client receives nothing more, but what it sent
may arrive at any later time, or never. A deposed leader carries on until it learns of its
successor. Time advances in steps, for everyone at once. A client's timers fire when the world
chooses, on time or later.
"""

from collections.abc import Sequence
from typing import Any

from raftlock.client.core.core import ClientSession
from raftlock_wire.entry import Entry
from raftlock_wire.ids import NodeId, Term
from tests.verification.checks.invariants import Violation
from tests.verification.explore.claim_rules import FIT, fit_together
from tests.verification.explore.lease_client import Act, Belief, ClientFacts, LeaseClient
from tests.verification.explore.lease_node import LeaseNode, NodeFacts, hello_frame
from tests.verification.explore.lease_state import LeaseBounds, LeaseState, Line
from tests.verification.explore.parts import Parts
from tests.verification.explore.search import Choice, State
from tests.verification.explore.words import act_in_words, answers_in, requests_in

NODES = 3
NO_PART = -1
PROMPT_CHOICES = frozenset({"up", "down", "tick", "agree"})
"""The choices that must happen before time advances, unless a `slow` step is spent."""


class LeaseWorld:
    """A cluster with a leader, clients with open sessions, and every event that can follow."""

    def __init__(self, name: str, *, scripts: Sequence[Sequence[Act]], bounds: LeaseBounds) -> None:
        self.name = name
        self.bounds = f"3 nodes, {len(scripts)} clients, {bounds.words()}"
        self._scripts = scripts
        self._bounds = bounds
        self._nodes: Parts[NodeFacts] = Parts(LeaseNode)
        self._clients: Parts[ClientFacts] = Parts(LeaseClient)
        self._hello = hello_frame(ClientSession.hello("small"))
        self._horizon_us = bounds.step_us * bounds.steps

    # States

    def start(self) -> State:
        """Return the state in which node 1 leads and every client has a session."""
        bounds = self._bounds
        node = self._nodes.built((NodeId(1), bounds.entry_wall_us))
        lines = tuple(
            Line(self._clients.built((c + 1, bounds.session_ttl_ms)), 0, 0, (), (), 0)
            for c in range(len(self._scripts))
        )
        state = LeaseState(
            now_us=0,
            term=1,
            leader=0,
            nodes=(self._nodes.step(node, ("win", Term(1), (), 0)).part, NO_PART, NO_PART),
            agreed=((0, 0),) * NODES,
            stable=0,
            lines=lines,
            late=(),
            elections=bounds.elections,
            moves=bounds.moves,
            slow=bounds.slow,
            conns=0,
            tokens=(),
        )
        state = self._settle(state)
        for c in range(len(lines)):
            state = self._settle(self._connect(state, c, 0))
        return state

    def _settle(self, state: LeaseState) -> LeaseState:
        """Deliver everything in flight, so that the search starts from a quiet state."""
        while True:
            choices = [c for c in self.choices(state) if c[0] in ("up", "down", "agree")]
            if not choices:
                return state
            state = LeaseState(*self.take(state, choices[0]))

    def choices(self, state: State) -> list[Choice]:
        """Return what may happen next."""
        world = LeaseState(*state)
        found: list[Choice] = []
        for c, line in enumerate(world.lines):
            facts = self._clients.facts(line.part)
            if line.down:
                found.append(("down", c))
            if line.up:
                found.append(("up", c))
            if self._may_act(world, c, facts):
                found.append(("act", c))
            if facts.next_us <= world.now_us:
                found.append(("tick", c))
            if world.moves:
                found.append(("move", c))
        found += self._choices_of_nodes(world)
        if world.now_us < self._horizon_us:
            waits = any(choice[0] in PROMPT_CHOICES for choice in found)
            if not waits or world.slow:
                found.append(("time", int(waits)))
        found += [("late", number) for number in range(len(world.late))]
        return found

    def _choices_of_nodes(self, world: LeaseState) -> list[Choice]:
        found: list[Choice] = []
        for i, part in enumerate(world.nodes):
            facts = self._nodes.facts(part) if part != NO_PART else None
            if facts is None or not facts.leads:
                continue
            if world.agreed[i] > (facts.commit_index, facts.answered):
                found.append(("hear", i))
            if i != world.leader:
                found.append(("depose", i))
            elif world.agreed[i] < (len(facts.log), facts.round):
                found.append(("agree",))
                if world.elections:
                    found.append(("accept",))
        if world.elections:
            found += self._elections(world)
        return found

    def _elections(self, world: LeaseState) -> list[Choice]:
        """Return every possible election: the winner, and which prefix of which node's log it has."""
        found: list[Choice] = []
        logs: set[tuple[Entry, ...]] = set()
        fresh = True
        for j, part in enumerate(world.nodes):
            if part == NO_PART:
                # Unused nodes are interchangeable, so only the first is tried.
                if not fresh:
                    continue
                fresh = False
            elif self._nodes.facts(part).leads:
                continue
            logs.clear()
            for i, other in enumerate(world.nodes):
                log = self._nodes.facts(other).log if other != NO_PART else ()
                for keep in range(world.stable, len(log) + 1):
                    if log[:keep] not in logs:
                        logs.add(log[:keep])
                        found.append(("elect", j, i, keep))
        return found

    def _may_act(self, world: LeaseState, c: int, facts: ClientFacts) -> bool:
        script, done = self._scripts[c], world.lines[c].done
        if done >= len(script):
            return False
        verb = script[done].verb
        if verb == "release":
            return bool(facts.beliefs)
        if verb == "give_up":
            return facts.wants > 0
        return verb != "end_softly" or self._held_token(world, script[done].resource) > 0

    def _held_token(self, world: LeaseState, resource: str) -> int:
        """Return the holder's token, for a force-release."""
        for line in world.lines:
            for belief in self._clients.facts(line.part).beliefs:
                if belief.resource == resource:
                    return belief.token
        return 0

    def take(self, state: State, choice: Choice) -> State:
        """Return the state after a choice."""
        world = LeaseState(*state)
        now_us = world.now_us
        match choice:
            case ("time", slow):
                world = world._replace(slow=world.slow - slow)
                world = self._time(world, now_us + self._bounds.step_us)
            case ("up", c):
                line = world.lines[c]
                frame, rest = line.up[0], line.up[1:]
                world = self._with_line(world, c, line._replace(up=rest))
                world = self._to_node(world, line.node, ("frame", line.conn, frame, now_us))
            case ("down", c):
                line = world.lines[c]
                frame = line.down[0]
                world = self._with_line(world, c, line._replace(down=line.down[1:]))
                world = self._to_client(world, c, ("frame", frame, now_us))
            case ("tick", c):
                world = self._to_client(world, c, ("tick", now_us))
            case ("act", c):
                line = world.lines[c]
                act = self._scripts[c][line.done]
                token = self._held_token(world, act.resource)
                world = self._with_line(world, c, line._replace(done=line.done + 1))
                if act.verb == "break":
                    world = self._reconnect(world, c)
                else:
                    world = self._to_client(world, c, ("do", act, token, now_us))
            case ("move", c):
                world = self._reconnect(world._replace(moves=world.moves - 1), c)
            case ("late", number):
                world = self._deliver_delayed(world, number)
            case ("agree",):
                world = self._hear(self._accept(world), world.leader)
            case ("accept",):
                world = self._accept(world)
            case ("hear", i):
                world = self._hear(world, i)
            case ("depose", i):
                world = self._to_node(world, i, ("deposed", Term(world.term), now_us))
            case ("elect", j, i, keep):
                world = self._elect(world, j, self._nodes.facts(world.nodes[i]).log[:keep])
        return self._remember(world)

    def _with_line(self, world: LeaseState, c: int, line: Line) -> LeaseState:
        return world._replace(lines=(*world.lines[:c], line, *world.lines[c + 1 :]))

    def _to_client(self, world: LeaseState, c: int, given: tuple[object, ...]) -> LeaseState:
        line = world.lines[c]
        part, out, _ = self._clients.step(line.part, given)
        return self._with_line(world, c, line._replace(part=part, up=line.up + out))

    def _to_node(self, world: LeaseState, i: int, given: tuple[object, ...]) -> LeaseState:
        part, out, _ = self._nodes.step(world.nodes[i], given)
        world = world._replace(nodes=(*world.nodes[:i], part, *world.nodes[i + 1 :]))
        for conn, frame in out:
            # Frames for a broken connection are dropped.
            for c, line in enumerate(world.lines):
                if line.conn == conn:
                    world = self._with_line(world, c, line._replace(down=(*line.down, frame)))
        return world

    def _time(self, world: LeaseState, now_us: int) -> LeaseState:
        for i, part in enumerate(world.nodes):
            if part != NO_PART:
                world = self._to_node(world, i, ("pass", now_us))
        return world._replace(now_us=now_us)

    def _connect(self, world: LeaseState, c: int, i: int) -> LeaseState:
        """Open a connection.

        The hello is independent of all other events, so it completes at once.
        """
        conn = world.conns + 1
        part, ((_, answer),), _ = self._nodes.step(
            world.nodes[i], ("open", conn, self._hello, world.now_us)
        )
        world = world._replace(conns=conn, nodes=(*world.nodes[:i], part, *world.nodes[i + 1 :]))
        line = world.lines[c]._replace(node=i, conn=conn, up=(), down=())
        world = self._with_line(world, c, line)
        world = self._to_client(world, c, ("connected", answer, world.now_us))
        if not self._clients.facts(line.part).session and not line.done:
            # On the first connection, open the session with an acquire that is immediately given
            # up.
            world = self._open_session(world, c)
        return world

    def _open_session(self, world: LeaseState, c: int) -> LeaseState:
        act = Act("acquire", f"own {c + 1}", 1_000)
        world = self._to_client(world, c, ("do", act, 0, world.now_us))
        return self._to_client(world, c, ("do", Act("give_up"), 0, world.now_us))

    def _reconnect(self, world: LeaseState, c: int) -> LeaseState:
        """Break a client's connection, and reconnect it to the leader."""
        line = world.lines[c]
        if line.up:
            world = world._replace(late=(*world.late, (line.node, line.conn, line.up)))
        world = self._to_client(world, c, ("disconnected", world.now_us))
        return self._connect(world, c, world.leader)

    def _deliver_delayed(self, world: LeaseState, number: int) -> LeaseState:
        i, conn, frames = world.late[number]
        rest = ((i, conn, frames[1:]),) if frames[1:] else ()
        world = world._replace(late=(*world.late[:number], *rest, *world.late[number + 1 :]))
        if self._nodes.facts(world.nodes[i]).leads:
            return self._to_node(world, i, ("frame", conn, frames[0], world.now_us))
        # A follower forwards the frame, at most once (R7).
        given = ("forwarded", NodeId(i + 1), conn, frames[0], world.now_us)
        return self._to_node(world, world.leader, given)

    def _accept(self, world: LeaseState) -> LeaseState:
        i = world.leader
        facts = self._nodes.facts(world.nodes[i])
        agreed = (*world.agreed[:i], (len(facts.log), facts.round), *world.agreed[i + 1 :])
        return world._replace(agreed=agreed, stable=max(world.stable, len(facts.log)))

    def _hear(self, world: LeaseState, i: int) -> LeaseState:
        return self._to_node(world, i, ("heard", *world.agreed[i], world.now_us))

    def _elect(self, world: LeaseState, j: int, log: tuple[Entry, ...]) -> LeaseState:
        term = world.term + 1
        if world.nodes[j] == NO_PART:
            part = self._nodes.built((NodeId(j + 1), self._bounds.entry_wall_us))
            world = world._replace(nodes=(*world.nodes[:j], part, *world.nodes[j + 1 :]))
        agreed = (*world.agreed[:j], (0, 0), *world.agreed[j + 1 :])
        world = world._replace(term=term, leader=j, elections=world.elections - 1, agreed=agreed)
        return self._to_node(world, j, ("win", Term(term), log, world.now_us))

    # Properties

    def _believed(self, world: LeaseState) -> list[tuple[Belief, int]]:
        """Return every claim that a client currently relies on, with the client."""
        return [
            (belief, c)
            for c, line in enumerate(world.lines)
            for belief in self._clients.facts(line.part).beliefs
            if world.now_us < belief.deadline_us
        ]

    def _remember(self, world: LeaseState) -> LeaseState:
        """Record new tokens. Raise Violation if a client relies on a superseded one (P5)."""
        tokens = dict(world.tokens)
        before = dict(tokens)
        for (resource, _, limit, token, _), c in self._believed(world):
            exclusive = limit == 1
            superseding = before.get(resource, (0, 0))[0 if exclusive else 1]
            if token < superseding:
                raise Violation(
                    "tokens grow",
                    f"c{c + 1} relies on {resource} {token}, but {superseding} was already held",
                )
            largest, written = tokens.get(resource, (0, 0))
            tokens[resource] = (max(largest, token), max(written, token) if exclusive else written)
        return world._replace(tokens=tuple(sorted(tokens.items()))) if tokens != before else world

    def check(self, state: State) -> None:
        """Check the clients' locks against each other, and against every node's table."""
        world = LeaseState(*state)
        believed = self._believed(world)
        for resource in {belief.resource: None for belief, _ in believed}:
            holders = [(belief, c) for belief, c in believed if belief.resource == resource]
            if not fit_together((belief.weight, belief.limit) for belief, _ in holders):
                who = " and ".join(f"c{c + 1} ({belief.token})" for belief, c in holders)
                exclusive = all(belief.limit == 1 for belief, _ in holders)
                raise Violation(
                    "one holder" if exclusive else FIT, f"{resource} is relied on by {who}"
                )
        for i, part in enumerate(world.nodes):
            if part == NO_PART:
                continue
            facts = self._nodes.facts(part)
            if facts.broken:
                raise Violation(facts.broken.invariant, f"on node {i + 1}, {facts.broken.text}")
            if facts.forgotten and i == world.leader:
                raise Violation("no orphans", f"node {i + 1} has no timer for {facts.forgotten}")
            shown = {(grant.resource, grant.token) for grant in facts.grants}
            for (resource, _, _, token, _), c in believed:
                if facts.token >= token and (resource, token) not in shown:
                    raise Violation(
                        "never early",
                        f"node {i + 1} has ended {resource} {token}, but c{c + 1} still relies on it",
                    )
        self._check_orphans(world)

    def _check_orphans(self, world: LeaseState) -> None:
        """Check that, in a quiet state, each client knows of all its grants and waiters (guarantee 7)."""
        facts = self._nodes.facts(world.nodes[world.leader])
        if not facts.serving or world.agreed[world.leader] < (len(facts.log), facts.round):
            return
        if facts.commit_index < len(facts.log) or world.late:
            return
        for line in world.lines:
            client = self._clients.facts(line.part)
            quiet = line.node == world.leader and not (line.up or line.down or client.busy)
            if not quiet or client.next_us <= world.now_us or not client.session:
                continue
            known = {belief.token for belief in client.beliefs}
            for grant in facts.grants:
                if grant.session == client.session and grant.token not in known:
                    raise Violation(
                        "no orphans",
                        f"{grant.resource} {grant.token} is granted to a client that does not know of it",
                    )
            for session, resource in facts.waiting:
                if session == client.session:
                    raise Violation(
                        "no orphans", f"a client with no pending acquire is queued for {resource}"
                    )

    def canonical(self, state: State) -> tuple[Any, ...]:
        """Return the state as plain tuples.

        `_elections` already removes the symmetry of unused nodes.
        """
        world = LeaseState(*state)
        return (*state[:6], tuple([tuple(line) for line in world.lines]), *state[7:])

    # Reporting

    def runs(self) -> int:
        """Return how often the code under test was run."""
        return self._nodes.runs + self._clients.runs

    def words(self, state: State, choice: Choice) -> str:
        """Describe a choice, including the frame that it delivers."""
        world = LeaseState(*state)
        at = f"{world.now_us // 1_000} ms"
        match choice:
            case ("time", _):
                return f"time advances to {(world.now_us + self._bounds.step_us) // 1_000} ms"
            case ("up", c):
                line = world.lines[c]
                return (
                    f"{at}: node {line.node + 1} receives from c{c + 1}: {requests_in(line.up[0])}"
                )
            case ("down", c):
                return f"{at}: c{c + 1} receives: {answers_in(world.lines[c].down[0])}"
            case ("tick", c):
                return f"{at}: c{c + 1}'s timers fire"
            case ("act", c):
                act = self._scripts[c][world.lines[c].done]
                return f"{at}: c{c + 1} calls {act_in_words(act)}"
            case ("move", c):
                return f"{at}: the connection of c{c + 1} breaks; it connects to node {world.leader + 1}"
            case ("late", number):
                i, _, frames = world.late[number]
                return f"{at}: node {i + 1} receives a delayed frame: {requests_in(frames[0])}"
            case ("agree",):
                return (
                    f"{at}: a majority acknowledges, and node {world.leader + 1} receives the acks"
                )
            case ("accept",):
                return f"{at}: a majority acknowledges; the acks to node {world.leader + 1} are in flight"
            case ("hear", i):
                return f"{at}: node {i + 1} receives the majority's acks"
            case ("depose", i):
                return f"{at}: node {i + 1} learns that it was deposed"
            case ("elect", j, i, keep):
                return f"{at}: node {j + 1} is elected, with {keep} entries of node {i + 1}"
        return str(choice)
