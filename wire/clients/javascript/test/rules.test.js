/**
 * What "The client" and the rules of wire/PROTOCOL.md bind a client to, on a node that answers as
 * the test says.
 */

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import os from "node:os";
import { duplexPair } from "node:stream";
import { test } from "node:test";
import { Clock } from "../src/clock.js";
import {
  BadRequest,
  Client,
  LockLost,
  NotAcquired,
  OutcomeUnknown,
  Unavailable,
} from "../src/index.js";
import { Event, Op, State, Status } from "../src/wire/protocol.js";
import { FakeClock, FakeNode, FREE, ruled, settle, settled } from "./fake.js";

const { OK, OFFERED, QUEUED, HELD, NOT_HELD, ENDING, SESSION_EXPIRED, NO_QUORUM, UNKNOWN } = Status;
const TTL = 1_000;
const MARGIN = TTL / 100 + 5;

const grant =
  (token, count = 0) =>
  () => [OK, true, count, token, 4];
const info = (token, state, [session, slot, n] = [7, 0, 1]) => [
  "x",
  state,
  token,
  4,
  "me",
  session,
  slot,
  n,
  0,
  1,
  "",
  "",
  null,
  0,
  null,
];
const item = (status, ...fields) => [
  OK,
  ![NO_QUORUM, UNKNOWN].includes(status),
  [[status, ...fields]],
];

ruled(
  "a lease counts from its first attempt, and a repeated one is renewed at once",
  async ({ node, clock, client }) => {
    let attempts = 0;
    node.script[Op.ACQUIRE] = () =>
      (attempts += 1) === 1 ? [UNKNOWN, false] : [OK, true, 0, 50, 4];
    const begun = clock.now();
    const lock = await settled(clock, client.acquire("x", { ttl: TTL }), 1);

    assert.equal(lock.lease.deadline, begun + TTL - MARGIN);
    assert.ok(clock.now() > begun);
    await clock.advance(1);
    assert.deepEqual(node.asked(Op.RENEW), [[[["x", 50]]]]);
    const keys = node.asked(Op.ACQUIRE).map((fields) => JSON.stringify(fields));
    assert.deepEqual([keys.length, new Set(keys).size], [2, 1]);
  },
);

ruled("a repeated acquire is the same, whatever its caller does with the metadata", async (it) => {
  const { node, clock, client } = it;
  const metadata = { step: "one" };
  node.script[Op.ACQUIRE] = () => {
    metadata.step = "two";
    return node.asked(Op.ACQUIRE).length === 1 ? [UNKNOWN, false] : [OK, true, 0, 50, 4];
  };
  await settled(clock, client.acquire("x", { metadata }));

  const sent = node.asked(Op.ACQUIRE).map((fields) => fields.at(-1));
  assert.deepEqual(sent, [{ step: "one" }, { step: "one" }]);
});

ruled(
  "a grant that is answered after its own deadline is taken up by a RENEW, and counts from that",
  async ({ node, clock, client }) => {
    let attempts = 0;
    node.script[Op.ACQUIRE] = () => ((attempts += 1) === 1 ? null : [OK, true, 0, 50, 4]);
    node.script[Op.RENEW] = () => item(OK, null, 5, TTL, TTL);
    const lock = await settled(clock, client.acquire("x", { ttl: TTL }), 1, 5_000);

    assert.equal(lock.lease.rev, 5);
    assert.ok(lock.lease.deadline > 2_000);
  },
);

ruled(
  "a lock that nobody renews is lost at its deadline, and no answer after it saves it",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = grant(50);
    const lock = await settled(clock, client.acquire("x", { ttl: TTL }));
    const { deadline } = lock.lease;
    // The process is frozen: no timer is called, and the answer is there before any.
    clock.freeze(deadline - clock.now());
    lock.lease.renewed({ status: OK, rev: 9, ttl_ms: TTL }, deadline - 1);

    assert.deepEqual([lock.held, lock.lost, lock.remaining], [false, true, 0]);
    assert.ok(lock.signal.reason instanceof LockLost);
    await settle();
    assert.deepEqual(node.asked(Op.RELEASE), []);
  },
);

