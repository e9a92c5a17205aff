/** Claims, deadlocks, watches and elections against real nodes. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Deadlock, LockLost } from "../src/index.js";

const endpoints = process.env.RAFTLOCK_ENDPOINTS;
const skip = endpoints ? false : "RAFTLOCK_ENDPOINTS names no cluster";
const WAIT = { wait: 60_000 };

/** A test with three clients, and a prefix that no other test uses. */
function live(name, run) {
  test(name, { skip }, async () => {
    const prefix = `js:${randomUUID()}/`;
    await using a = new Client({ endpoints, owner: "a" });
    await using b = new Client({ endpoints, owner: "b" });
    await using c = new Client({ endpoints, owner: "c" });
    await run({ a, b, c, prefix, x: `${prefix}x`, y: `${prefix}y` });
  });
}

async function queued(client, name, count) {
  while ((await client.describe(name)).waiters !== count) await sleep(5);
}

const owners = (infos) => infos.map((info) => info.owner).join("");

for (const ttl of [10_000, 0]) {
  live(
    `readers share, and do not overtake a writer; ttl ${ttl}`,
    async ({ a, b, c, x, prefix }) => {
      const read = { ttl, shared: true };
      const readers = [await a.acquire(x, read), await b.acquire(x, read)];
      const writing = c.acquire(x, { ttl, ...WAIT });
      await queued(a, x, 1);
      const overtaking = await a.tryAcquire(x, read);
      const got = await a.get(x);
      const listed = await Array.fromAsync(a.list({ prefix, pageSize: 1 }));
      const waiting = await Array.fromAsync(a.list({ owner: "c", waiting: true }));
      await Promise.all(readers.map((lock) => lock.release()));

      assert.deepEqual(
        [overtaking, got.owner, got.limit, got.holderCount],
        [null, "a", Infinity, 2],
      );
      assert.deepEqual([got.holders, got.queue, listed, waiting].map(owners), [
        "ab",
        "c",
        "ab",
        "c",
      ]);
      assert.ok((await writing).token > readers[1].token);
    },
  );
}

live("a semaphore counts weights, and several names come all or not at all", async (it) => {
  const { a, b, c, x, y } = it;
  const first = await a.acquire(x, { limit: 8, weight: 5 });
  await b.acquire(x, { limit: 8, weight: 3 });
  const claims = [y, { name: x, limit: 8, weight: 2 }];
  const refused = await c.acquire(claims).catch((error) => error);
  const waiting = c.acquire(claims, WAIT);
  await queued(a, y, 1);
  const meanwhile = await a.get(y);
  await first.release();
  const { token } = await waiting;
  const { totalWeight, smallestLimit } = await a.describe(x);

  assert.deepEqual([refused.blockedOn, meanwhile, totalWeight, smallestLimit], [x, null, 5, 8]);
  assert.deepEqual([await a.check(x, token), await a.check(y, token)], [true, true]);
});

live("of two deadlocked blocks, the later one gets the error", async ({ a, b, x, y }) => {
  const bHolds = Promise.withResolvers();
  const first = a.withLock(x, {}, async () => {
    await bHolds.promise;
    return a.withLock(y, WAIT, () => "done");
  });
  const second = b.withLock(y, {}, async () => {
    bHolds.resolve();
    await queued(b, y, 1);
    await b.withLock(x, WAIT, () => {});
  });
  const [result, error] = await Promise.all([first, second.catch((error) => error)]);

  assert.ok(error instanceof Deadlock, String(error));
  assert.equal(result, "done");
  assert.equal(
    error.reason,
    `deadlock: b waits for "${x}", which a holds; a waits for "${y}", which b holds`,
  );
});

live("a minimum hold outlasts the block and the client", async ({ a, b, x }) => {
  await a.withLock(x, { minHold: 600_000 }, () => {});
  await a.close();
  const { owner, token, ttl } = await b.get(x);
  await b.forceRelease(x, token, { reason: "run it again", now: true });
  const { holders, forcings } = await b.describe(x);

  assert.deepEqual([owner, ttl, holders], ["a", 600_000, []]);
  assert.deepEqual(
    forcings.map(({ owner, reason }) => [owner, reason]),
    [["a", "run it again"]],
  );
});

live("a lock that is kept past its hold gets its TTL", async ({ a, b, x }) => {
  const lock = await a.acquire(x, { ttl: 6_000, minHold: 6_001 });
  while ((await b.get(x)).ttl !== 6_000) await sleep(50);

  assert.equal(lock.held, true);
});

live("a watch begins with the holders, and another client resumes it", async (it) => {
  const { a, b, c, x, y, prefix } = it;
  const lock = await a.acquire([x, y]);
  const until = async (watch, isLast) => {
    const changes = [];
    for await (const change of watch) if (changes.push(change) && isLast(change)) break;
    return changes;
  };
  // The node may lag, and then the grant comes as a change.
  const start = await until(b.watch({ prefix }), ({ kind }) => kind === "synced");
  await lock.release();
  const { cursor } = start.at(-1);
  const rest = await until(
    c.watch({ prefix, cursor }),
    ({ kind, name }) => kind === "ended" && name === y,
  );

  assert.deepEqual([start[0].kind, start[0].cause], ["reset", "start"]);
  assert.deepEqual(
    [...start.slice(1, -1), ...rest].map(({ name, token, cause }) => [name, token, cause]),
    [null, "released"].flatMap((cause) => [x, y].map((name) => [name, lock.token, cause])),
  );
});

live(
  "an election passes to the next candidate, and an observer sees it all",
  async ({ a, b, c, x }) => {
    const observed = c.election(x).observe();
    const next = async () => (await observed.next()).value?.value ?? null;
    const seen = [await next()];
    const term = await a.election(x).campaign("a1");
    const second = b.election(x).campaign("b1");
    await queued(a, x, 1);
    await Promise.all([term.proclaim("a2"), term.proclaim("a3")]);
    const leader = await c.election(x).leader();
    await c.forceRelease(x, term.token, { reason: "maintenance", now: true });
    await second;
    while (seen.at(-1) !== "b1") seen.push(await next());
    const error = await term.proclaim("a4").catch((error) => error);

    assert.deepEqual(leader, { value: "a3", owner: "a", token: term.token });
    assert.deepEqual(
      seen.filter((value) => value !== "a2"),
      [null, "a1", "a3", null, "b1"],
    );
    assert.deepEqual([error instanceof LockLost, error.forcing.reason], [true, "maintenance"]);
  },
);
