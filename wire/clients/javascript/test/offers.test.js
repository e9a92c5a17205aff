/** Entering on an offer (rule P8), on a node that answers as the test says. */

import assert from "node:assert/strict";
import { LockLost } from "../src/index.js";
import { Event, Op, State, Status } from "../src/wire/protocol.js";
import { ruled, settle, settled, thrown } from "./fake.js";

const { OK, OFFERED, QUEUED, NOT_HELD, ENDING, UNKNOWN } = Status;
/** How long an offer of 2 s lasts for the client. */
const OFFER = 2_000 - 25;
/** When a keep-alive at time 0 ends for the client. */
const SESSION = 10_000 - 105;
const FORCING = [50, "me", "ann", "10.0.0.1:1", "stuck", 1];
const TTLS = [10_000, 0];

const item = (status, ...fields) => [OK, status !== UNKNOWN, [[status, ...fields]]];
const renewed = (ttl) => item(OK, ttl ? null : 1, 6, ttl, ttl);
const listed = (state) => ["x", state, 50, 5, "me", 7, 0, 1, 0, 1, "", "", null, 0, null];

const reenter = (_lock, client) => client.withLock("x", { reentrant: true }, () => "done");

/** Queue every acquire, and keep the session's count in step with the events. */
function queueAll(node) {
  let count = 0;
  node.script[Op.ACQUIRE] = node.script[Op.ACQUIRE_CLAIMS] = () => [QUEUED, false, count, 1];
  node.script[Op.KEEP_ALIVE] = () => [OK, true, count];
  return (code, ...fields) => node.push(code, 7, (count += 1), ...fields);
}

/** Start a block that waits. It has a `lock` once it is entered, and runs until `leave`. */
async function waiting({ node, client }, options = {}, names = "x") {
  const tell = queueAll(node);
  const { promise: left, resolve } = Promise.withResolvers();
  const block = {
    tell,
    async offer() {
      tell(Event.OFFERED, 0, 1, "x", 50, 5);
      await settle();
    },
    async leave() {
      resolve("done");
      return await block.ended;
    },
  };
  const work = (lock) => {
    Object.assign(block, { lock, renewalsAtStart: node.asked(Op.RENEW) });
    return left;
  };
  block.ended = client.withLock(names, { wait: 60_000, ...options }, work).catch((error) => error);
  while (node.asked(Op.ACQUIRE).length + node.asked(Op.ACQUIRE_CLAIMS).length === 0) await settle();
  await settle();
  return block;
}

async function entered(it, options, names) {
  const block = await waiting(it, options, names);
  await block.offer();
  return block;
}

