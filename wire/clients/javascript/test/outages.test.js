/** What happens to a lock when the nodes are slow, or belong to another cluster. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { Op, Status } from "../src/wire/protocol.js";
import { FakeClock, FakeNode, grantAll, ruled, settled } from "./fake.js";

/** The answer to a HELLO of cluster `id`, which may be shard 0 of a set of two. */
const helloOf = (id, setId) => (_min, _max, wanted) => {
  if (wanted !== null && wanted !== id) return [Status.BAD_REQUEST, false, "cluster_id", id];
  const routes = [id, `${id}-other`].map((each) => [each, 0, []]);
  return [Status.OK, true, 1, id, 1, [], {}, ...(setId ? [[setId, 0, routes]] : [])];
};

for (const ttl of [10_000, 0]) {
  ruled(`a lock with a ttl of ${ttl} is kept while the node stalls for 2.6 s at a time`, async (it) => {
    const { node, clock, client } = it;
    grantAll(node);
    node.script[Op.HELLO] = helloOf("fake");
    const lock = await settled(clock, client.acquire("a", { ttl }));
    for (const [op, answer] of Object.entries(node.script)) {
      // A node that wakes up has to accept a connection before it can read the HELLO.
      const accepting = Number(op) === Op.HELLO ? 1 : 0;
      node.script[op] = async (...fields) => {
        await clock.sleep(2_600 - (clock.now() % 2_600) + accepting);
        return answer(...fields);
      };
    }
    await clock.advance(60_000);

    assert.equal(lock.held, true);
  });
}

for (const [delay, ttl] of [
  [2_500, 10_000],
  [2_500, 0],
  [5_000, 30_000],
]) {
  ruled(`a lock with a ttl of ${ttl} is kept while answers take ${delay} ms`, async (it) => {
    const { node, clock, client } = it;
    grantAll(node);
    const lock = await settled(clock, client.acquire("a", { ttl }));
    for (const op of [Op.RENEW, Op.KEEP_ALIVE]) {
      const answer = node.script[op];
      node.script[op] = (...fields) => clock.sleep(delay).then(() => answer(...fields));
    }
    await clock.advance(100_000);

    assert.equal(lock.held, true);
  });
}

for (const [what, before, after, held] of [
  ["its cluster is replaced", helloOf("old"), [helloOf("new")], false],
  ["its set is replaced", helloOf("old", "old"), [helloOf("new", "new")], false],
  ["its node restarts", helloOf("old"), [helloOf("old")], true],
  ["one of two endpoints is wrong", helloOf("old"), [helloOf("new"), helloOf("old")], true],
]) {
  test(`a minimum hold is ${held ? "kept" : "lost"} if ${what}`, async () => {
    const clock = new FakeClock();
    const nodes = after.map(() => new FakeNode());
    const endpoints = nodes.map((_, n) => `node:${n + 1}`);
    const connect = (address) => nodes[endpoints.indexOf(address)].connect();
    const client = new Client({ endpoints, clock, random: () => 0.5, connect });
    for (const node of nodes) {
      grantAll(node);
      node.script[Op.HELLO] = before;
    }
    const lock = await settled(clock, client.acquire("{b}", { minHold: 600_000 }));
    for (const [n, node] of nodes.entries()) {
      node.script[Op.HELLO] = after[n];
      node.drop();
    }
    await clock.advance(5_000);

    assert.deepEqual([lock.held, lock.signal.aborted], [held, !held]);
    await settled(clock, client.close(), 500);
  });
}