ruled(
  "a lock that was lost is released once the work under it has ended, not before",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = grant(50);
    let finish;
    const work = client.withLock("x", { ttl: TTL }, () => new Promise((done) => (finish = done)));
    work.catch(() => {}); // Looked at below, when it has ended.
    while (!finish) await settle();
    await clock.advance(TTL);
    const during = [client.router.first.holder.leases.size, node.asked(Op.RELEASE)];
    finish();
    const error = await settled(clock, work);
    await settle();

    assert.deepEqual(during, [0, []]);
    assert.deepEqual([error.name, node.asked(Op.RELEASE)], ["LockLost", [["x", 50]]]);
  },
);

ruled(
  "the timer of a deadline aborts the signal, not sooner and not later",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = grant(50);
    const lock = await settled(clock, client.acquire("x", { ttl: TTL }));
    const left = lock.lease.deadline - clock.now();
    await clock.advance(left - 1);
    const before = lock.signal.aborted;
    await clock.advance(1);

    assert.deepEqual([before, lock.signal.aborted], [false, true]);
  },
);

ruled(
  "a renewal counts from when it was sent, however late its answer comes",
  async ({ node, clock, client }) => {
    let answer;
    node.script[Op.ACQUIRE] = grant(50);
    node.script[Op.RENEW] = () =>
      new Promise((resolve) => (answer = () => resolve(item(OK, null, 4, TTL, TTL))));
    const lock = await settled(clock, client.acquire("x", { ttl: TTL }));
    const begun = clock.now();
    await clock.advance(TTL / 3 + 200);
    answer();
    await settle();

    assert.equal(lock.lease.deadline, begun + TTL / 3 + TTL - MARGIN);
  },
);

ruled("a lease that was granted late is renewed in time", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE] = () => clock.sleep(700).then(grant(50));
  node.script[Op.RENEW] = () => item(OK, null, 4, TTL, TTL);
  const lock = await settled(clock, client.acquire("x", { ttl: TTL }));
  await clock.advance(10 * TTL);

  assert.ok(lock.held);
});

ruled("a session is kept alive in time by a node that answers late", async (it) => {
  const { node, clock, client } = it;
  client.sessionTtl = TTL;
  node.script[Op.OPEN_SESSION] = () => clock.sleep(500).then(() => [OK, true, 7, TTL, 0]);
  node.script[Op.KEEP_ALIVE] = () => clock.sleep(400).then(() => [OK, true, 0]);
  node.script[Op.ACQUIRE] = grant(50);
  const lock = await settled(clock, client.acquire("x", { ttl: 0 }));
  await clock.advance(10 * TTL);

  assert.ok(lock.held);
});

for (const [status, fields] of [
  [NO_QUORUM, ["no leader"]],
  [UNKNOWN, []],
]) {
  ruled(
    `a renewal that is not final (${status}) is asked again and loses nothing`,
    async ({ node, clock, client }) => {
      node.script[Op.ACQUIRE] = grant(50);
      node.script[Op.RENEW] = () =>
        node.asked(Op.RENEW).length < 3 ? item(status) : item(OK, null, 4, TTL, TTL);
      const lock = await settled(clock, client.acquire("x", { ttl: TTL }));
      const { deadline } = lock.lease;
      await clock.advance(TTL / 3 + 60);

      assert.equal(node.asked(Op.RENEW).length, 3);
      assert.ok(lock.held && lock.lease.deadline > deadline, fields.join());
    },
  );
}

ruled("a process that slept past its deadlines extends nothing", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.ACQUIRE] = grant(50);
  await settled(clock, client.acquire("x", { ttl: TTL }));
  const before = node.requests.length;
  clock.freeze(20_000);
  await clock.advance(0);

  const extending = node.requests.slice(before).map(([op]) => op);
  assert.deepEqual(extending, [Op.CLOSE_SESSION]);
});