for (const ttl of TTLS) {
  ruled(`an offer counts from the acquire, not from its arrival; ttl ${ttl}`, async (it) => {
    const block = await waiting(it, { ttl });
    await it.clock.advance(900);
    await block.offer();

    assert.equal(block.lock.remaining, OFFER - 900);
    await it.clock.advance(OFFER - 901);
    assert.equal(block.lock.signal.aborted, false);
    await it.clock.advance(1);
    assert.deepEqual([block.lock.signal.aborted, it.node.asked(Op.RELEASE)], [true, []]);
    assert.ok((await block.leave()) instanceof LockLost);
    await settle();
    assert.deepEqual(it.node.asked(Op.RELEASE), [["x", 50]]);
  });

  ruled(`an offer that answers a retry counts from the first attempt; ttl ${ttl}`, async (it) => {
    const { node, clock, client } = it;
    node.script[Op.ACQUIRE] = () =>
      clock.now() < 300 ? [UNKNOWN, false] : [OFFERED, true, 1, 50, 5];
    const work = (lock) => clock.now() + lock.remaining;

    assert.equal(await settled(clock, client.withLock("x", { ttl, wait: 9_000 }, work), 50), OFFER);
  });

  for (const slow of [false, true]) {
    const socket = slow ? "a socket that writes late" : "a socket";
    ruled(`the take-up has left ${socket} when the block begins; ttl ${ttl}`, async (it) => {
      const block = await waiting(it, { ttl });
      if (slow) it.client.router.first.cluster.current.socket.cork();
      await block.offer();
      it.client.router.first.cluster.current.socket.uncork();
      await settle();

      assert.deepEqual(block.renewalsAtStart, [[[["x", 50]]]]);
      assert.deepEqual([await block.leave(), it.node.asked(Op.RELEASE)], ["done", [["x", 50]]]);
    });
  }

  for (const [why, fault] of Object.entries({
    "there is no connection": (cluster) => cluster.abandon(cluster.current, "test"),
    "the write fails": (cluster) => cluster.current.socket.destroy(),
  })) {
    ruled(`an offer is renewed first if ${why}; ttl ${ttl}`, async (it) => {
      const { cluster } = it.client.router.first;
      const { promise, resolve } = Promise.withResolvers();
      it.node.script[Op.RENEW] = () => promise;
      const block = await waiting(it, { ttl });
      cluster.current.socket.once("data", () => fault(cluster));
      await block.offer();
      await it.clock.advance(100);

      assert.deepEqual([block.lock, it.node.asked(Op.RENEW).length], [undefined, 1]);
      resolve(renewed(ttl));
      await settle();
      assert.ok(block.lock.remaining > 9_000);
    });
  }

  for (const [what, answer, then, outcome] of [
    ["keeps its lock", renewed(ttl), () => "done", "done"],
    ["can re-enter its lock", renewed(ttl), reenter, "done"],
    ["loses a lock that it has seen as not held", renewed(ttl), (lock) => lock.held, "LockLost"],
    ["loses an offer that has passed on", item(NOT_HELD, 51), () => "done", "LockLost"],
    ["loses an offer whose take-up is lost", null, () => "done", "LockLost"],
  ]) {
    ruled(`a block that stalls the event loop ${what}; ttl ${ttl}`, async (it) => {
      const { node, clock, client } = it;
      const { promise, resolve } = Promise.withResolvers();
      node.script[Op.ACQUIRE] = () => [OFFERED, true, 0, 50, 5];
      node.script[Op.RENEW] = () => promise;
      const block = client.withLock("x", { ttl, wait: 9_000 }, async (lock) => {
        clock.freeze(3_000);
        // As in Node, the overdue timers run before the answer is read.
        settle().then(() => {
          for (const [id, { due, callback }] of [...clock.timers])
            if (due <= clock.now() && clock.timers.delete(id)) callback();
          resolve(answer);
        });
        return await then(lock, client);
      });

      assert.equal(await block.catch((error) => error.name), outcome);
    });
  }

  ruled(`a longer block takes the offer up, and holds as usual; ttl ${ttl}`, async (it) => {
    it.node.script[Op.RENEW] = () => renewed(ttl);
    const block = await entered(it, { ttl });
    await it.clock.advance(10);

    assert.deepEqual(it.node.asked(Op.RENEW), [[[["x", 50]]]]);
    assert.equal(block.lock.remaining, SESSION - 10);
    await it.clock.advance(12_000);
    assert.deepEqual([it.node.asked(Op.RENEW).length, await block.leave()], [ttl ? 4 : 1, "done"]);
  });

  ruled(`a take-up is repeated without backing off through a failover; ttl ${ttl}`, async (it) => {
    const { node, clock } = it;
    const block = await waiting(it, { ttl });
    await block.offer();
    node.script[Op.RENEW] = () => (clock.now() < 400 ? item(UNKNOWN) : renewed(ttl));
    node.drop();
    await clock.advance(399);

    assert.equal(block.lock.remaining, OFFER - 399);
    await clock.advance(11);
    assert.ok(block.lock.remaining > 9_000);
  });

  ruled(`an offer that has passed on is lost at its take-up; ttl ${ttl}`, async (it) => {
    it.node.script[Op.RENEW] = () => item(NOT_HELD, 51);
    const block = await entered(it, { ttl });
    await it.clock.advance(10);

    assert.equal(block.lock.lost, true);
  });

  ruled(`a force-released offer keeps its short deadline; ttl ${ttl}`, async (it) => {
    it.node.script[Op.RENEW] = () => item(ENDING, 1, 5, ttl, 0, FORCING);
    const block = await entered(it, { ttl });
    await it.clock.advance(OFFER - 1);

    assert.deepEqual([block.lock.remaining, it.node.asked(Op.RENEW).length], [1, 1]);
    await it.clock.advance(1);
    assert.equal(block.lock.signal.reason.forcing.principal, "ann");
  });

  ruled(`a late take-up does not revive a lock that was lost; ttl ${ttl}`, async (it) => {
    const { promise, resolve } = Promise.withResolvers();
    it.node.script[Op.RENEW] = () => promise;
    const block = await entered(it, { ttl });
    await it.clock.advance(OFFER);
    resolve(renewed(ttl));
    await settle();

    assert.equal(block.lock.lost, true);
  });

  ruled(`a stall that outlasts the TTL loses the lock; ttl ${ttl}`, async (it) => {
    const { promise, resolve } = Promise.withResolvers();
    it.node.script[Op.RENEW] = () => promise;
    const block = await entered(it, { ttl });
    it.clock.freeze(SESSION);
    resolve(renewed(ttl));
    await settle();

    assert.equal(block.lock.signal.aborted, true);
  });

  ruled(`check waits for the answer to the take-up; ttl ${ttl}`, async (it) => {
    const { node, client } = it;
    const { promise, resolve } = Promise.withResolvers();
    node.script[Op.RENEW] = () => promise;
    node.script[Op.CHECK] = () => [OK, true, 6];
    const { lock } = await entered(it, { ttl });
    const checks = Promise.all([lock.check(), client.check("x", 50n)]);
    await settle();

    assert.deepEqual([node.asked(Op.RENEW).length, node.asked(Op.CHECK)], [1, []]);
    resolve(renewed(ttl));
    assert.deepEqual(await checks, [true, true]);
  });
}

