/** Claims, waiting for ever, the minimum hold and force-releases, on a node that answers as the test says. */

import assert from "node:assert/strict";
import { BadRequest, NotAcquired, Unavailable } from "../src/index.js";
import { Event, Op, State, Status } from "../src/wire/protocol.js";
import { grantAll, ruled, settle, settled, thrown } from "./fake.js";

const { OK, QUEUED, HELD, NOT_HELD, ENDING, OVERLOADED, SESSION_EXPIRED } = Status;
const FORCING = [50, "me", "ops", "10.0.0.9:4000", "stuck\nagain", 1_000_000];

/** An info of 19 elements, of the acquire in `slot` of session 7. */
function info(token, { state = State.HELD, slot = token, sinceUs = 1 } = {}) {
  return [
    "x",
    state,
    token,
    4,
    "me",
    7,
    slot,
    1,
    0,
    sinceUs,
    "",
    "",
    null,
    1,
    null,
    1,
    0,
    1,
    false,
  ];
}
const page = (infos, cursor = "") => [OK, true, 0, 2, 2, 0, 1, infos, cursor, [FORCING]];

ruled("each kind of lock is sent as its claims", async ({ node, clock, client }) => {
  grantAll(node);
  await settled(clock, client.acquire("cache", { shared: true }));
  await settled(clock, client.acquire(["a", "b"], { limit: 8, weight: 3 }));
  const lock = await settled(clock, client.acquire([{ name: "s", shared: true }, "t"]));
  await settled(clock, client.acquire([{ name: "plain" }]));

  assert.deepEqual(
    node.asked(Op.ACQUIRE_CLAIMS).map((fields) => fields[3].join(" ")),
    ["cache,1,0", "a,3,8 b,3,8", "s,1,0 t,1,1"],
  );
  assert.deepEqual(
    [node.asked(Op.ACQUIRE)[0][3], lock.name, lock.names],
    ["plain", "s", ["s", "t"]],
  );
});

ruled("bad input names the field and the range", async ({ node, client }) => {
  const many = Array.from({ length: 65 }, (_, index) => `n${index}`);
  const cases = [
    [[], {}, "names: 0 given, but must be 1 to 64"],
    [many, {}, "names: 65 given, but must be 1 to 64"],
    [["a", { name: "a" }], {}, 'names: "a" is named twice, but names must be distinct'],
    [["a", 5], {}, "name: 5 is not a string of 1 to 512 UTF-8 bytes"],
    ["a", { limit: 2, weight: 3 }, 'weight: 3 is not an integer from 1 to 2, the limit of "a"'],
    ["a", { limit: 0 }, "limit: 0 is not an integer from 1 to 1000000000"],
    ["a", { weight: 2 }, "weight: must be 1 without a limit; only a semaphore has weights"],
    ["a", { shared: true, limit: 2 }, "limit: a shared lock has no limit; pass shared or limit"],
    ["a", { shared: "no" }, 'shared: "no" is not a boolean'],
    [{ name: "a" }, { limit: 2 }, "limit: applies only to plain names; set it in each claim"],
    [{ nam: "a" }, {}, "nam: a claim has no such option; it takes name, shared, limit, weight"],
    ["a", { minHold: -1 }, "minHold: -1 is not an integer from 0 to 86400000 milliseconds"],
    [
      "a",
      { minHold: 1, ttl: 0 },
      "ttl: must be 100 to 86400000 milliseconds with minHold, which outlasts the session",
    ],
    ["a", { signal: {} }, "signal: must be an AbortSignal, such as controller.signal"],
  ];
  for (const [names, options, message] of cases) {
    const error = await thrown(() => client.acquire(names, options));
    assert.deepEqual([error instanceof BadRequest, error.message], [true, message]);
  }
  assert.deepEqual(node.requests, []);
});

ruled("a refusal says which name is in the way", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE_CLAIMS] = () => [HELD, true, 0, "ann", 9, 1, "b"];
  const error = await settled(clock, client.acquire(["a", "b"]));

  assert.ok(error instanceof NotAcquired);
  assert.deepEqual(
    [error.message, error.blockedOn],
    ["a, b was not acquired: b: held by ann", "b"],
  );
});

ruled("claims are retried until the cluster has upgraded", async ({ node, clock, client }) => {
  const notUpgraded = [OVERLOADED, false, 50, "version"];
  const answers = [notUpgraded, [OK, true, 0, 50, 1]];
  grantAll(node);
  node.script[Op.ACQUIRE_CLAIMS] = () => answers.shift() ?? notUpgraded;
  const lock = await settled(clock, client.acquire("y", { shared: true }));
  const error = await settled(clock, client.acquire("z", { shared: true }), 500);

  assert.equal(lock.token, 50);
  assert.ok(error instanceof Unavailable);
  assert.match(error.message, /upgrade all of its nodes/);
});

ruled("a shared grant that outlived its session is found on a later page", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.ACQUIRE_CLAIMS] = () => [SESSION_EXPIRED, true];
  node.script[Op.DESCRIBE] = (_name, cursor) =>
    cursor ? page([info(41, { slot: 0 })]) : page([info(40)], "more");
  client.acquire("x", { shared: true }).catch(() => {});
  node.script[Op.RELEASE] = () => null;
  await settle();
  await clock.advance(1);

  assert.deepEqual(node.asked(Op.RELEASE), [["x", 41]]);
});

ruled(
  "wait: Infinity queues again when the longest wait is over",
  async ({ node, clock, client }) => {
    const answers = [
      [QUEUED, false, 0, 1],
      [OK, true, 1, 50, 4],
    ];
    node.script[Op.ACQUIRE] = () => answers.shift();
    const acquiring = client.acquire("x", { wait: Infinity });
    while (answers.length === 2) await settle();
    await settle();
    node.push(Event.TIMEOUT, 7, 1, 0, 1);

    assert.equal((await settled(clock, acquiring)).token, 50);
    assert.deepEqual(
      node.asked(Op.ACQUIRE).map((fields) => fields[6]),
      [86_400_000, 86_400_000],
    );
  },
);