ruled("a lock that was lost is not renewed with others after an outage", async (it) => {
  const { node, clock, client } = it;
  const ttls = { short: TTL, long: 60_000 };
  node.script[Op.ACQUIRE] = (_session, slot, _n, name) => [OK, true, 0, name.length, slot];
  node.script[Op.RENEW] = (leases) => [
    OK,
    true,
    leases.map(([name]) => [OK, null, 4, ttls[name], ttls[name]]),
  ];
  for (const [name, ttl] of Object.entries(ttls)) await client.acquire(name, { ttl });
  // From 18 s on the long one is due with the short one.
  await clock.advance(17_990);
  node.connect = () => duplexPair()[0];
  node.drop();
  await clock.advance(7_000);
  const before = node.asked(Op.RENEW).length;
  delete node.connect;
  await clock.advance(3_000);

  assert.deepEqual(node.asked(Op.RENEW).slice(before), [[[["long", 4]]]]);
});

ruled("a renewal that is ENDING freezes the deadline for good", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE] = grant(50);
  node.script[Op.RENEW] = () => item(ENDING, null, 4, TTL, TTL);
  const lock = await settled(clock, client.acquire("x", { ttl: TTL }));
  const { deadline } = lock.lease;
  await clock.advance(TTL / 3 + 1);
  lock.lease.renewed({ status: OK, rev: 9, ttl_ms: TTL }, clock.now());

  assert.deepEqual([lock.held, lock.lease.deadline], [true, deadline]);
});

ruled(
  "a refusal that is not final ends an acquire of a single attempt, and no CANCEL is needed",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () => [Status.QUOTA_EXCEEDED, false, "slots", 1];
    const error = await settled(clock, client.acquire("x"));

    assert.deepEqual([error.name, node.asked(Op.CANCEL)], ["QuotaExceeded", []]);
  },
);

ruled("a request denied by the access file throws Forbidden at once", async (it) => {
  const { node, clock, client } = it;
  const refused = [Status.FORBIDDEN, false, "not for you"];
  node.script[Op.DESCRIBE] = node.script[Op.ACQUIRE] = () => refused;
  const errors = [await settled(clock, client.get("x")), await settled(clock, client.acquire("x"))];
  node.script[Op.OPEN_SESSION] = () => [Status.UNAUTHENTICATED, false, "who are you"];
  client.router.first.holder.session.end("it is over", false);
  client.router.first.holder.session = undefined;
  errors.push(await settled(clock, client.acquire("x")));

  assert.deepEqual(
    errors.map(({ name, message }) => [name, message]),
    [
      ["Forbidden", "not for you"],
      ["Forbidden", "not for you"],
      ["Unauthenticated", "who are you"],
    ],
  );
  assert.equal(node.asked(Op.ACQUIRE).length, 1);
});

ruled("a wrong access key is an authentication error, at once", async ({ node, clock, client }) => {
  node.script[Op.HELLO] = () => [Status.UNAUTHENTICATED, false, "who is that"];
  const errors = [
    await settled(clock, client.acquire("x", { wait: 3_600_000 })),
    await settled(clock, client.get("x")),
  ];
  const took = clock.now();
  delete node.script[Op.HELLO];

  for (const error of errors) assert.match(String(error), /^Unauthenticated: .*who is that/);
  assert.ok(took < 100, String(took));
  assert.deepEqual(await settled(clock, client.list().next()), { done: true, value: undefined });
});

/** A client of these nodes in memory, which tries the first endpoint first. */
function clientOf(nodes, endpoints, clock) {
  const connect = (address) => nodes[address].connect();
  return new Client({ endpoints, clock, random: () => 0.99, connect });
}

test("a key that one node does not know yet is no error", async () => {
  const [behind, current, clock] = [new FakeNode(), new FakeNode(), new FakeClock()];
  behind.script[Op.HELLO] = () => [Status.UNAUTHENTICATED, false, "who is that"];
  const client = clientOf({ "behind:1": behind, "fake:1": current }, "behind:1,fake:1", clock);
  const page = await settled(clock, client.list().next());
  client.router.first.cluster.close("the test is over");

  assert.deepEqual([behind.asked(Op.HELLO).length, page.done], [1, true]);
});