for (const [ttl, latest] of [
  [10_000, OFFER - 1_000],
  [0, OFFER - 1_000],
  [400, 400 - 9 - 200],
]) {
  for (const late of [0, 1]) {
    const what = late
      ? "less than half of an offer left, it is renewed first"
      : "half of an offer left, the block begins";
    ruled(`with ${what}; ttl ${ttl}`, async (it) => {
      const block = await waiting(it, { ttl });
      await it.clock.advance(latest + late);
      await block.offer();

      assert.deepEqual([!block.lock, it.node.asked(Op.RENEW).length], [late === 1, 1]);
    });
  }
}

for (const [names, options] of [
  ["x", { shared: true }],
  ["x", { limit: 5, weight: 2 }],
  [["x", "y"], {}],
]) {
  ruled(`a block enters on an offer of ${names} ${JSON.stringify(options)}`, async (it) => {
    const { lock, renewalsAtStart } = await entered(it, options, names);

    assert.deepEqual([lock.remaining, renewalsAtStart], [OFFER, [[[["x", 50]]]]]);
  });
}

for (const [what, call] of Object.entries({
  acquire: (client, got) => client.acquire("x", { wait: 9_000 }).then(got),
  campaign: (client, got) => client.election("x").campaign("me").then(got),
  minHold: (client, got) => client.withLock("x", { wait: 9_000, minHold: 1 }, got),
})) {
  ruled(`${what} takes an offer up first`, async ({ node, clock, client }) => {
    node.script[Op.ACQUIRE] = () => [OFFERED, true, 1, 50, 5];
    node.script[Op.RENEW] = () => renewed(10_000);
    const renewals = call(client, () => node.asked(Op.RENEW).length);

    assert.equal(await settled(clock, renewals), 1);
  });
}

ruled("a block does not begin on an offer that ran out while another stalled", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.ACQUIRE] = (_session, slot) => [OFFERED, true, 0, 50 + slot, 5];
  // Both writes are reported in one step, so both offers are still good at that point.
  const { write } = client.router.first.cluster;
  const { promise: both, resolve } = Promise.withResolvers();
  client.router.first.cluster.write = async (...request) => {
    const written = await write.apply(client.router.first.cluster, request);
    await both;
    return written;
  };
  const begun = [];
  const work = (lock) => begun.push(lock.name) && clock.freeze(3_000);
  const blocks = [..."xy"].map((name) => thrown(() => client.withLock(name, { wait: 9 }, work)));
  while (node.asked(Op.RENEW).length < 2) await settle();
  resolve();
  const errors = await settled(clock, Promise.all(blocks));

  assert.deepEqual([begun, errors.map(({ name }) => name)], [["x"], ["LockLost", "LockLost"]]);
});