/** Keep one lease as a leader does. Its `ends` are each time at which it was set to expire. */
function leaseOn(node, clock) {
  const lease = { ttl: 0, rev: 4, ends: [] };
  const restart = (ttl) => lease.ends.push(clock.now() + (lease.ttl = ttl));
  node.script[Op.ACQUIRE] = (...fields) => restart(fields[5]) && [OK, true, 0, 50, lease.rev];
  node.script[Op.RENEW] = () =>
    restart(lease.ttl) && [OK, true, [[OK, null, lease.rev, lease.ttl, 0]]];
  node.script[Op.CHANGE_TTL] = (_name, _token, ttl, rev) =>
    rev === lease.rev
      ? restart(ttl) && [OK, true, ++lease.rev, ttl]
      : [HELD, true, lease.rev, lease.ttl];
  return lease;
}

for (const answerLost of [false, true]) {
  ruled(
    `a minimum hold is neither cut short nor restarted; answer lost: ${answerLost}`,
    async (it) => {
      const { node, clock, client } = it;
      const lease = leaseOn(node, clock);
      const change = node.script[Op.CHANGE_TTL];
      node.script[Op.CHANGE_TTL] = (...fields) => {
        const answer = change(...fields);
        return answerLost && node.asked(Op.CHANGE_TTL).length === 1
          ? [Status.UNKNOWN, false]
          : answer;
      };
      // The margin of the hold, 1%, is longer than the TTL.
      const lock = await settled(clock, client.acquire("x", { ttl: 600, minHold: 100_000 }));
      await clock.advance(102_000);

      assert.deepEqual([lock.held, lease.ttl], [true, 600]);
      assert.equal(Math.min(...lease.ends), 100_000);
      assert.ok(Math.max(...lease.ends) <= clock.now() + 600);
    },
  );
}

ruled("a block that ends early releases when the hold is over", async ({ node, clock, client }) => {
  leaseOn(node, clock);
  const result = await settled(
    clock,
    client.withLock("x", { minHold: 30_000 }, () => "done"),
  );
  await clock.advance(29_900);
  const early = node.asked(Op.RELEASE).length;
  await clock.advance(200);

  assert.deepEqual([result, early, node.asked(Op.RELEASE)], ["done", 0, [["x", 50]]]);
});

ruled("close leaves a lock within its hold to expire", async ({ node, clock, client }) => {
  leaseOn(node, clock);
  const lock = await settled(clock, client.acquire("x", { minHold: 30_000 }));
  await settled(
    clock,
    client.close().then(() => true),
  );
  await clock.advance(2_000);

  assert.deepEqual([lock.held, node.asked(Op.RELEASE), clock.timers.size], [false, [], 0]);
});

const item =
  (...fields) =>
  (node) =>
    (node.script[Op.RENEW] = () => [OK, true, [fields]]);
for (const [how, tell] of Object.entries({
  LOST: (node) => node.push(Event.LOST, 7, 1, "x", 50, FORCING),
  CUT: (node) => node.push(Event.CUT, 7, 1, "x", 50, FORCING),
  "a renewal's NOT_HELD": item(NOT_HELD, 0, FORCING),
  "a renewal's ENDING": item(ENDING, null, 4, 1_000, 500, FORCING),
})) {
  ruled(`a lost lock says who forced it out, from ${how}`, async ({ node, clock, client }) => {
    grantAll(node);
    const lock = await settled(clock, client.acquire("x", { ttl: 1_000 }));
    tell(node);
    await settle();
    await clock.advance(1_000);
    const { message, forcing } = lock.signal.reason;

    assert.ok(
      message.endsWith('(force-released by ops at 10.0.0.9:4000: "stuck\\nagain")'),
      message,
    );
    assert.deepEqual(
      [forcing.principal, forcing.reason, +forcing.at],
      ["ops", "stuck\nagain", 1_000],
    );
  });
}

ruled("a force-release within a hold is explained, and overrides it", async (it) => {
  const { node, clock, client } = it;
  leaseOn(node, clock);
  const lock = await settled(clock, client.acquire("x", { ttl: 1_000, minHold: 20_000 }));
  node.script[Op.CHANGE_TTL] = () => [ENDING, true];
  item(ENDING, null, 4, 20_000, 500, FORCING)(node);
  await clock.advance(19_900);
  await settled(clock, lock.release(), 1);

  assert.deepEqual(
    [lock.signal.reason.forcing.principal, node.asked(Op.RELEASE).length],
    ["ops", 1],
  );
});

ruled("get reads pages up to maxEntries, and shows a repeated waiter once", async (it) => {
  const { node, clock, client } = it;
  const waiter = info(0, { state: State.WAITING, sinceUs: (Date.now() + 60_000) * 1_000 });
  const pages = { "": page([], "a"), a: page([info(40), info(41)], "b"), b: page([waiter], "c") };
  node.script[Op.DESCRIBE] = (_name, cursor) => pages[cursor] ?? page([waiter]);
  const all = await settled(clock, client.get("x"));
  const some = await settled(clock, client.get("x", { maxEntries: 2 }));

  assert.deepEqual(
    [all.token, all.holders.map(({ token }) => token), all.limit, all.queue.map(({ age }) => age)],
    [40, [40, 41], Infinity, [0]],
  );
  assert.deepEqual([all.complete, some.complete, some.queue, some.waiters], [true, false, [], 1]);
});