test("a learnt address does not lead into another cluster", async () => {
  const [copy, original, clock] = [new FakeNode(), new FakeNode(), new FakeClock()];
  const hello = (id) => (_min, _max, wanted) =>
    [null, id].includes(wanted)
      ? [OK, true, 1, id, 1, [[1, "original:1"]], {}]
      : [Status.BAD_REQUEST, false, "cluster_id", "another cluster"];
  copy.script[Op.HELLO] = hello("restored");
  original.script[Op.HELLO] = hello("production");
  const nodes = { "copy:1": copy, "original:1": original };
  const client = clientOf(nodes, "copy:1", clock);
  await settled(clock, client.get("x"));
  delete nodes["copy:1"];
  copy.drop();
  const error = await settled(clock, client.get("x"), 100);
  client.router.first.cluster.close("the test is over");

  assert.ok(error instanceof Unavailable, String(error));
  assert.deepEqual([...new Set(original.requests.map(([op]) => op))], [Op.HELLO]);
});

ruled(
  "after more than one attempt a refusal that is not final is reported only once a CANCEL is answered",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () =>
      node.asked(Op.ACQUIRE).length === 1
        ? [UNKNOWN, false]
        : [Status.QUOTA_EXCEEDED, false, "slots", 1];
    const error = await settled(clock, client.acquire("x"));

    assert.deepEqual([error.name, node.asked(Op.CANCEL)], ["QuotaExceeded", [[7, 0, 1]]]);
  },
);

ruled(
  "an acquire without an answer is cancelled until that is final; meanwhile its slot stays taken",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = (_s, _slot, _n, name) =>
      name === "x" ? [UNKNOWN, false] : [OK, true, 0, 51, 4];
    node.script[Op.CANCEL] = () => [UNKNOWN, false];
    node.script[Op.RENEW] = () => item(OK, null, 4, 60_000, 60_000);
    const error = await settled(clock, client.acquire("x"), 50);
    const other = await settled(clock, client.acquire("y", { ttl: 60_000 }));
    node.script[Op.CANCEL] = () => [Status.CANCELLED, true, 0, 2, 50];
    await clock.advance(1_000);
    const free = client.router.first.holder.session.acquires.size;

    assert.ok(error instanceof OutcomeUnknown && error.cause instanceof Unavailable, String(error));
    assert.deepEqual([other.token, free], [51, 0]);
    assert.deepEqual(node.asked(Op.ACQUIRE).at(-1).slice(0, 4), [7, 1, 1, "y"]);
  },
);

ruled("a slot is used again with a larger n", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE] = () => [HELD, true, 0, "you", 49, 1];
  const errors = [
    await settled(clock, client.acquire("x")),
    await settled(clock, client.acquire("x")),
  ];

  assert.deepEqual(
    node.asked(Op.ACQUIRE).map((fields) => fields.slice(0, 3)),
    [
      [7, 0, 1],
      [7, 0, 2],
    ],
  );
  assert.ok(
    errors.every(
      (error) => error instanceof NotAcquired && error.owner === "you" && error.holderToken === 49,
    ),
  );
});

ruled(
  "an offer is held once its RENEW is answered, and not before",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () => [QUEUED, false, 0, 1];
    node.script[Op.RENEW] = () =>
      node.asked(Op.RENEW).length === 1 ? item(UNKNOWN) : item(OK, null, 6, TTL, TTL);
    const acquiring = client.acquire("x", { ttl: TTL, wait: 60_000 });
    while (node.asked(Op.ACQUIRE).length === 0) await settle();
    await settle();
    node.push(Event.OFFERED, 7, 1, 0, 1, "x", 50, 5);
    const lock = await settled(clock, acquiring);

    assert.deepEqual([lock.token, lock.lease.rev, node.asked(Op.RENEW).length], [50, 6, 2]);
  },
);