ruled("check does not wait for an offer that is lost", async (it) => {
  it.node.script[Op.CHECK] = () => [NOT_HELD, true, 0];
  const block = await entered(it);
  const checking = block.lock.check();
  block.tell(Event.LOST, "x", 50);

  assert.equal(await checking, false);
});

ruled("an abort that comes with the offer cancels it, and the block does not begin", async (it) => {
  const stopping = new AbortController();
  const block = await waiting(it, { signal: stopping.signal });
  it.client.router.first.cluster.current.socket.once("data", () => stopping.abort("stop"));
  await block.offer();

  assert.deepEqual([await block.ended, block.lock], ["stop", undefined]);
  assert.deepEqual(it.node.asked(Op.CANCEL), [[7, 0, 1]]);
});

ruled("an abort after the block has begun leaves its offer alone", async (it) => {
  it.node.script[Op.RENEW] = () => renewed(10_000);
  const stopping = new AbortController();
  const block = await entered(it, { signal: stopping.signal });
  stopping.abort();
  await settle();

  assert.deepEqual([block.lock.remaining, it.node.asked(Op.CANCEL)], [SESSION, []]);
});

ruled("a CUT that comes while the take-up is being written keeps the block out", async (it) => {
  const block = await waiting(it, { ttl: 0 });
  const { socket } = it.client.router.first.cluster.current;
  socket.cork();
  await block.offer();
  block.tell(Event.CUT, "x", 50);
  await settle();
  socket.uncork();
  await settle();

  assert.deepEqual([block.lock, it.node.asked(Op.RENEW).length], [undefined, 2]);
});

ruled("a session-bound offer that is older than an event is renewed first", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.ACQUIRE] = () => {
    if (node.asked(Op.ACQUIRE).length > 1) return [Status.TIMEOUT, true, 1];
    node.push(Event.LOST, 7, 1, "x", 50);
    return [OFFERED, true, 0, 50, 5];
  };
  node.script[Op.RENEW] = () => item(NOT_HELD, 0);
  const block = thrown(() => client.withLock("x", { ttl: 0, wait: 9_000 }, assert.fail));

  assert.equal((await settled(clock, block)).reason, "timeout");
});

for (const [left, remaining] of [
  [1_000, 1_000],
  [999, undefined],
]) {
  ruled(`a session-bound offer lasts no longer than its session's ${left} ms`, async (it) => {
    const block = await waiting(it, { ttl: 0 });
    it.client.router.first.holder.session.alive = left;
    await block.offer();

    assert.equal(block.lock?.remaining, remaining);
  });
}

ruled("a session-bound offer lasts no longer than a short session's TTL", async (it) => {
  it.node.script[Op.OPEN_SESSION] = () => [OK, true, 7, 1_000, 0];
  const { lock } = await entered(it, { ttl: 0 });
  await it.clock.advance(984);

  assert.deepEqual([lock.remaining, it.node.asked(Op.KEEP_ALIVE).length], [1, 2]);
});

ruled("a force-released offer still ends with its session", async (it) => {
  it.node.script[Op.RENEW] = () => item(ENDING, 1, 5, 0, 0, FORCING);
  const block = await entered(it, { ttl: 0 });
  await it.clock.advance(10);
  block.tell(Event.SESSION_ENDED);
  await settle();

  assert.equal(block.lock.lost, true);
});

ruled("a CUT that overtakes the answer to the take-up keeps the offer's deadline", async (it) => {
  const { promise, resolve } = Promise.withResolvers();
  it.node.script[Op.RENEW] = () => promise;
  const block = await entered(it, { ttl: 0 });
  block.tell(Event.CUT, "x", 50);
  resolve(renewed(0));
  await it.clock.advance(10);

  assert.equal(block.lock.remaining, OFFER - 10);
});

for (const [infos, held] of [
  [[listed(State.OFFERED)], true],
  [[], false],
]) {
  ruled(`a resync that lists ${infos.length} offers decides whether one is held`, async (it) => {
    const { lock } = await entered(it, { ttl: 0 });
    it.node.script[Op.KEEP_ALIVE] = () => [OK, true, 2];
    it.node.script[Op.LIST] = () => [OK, true, 0, infos, ""];
    it.node.push(Event.ROUTES_LOST);
    while (it.client.router.first.holder.session.seen < 2) await settle();

    assert.equal(lock.held, held);
  });
}