ruled("an offer whose RENEW is answered after its lease ends is not yet held", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.ACQUIRE] = () => [OFFERED, true, 0, 50, 5];
  node.script[Op.RENEW] = () =>
    clock
      .sleep(node.asked(Op.RENEW).length === 1 ? TTL : 0)
      .then(() => item(OK, null, 6, TTL, TTL));
  const lock = await settled(clock, client.acquire("x", { ttl: TTL, wait: 60_000 }));

  assert.deepEqual([lock.held, node.asked(Op.RENEW).length], [true, 2]);
});

/** Queue an acquire, push `events` after `ms`, and return its lock. */
async function served({ node, clock, client }, options, ms, ...events) {
  node.script[Op.ACQUIRE] = () => [QUEUED, false, 0, 1];
  node.script[Op.RENEW] = () => item(OK, 2, 6, options.ttl, TTL);
  const acquiring = client.withLock("x", { ...options, wait: 60_000 }, (lock) => ({
    deadline: lock.lease.deadline,
    renewals: node.asked(Op.RENEW).length,
  }));
  while (node.asked(Op.ACQUIRE).length === 0) await settle();
  await clock.advance(ms);
  for (const event of events) node.push(...event);
  await settle();
  return await acquiring;
}
const turn = (...held) => [Event.OFFERED, 7, 1, 0, 1, "x", 50, 5, ...held];

ruled("a grant after a short wait counts from the first attempt, without a RENEW", async (it) => {
  const deadline = it.clock.now() + TTL - MARGIN;

  assert.deepEqual(await served(it, { ttl: TTL }, 300, turn(true)), { deadline, renewals: 0 });
});

for (const [what, ms, event] of [
  ["a grant with under half its TTL left", 500, turn(true)],
  ["an offer", 0, turn(false)],
  ["an older server's offer", 0, turn()],
]) {
  ruled(`${what} is renewed before its block begins`, async (it) => {
    const deadline = it.clock.now() + ms + TTL - MARGIN;

    assert.deepEqual(await served(it, { ttl: TTL }, ms, event), { deadline, renewals: 1 });
  });
}

for (const later of [[], [[Event.LOST, 7, 2, "y", 49]]]) {
  ruled(`a session-bound grant is renewed first if ${later.length} events overtook it`, async (it) => {
    assert.equal((await served(it, { ttl: 0 }, 0, ...later, turn(true))).renewals, later.length);
  });
}

ruled("an offer that passed to another waiter is requested again", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.ACQUIRE] = (_session, _slot, n) =>
    n === 1 ? [OFFERED, true, 0, 50, 5] : [OK, true, 0, 51, 6];
  node.script[Op.RENEW] = () => item(NOT_HELD, 0);
  const lock = await settled(clock, client.acquire("x", { wait: 60_000 }));

  assert.equal(lock.token, 51);
});

ruled(
  "a wait goes on in the next session after an outage, for as long as is left of it",
  async (it) => {
    const { node, clock, client } = it;
    node.script[Op.ACQUIRE] = (session) =>
      session === 7 ? [QUEUED, false, 0, 1] : [OK, true, 0, 50, 4];
    const acquiring = client.acquire("x", { ttl: TTL, wait: 60_000 });
    while (node.asked(Op.ACQUIRE).length === 0) await settle();
    const { script } = node;
    node.script = {};
    await clock.advance(20_000);
    node.script = { ...script, [Op.OPEN_SESSION]: () => [OK, true, 8, 10_000, 0] };
    const lock = await settled(clock, acquiring);

    const [first, second] = node.asked(Op.ACQUIRE);
    assert.deepEqual([lock.token, first[6], node.asked(Op.ACQUIRE).length], [50, 60_000, 2]);
    assert.ok(second[6] <= 40_000, `it waits for ${second[6]} ms more`);
    assert.deepEqual(node.asked(Op.CANCEL).at(-1), [7, 0, 1]);
  },
);

ruled(
  "an OFFERED event that came before the answer QUEUED is not forgotten",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () => {
      node.push(Event.OFFERED, 7, 1, 0, 1, "x", 50, 5);
      return [QUEUED, false, 0, 1];
    };
    node.script[Op.RENEW] = () => item(OK, null, 6, TTL, TTL);
    const lock = await settled(clock, client.acquire("x", { ttl: TTL, wait: 60_000 }));

    assert.equal(lock.token, 50);
  },
);

ruled(
  "a lost event shows as a gap in the count: the acquire is asked again under its key",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () =>
      node.asked(Op.ACQUIRE).length === 1 ? [QUEUED, false, 0, 1] : [OFFERED, true, 1, 50, 5];
    node.script[Op.KEEP_ALIVE] = () => [OK, true, 1];
    node.script[Op.RENEW] = () => item(OK, null, 6, TTL, TTL);
    const lock = await settled(clock, client.acquire("x", { ttl: TTL, wait: 60_000 }), 100);

    assert.deepEqual(
      [lock.token, client.router.first.holder.session.seen, node.asked(Op.LIST)],
      [50, 1, [[2, 7, "", 1_000, false]]],
    );
    const [first, second] = node.asked(Op.ACQUIRE);
    assert.deepEqual(first, second);
  },
);

ruled(
  "a client that waits in a queue connects again at once when its connection is lost",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () => [QUEUED, false, 0, 1];
    client.acquire("x", { wait: 60_000 }).catch(() => {});
    while (node.asked(Op.ACQUIRE).length === 0) await settle();
    await settle();
    node.drop();
    await settle();
    await clock.advance(50);

    assert.deepEqual(
      [node.asked(Op.ATTACH).length, node.asked(Op.KEEP_ALIVE).length >= 1],
      [1, true],
    );
  },
);

for (const [what, answer] of [
  ["know no leader", () => [NO_QUORUM, false, "no leader"]],
  ["hang up", (node) => node.drop()],
]) {
  ruled(`nodes that ${what} get few connections, however much is asked`, async (it) => {
    const { node, clock, client } = it;
    let opened = 0;
    node.connect = () => {
      opened += 1;
      return FakeNode.prototype.connect.call(node);
    };
    node.script[Op.DESCRIBE] = () => answer(node);
    const asking = Array.from({ length: 100 }, () => client.get("x").catch((error) => error));
    await settle();
    await clock.advance(3_000);
    const during = opened;
    node.script[Op.DESCRIBE] = () => FREE;
    await clock.advance(1_000);

    assert.ok(during <= 15, `${during} connections`);
    assert.deepEqual(new Set(await Promise.all(asking)), new Set([null]));
  });
}

ruled("a node that answers no ATTACH is left, and another one keeps the session", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.ACQUIRE] = grant(50);
  const lock = await settled(clock, client.acquire("x", { ttl: 0 }));
  const hanging = new FakeNode();
  hanging.script = {};
  node.connect = () => {
    delete node.connect; // Only the next connection goes there.
    return hanging.connect();
  };
  node.drop();
  await clock.advance(15_000);

  assert.deepEqual([lock.held, hanging.asked(Op.ATTACH).length], [true, 1]);
});

ruled(
  "a gap: of the locks in the session the list says which are lost, and which end and keep their deadline",
  async ({ node, clock, client }) => {
    let token = 49;
    node.script[Op.ACQUIRE] = () => [OK, true, 0, (token += 1), 4];
    const [gone, ending, kept] = [
      await settled(clock, client.acquire("gone", { ttl: 0 })),
      await settled(clock, client.acquire("ending", { ttl: 0 })),
      await settled(clock, client.acquire("kept", { ttl: 0 })),
    ];
    const { alive } = client.router.first.holder.session;
    node.script[Op.KEEP_ALIVE] = () => [OK, true, 2];
    node.script[Op.LIST] = () => [
      OK,
      true,
      0,
      [info(ending.token, State.ENDING), info(kept.token, State.HELD)],
      "",
    ];
    await clock.advance(4_000);

    assert.deepEqual([gone.lost, ending.held, kept.held], [true, true, true]);
    assert.deepEqual([ending.lease.deadline, kept.lease.deadline > alive], [alive, true]);
  },
);

ruled(
  "a gap whose list fails extends nothing: the session ends at its deadline, in doubt, and is closed",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = grant(50);
    const lock = await settled(clock, client.acquire("x", { ttl: 0 }));
    const { alive } = client.router.first.holder.session;
    node.script[Op.KEEP_ALIVE] = () => [OK, true, 1];
    node.script[Op.LIST] = () => [UNKNOWN, false];
    await clock.advance(alive - clock.now() - 1);
    const before = lock.held;
    await clock.advance(1);

    assert.deepEqual([before, lock.held, lock.lost], [true, false, true]);
    assert.deepEqual(node.asked(Op.CLOSE_SESSION), [[7]]);
    const keptAlive = node.asked(Op.KEEP_ALIVE).length;
    await clock.advance(60_000);
    assert.equal(node.asked(Op.KEEP_ALIVE).length, keptAlive);
  },
);

ruled(
  "a grant in a session that something happened to is asked again before it is believed",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () => {
      if (node.asked(Op.ACQUIRE).length > 1) return [OK, true, 2, 50, 4];
      node.push(Event.LOST, 7, 1, "other", 10);
      node.push(Event.LOST, 7, 2, "x", 50);
      return [OK, true, 0, 50, 4];
    };
    const lock = await settled(clock, client.acquire("x", { ttl: 0 }));

    assert.deepEqual([lock.held, node.asked(Op.ACQUIRE).length], [true, 2]);
  },
);

const expiredOnce = (node) => () =>
  node.asked(Op.ACQUIRE).length === 1 ? [SESSION_EXPIRED, true] : [HELD, true, 0, "you", 49, 1];

ruled(
  "rule R9: after SESSION_EXPIRED a grant under this very key is released before 'not acquired' is said",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = expiredOnce(node);
    node.script[Op.GET] = () => [OK, true, 0, info(50, State.HELD, [7, 0, 1])];
    const error = await settled(clock, client.acquire("x"));

    assert.ok(error instanceof NotAcquired);
    assert.deepEqual([node.asked(Op.GET), node.asked(Op.RELEASE)], [[["x", false]], [["x", 50]]]);
  },
);

for (const [what, key, state] of [
  ["another key", [7, 0, 2], State.HELD],
  ["a waiter", [7, 0, 1], State.WAITING],
]) {
  ruled(`rule R9: ${what} is not its own and is left alone`, async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = expiredOnce(node);
    node.script[Op.GET] = () => [OK, true, 0, info(50, state, key)];
    const error = await settled(clock, client.acquire("x"));

    assert.ok(error instanceof NotAcquired);
    assert.deepEqual(node.asked(Op.RELEASE), []);
  });
}

ruled(
  "an event of a session that it does not know changes nothing",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = grant(50);
    const lock = await settled(clock, client.acquire("x", { ttl: 0 }));
    node.push(Event.LOST, 99, 1, "x", 50);
    node.push(Event.SESSION_ENDED, 99, 0);
    node.push(99, "an event of a later version");
    await settle();

    assert.deepEqual(
      [lock.held, client.router.first.holder.session.seen, client.router.first.holder.session.over],
      [true, 0, false],
    );
  },
);

ruled(
  "a session that ended takes the locks that live in it, and no others",
  async ({ node, clock, client }) => {
    let token = 49;
    node.script[Op.ACQUIRE] = () => [OK, true, 0, (token += 1), 4];
    const own = await settled(clock, client.acquire("own", { ttl: 60_000 }));
    const inSession = await settled(clock, client.acquire("in", { ttl: 0 }));
    node.push(Event.SESSION_ENDED, 7, 0);
    await settle();
    node.script[Op.OPEN_SESSION] = () => [OK, true, 8, 10_000, 0];
    const next = await settled(clock, client.acquire("next", { ttl: 0 }));

    assert.deepEqual([own.held, inSession.held, next.held], [true, false, true]);
    assert.deepEqual(
      [node.asked(Op.ACQUIRE).at(-1).slice(0, 3), client.router.first.holder.session.id],
      [[8, 0, 1], 8],
    );
  },
);

ruled("a lock that was released leaves nothing behind", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE] = grant(50);
  const remains = () => [
    getEventListeners(client.router.first.holder.session.ending.signal, "abort").length,
    client.router.first.holder.session.acquires.size,
    client.router.first.holder.leases.size,
    clock.timers.size,
  ];
  const found = [];
  for (let round = 0; round < 3; round += 1) {
    const lock = await settled(clock, client.acquire("x", { ttl: TTL }));
    await settled(clock, lock.release());
    found.push(remains());
  }

  assert.deepEqual(found, [found[0], found[0], found[0]]);
});

ruled(
  "a request that says that the session is not attached is asked again after an ATTACH",
  async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () =>
      node.asked(Op.ACQUIRE).length === 1
        ? [Status.BAD_REQUEST, false, "session", "not attached"]
        : [OK, true, 0, 50, 4];
    const lock = await settled(clock, client.acquire("x", { ttl: TTL }), 1);

    assert.deepEqual([lock.token, node.asked(Op.ATTACH).length], [50, 1]);
  },
);

ruled(
  "a wrong field is an error at its caller, which names it, and nothing is sent",
  async ({ node, client }) => {
    const errors = await Promise.all([
      client.acquire("x", { ttl: 10 }).catch((error) => error),
      client.acquire("", {}).catch((error) => error),
      client.acquire("x", { wait: -1 }).catch((error) => error),
      client.acquire("x", { metadata: { a: 1 } }).catch((error) => error),
    ]);

    assert.ok(errors.every((error) => error instanceof BadRequest));
    assert.deepEqual(
      errors.map(({ field }) => field),
      ["ttl", "name", "wait", "metadata"],
    );
    assert.match(errors[0].message, /10 is not an integer from 100 to 86400000/);
    assert.deepEqual(node.requests, []);
  },
);

test("a pending promise does not retain abandoned waiters", async () => {
  const clock = new FakeClock();
  let kept = 0;
  const pending = new Promise(() => {});
  pending.then = () => (kept += 1);
  for (let caller = 0; caller < 5; caller += 1) {
    const waiting = clock.within(pending, 10);
    await clock.advance(10);
    await waiting;
  }

  assert.equal(kept, 1);
});

test("the clock goes on while the machine sleeps", () => {
  let [monotonic, uptime] = [5_000, 90_000];
  const clock = new Clock({ monotonic: () => monotonic, uptime: () => uptime });
  const before = clock.now();
  uptime += 60_000;
  monotonic += 1;
  uptime += 1;
  const elapsed = clock.now() - before;
  monotonic += 10;
  uptime += 10;

  assert.ok(elapsed >= 60_001 && elapsed < 60_050, String(elapsed));
  assert.equal(clock.now() - before, elapsed + 10);
});

test("the uptime is read again as soon as the wall clock has moved, either way", (t) => {
  let [wall, seconds] = [1_000_000, 90.01];
  t.mock.method(Date, "now", () => wall);
  const { mock } = t.mock.method(os, "uptime", () => seconds);
  const clock = new Clock({ monotonic: () => 0 });

  assert.deepEqual([clock.now(), clock.now(), mock.callCount()], [0, 0, 1]);
  for (const moved of [60_000, -1]) {
    const before = clock.now();
    wall += moved;
    seconds += 60;
    assert.ok(clock.now() - before >= 60_000);
  }
});

test("an uptime in whole seconds, as on macOS, does not make the clock jump", () => {
  let at = 90_990;
  const clock = new Clock({ monotonic: () => at, uptime: () => at - (at % 1_000) });
  const steps = new Set();
  for (let before = clock.now(); at < 95_000; before = clock.now()) {
    at += 10;
    steps.add(clock.now() - before);
  }

  assert.deepEqual([...steps], [10]);
});

test("sleep measured by a whole-second uptime is never underestimated", () => {
  let at = 90_000;
  const clock = new Clock({ monotonic: () => 0, uptime: () => at - (at % 1_000) });
  for (const slept of [60_999, 2_500, 2_001]) {
    const before = clock.now();
    at += slept;
    assert.ok(clock.now() - before >= slept);
  }
});
