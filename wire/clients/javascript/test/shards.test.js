/** Routing between shards, on nodes that answer as the test says. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { BadRequest, Client, shardOf, Unavailable } from "../src/index.js";
import { Event, Op, State, Status } from "../src/wire/protocol.js";
import { FakeClock, FakeNode, grantAll, settle, settled, thrown } from "./fake.js";

/** A name of each of two shards. */
const [ZERO, ONE] = [0, 1].map((n) => [..."abcdefgh"].find((name) => shardOf(name, 2) === n));

/** Two shards of one node each. Cluster `id` listens on `id:1`. */
class FakeSet {
  setId = "set";
  routes = [];
  /** Those that run, by address. */
  listening = new Map();
  nodes = [];

  constructor() {
    this.start(0, "zero");
    this.start(1, "one");
  }

  start(number, id, generation = 0) {
    const node = new FakeNode();
    grantAll(node);
    node.script[Op.HELLO] = (_min, _max, wanted) => {
      if (wanted !== null && wanted !== id)
        return [Status.BAD_REQUEST, false, "cluster_id", `this is cluster ${id}`];
      const shown = (route, n) => (this.setId || n === number ? route : ["", 0, []]);
      const set = [this.setId, number, this.routes.map(shown)];
      return [Status.OK, true, 1, id, 1, node.proxied ? [] : [[1, `${id}:1`]], {}, set];
    };
    this.routes[number] = [id, generation, [`${id}:1`]];
    this.listening.set(`${id}:1`, node);
    return (this.nodes[number] = node);
  }

  stop(number) {
    for (const [address, node] of this.listening)
      if (node === this.nodes[number]) this.listening.delete(address);
    this.nodes[number].drop();
  }

  connect = (address) => {
    if (!this.listening.has(address)) throw new Error("connection refused");
    return this.listening.get(address).connect();
  };
}

function sharded(name, run, endpoints = ["zero:1"]) {
  test(name, async () => {
    const set = new FakeSet();
    const clock = new FakeClock();
    const client = new Client({ endpoints, clock, random: () => 0.5, connect: set.connect });
    const [zero, one] = set.nodes;
    try {
      await run({ set, zero, one, clock, client, done: (it) => settled(clock, it, 100) });
    } finally {
      await settled(clock, client.close(), 500);
    }
  });
}

sharded("a name goes to its shard, and only that one gets a session", async (it) => {
  const { zero, one, client, done } = it;
  const lock = await done(client.acquire(ONE));
  await done(lock.release());

  assert.deepEqual(zero.requests.map(([op]) => op), [Op.HELLO]);
  assert.deepEqual([one.asked(Op.HELLO)[0][2], one.asked(Op.RELEASE)], ["one", [[ONE, 50]]]);
});

sharded("equal tokens and sessions of two shards are kept apart", async (it) => {
  const { zero, one, client, done } = it;
  const locks = await done(Promise.all([ZERO, ONE].map((name) => client.acquire(name, { ttl: 0 }))));
  one.push(Event.LOST, 7, 1, ONE, 50);
  await settle();
  const held = locks.map((lock) => [lock.token, lock.held]);
  await done(client.close());

  assert.deepEqual(held, [[50, true], [50, false]]);
  assert.deepEqual([zero, one].map((node) => node.asked(Op.CLOSE_SESSION).length), [1, 1]);
});

sharded("a nested acquire reports only the grants of its own shard", async (it) => {
  const { zero, one, client, done } = it;
  const wait = { wait: 1_000 };
  const innermost = async () => await client.shard(0).withLock(`{${ZERO}}:2`, wait, () => {});
  await done(client.withLock(ZERO, {}, async () => await client.withLock(ONE, wait, innermost)));

  assert.deepEqual([one.asked(Op.ACQUIRE).length, one.asked(Op.ACQUIRE_CLAIMS)], [1, []]);
  assert.deepEqual(zero.asked(Op.ACQUIRE_CLAIMS)[0].at(-1), [[ZERO, 50]]);
});

sharded("calls that fit no single shard are refused before they are sent", async (it) => {
  const { zero, one, client, done } = it;
  const sameShard = [..."abcdefgh"].filter((name) => shardOf(name, 2) === 0);
  for (const [call, message] of [
    [() => client.acquire(sameShard), /^names: .* have different placement keys/],
    [() => client.shard(0).acquire(ONE), /^name: .* belongs to shard 1, not to shard 0/],
    [() => client.shard(0).get(ONE), /^name: /],
    [() => client.shard(0).watch(ONE).next(), /^name: /],
    [() => client.list({ session: 7 }).next(), /^session: .*shard\(n\)/],
    [() => client.shard(2).nodeStatus(), /^shard: there is no shard 2; .* shards 0 to 1/],
    [() => client.shard("1"), /^shard: "1" is not an integer/],
  ]) {
    const error = await done(thrown(call));
    assert.ok(error instanceof BadRequest);
    assert.match(error.message, message);
  }
  assert.ok([...zero.requests, ...one.requests].every(([op]) => op === Op.HELLO));
});

sharded(
  "behind a proxy, a shard is found among the endpoints",
  async ({ set, zero, one, client, done }) => {
    for (const route of set.routes) route[2] = [];
    zero.proxied = one.proxied = true;
    for (let n = 0; n < 30; n += 1) set.listening.set(`proxy:${n + 1}`, n === 10 ? one : zero);

    assert.equal((await done(client.acquire(ONE))).token, 50);
    assert.deepEqual(zero.asked(Op.ACQUIRE), []);
  },
  Array.from({ length: 30 }, (_, n) => `proxy:${n + 1}`),
);

sharded("a call waits for the set to form", async ({ set, client, done }) => {
  set.setId = "";
  const error = await done(client.acquire(ONE));
  const acquiring = client.acquire(ONE);
  set.setId = "set";

  assert.match(String(error), /^Unavailable: .*shard 1: .* has not formed/);
  assert.equal((await done(acquiring)).token, 50);
});

sharded("an unconfirmed shard's error names the command", async (it) => {
  const { set, one, client, done } = it;
  const refuse = () => [Status.OVERLOADED, false, 100, "unconfirmed"];
  one.script[Op.ACQUIRE] = one.script[Op.ATTACH] = refuse;

  const ofNewSession = await done(client.acquire(ONE));
  set.stop(1);
  set.listening.set(set.routes[1][2][0], one);
  const ofOldSession = await done(client.acquire(ONE));

  assert.notDeepEqual(one.asked(Op.ATTACH), []);
  for (const error of [ofNewSession, ofOldSession]) {
    assert.match(String(error), /^Unavailable: .*shard 1: .*`raftlock shards confirm`/);
  }
});

sharded("a shard that has moved is found again, and its locks are kept", async (it) => {
  const { set, one, client, done } = it;
  const lock = await done(client.acquire(ONE));
  set.stop(1);
  set.listening.set("elsewhere:1", one);
  set.routes[1][2] = ["elsewhere:1"];

  assert.deepEqual([(await done(client.describe(ONE))).holders, lock.held], [[], true]);
});

sharded("a replaced shard loses its locks, and waiters go on at its successor", async (it) => {
  const { set, one, client, done } = it;
  const locks = await done(Promise.all([ZERO, ONE].map((name) => client.acquire(name))));
  one.script[Op.ACQUIRE] = () => [Status.QUEUED, false, 0, 1];
  const waiting = client.acquire(ONE, { wait: Infinity });
  await settle();
  set.stop(1);
  const next = set.start(1, "next", 1);
  const lock = await done(waiting);

  assert.deepEqual([...locks, lock].map((each) => each.held), [true, false, true]);
  assert.match(locks[1].signal.reason.message, /its shard was replaced/);
  assert.equal(await done(locks[1].release()), false);
  // The old lock has the new one's token, so anything that it sent would have hit that.
  assert.deepEqual(next.requests.map(([op]) => op), [Op.HELLO, Op.OPEN_SESSION, Op.ACQUIRE]);
});

for (const [what, setId, generation] of [
  ["another set", "other", 5],
  ["a generation that is not higher", "set", 0],
]) {
  sharded(`a map of ${what} is not followed`, async ({ set, client, done }) => {
    await done(client.get(ONE));
    set.stop(1);
    set.setId = setId;
    const next = set.start(1, "next", generation);

    assert.ok((await done(client.get(ONE))) instanceof Unavailable);
    assert.deepEqual(next.requests, []);
  });
}

const info = (name) => [name, State.HELD, 5, 1, "ann", 7, 0, 1, 0, 1, "", "", null, 0, null];

sharded("a list is merged in the order of UTF-8, or fails at once", async (it) => {
  const { set, zero, one, client, done } = it;
  const page = (names, cursor = "") => [Status.OK, true, 0, names.map(info), cursor];
  zero.script[Op.LIST] = (_by, _what, at) => (at ? page(["c", "\u{1f600}"]) : page(["a"], "a"));
  one.script[Op.LIST] = (_by, _what, at) => (at ? page(["b", "\uff5e"]) : page([], "building"));
  const names = (list) => done(Array.fromAsync(list, ({ name }) => name));
  const all = await names(client.list());
  set.stop(1);

  assert.deepEqual(all, ["a", "b", "c", "\uff5e", "\u{1f600}"]);
  assert.match(String(await done(client.list().next())), /^Unavailable: .*shard 1: /);
  assert.equal((await names(client.list({ prefix: `{${ZERO}}` }))).length, 3);
});

const change = (kind, name) => [kind, name, 5, "ann", "", null, 1, 1, 0, false, 1, 9, 0];

async function send(node, changes, reset = "", index = 10) {
  await settle();
  node.push(Event.WATCHED, node.asked(Op.WATCH).at(-1)[0], reset, true, index, 0, changes);
  await settle();
}

function collect(watch) {
  const seen = [];
  (async () => {
    for await (const { kind, name, cause, cursor } of watch)
      seen.push([kind, name ?? cause, cursor].filter(Boolean).join(" "));
  })();
  return seen;
}

sharded("a reset of one shard shows the holders of all shards again", async (it) => {
  const { zero, one, client } = it;
  const seen = collect(client.watch({ prefix: "", cursor: "zero:3:0,one:4:0" }));
  await settle();
  await send(zero, [change("granted", "kept")]);
  await send(one, [change("holder", "x"), change("holder", "y")], "slow", 20);
  await send(one, [change("ended", "x")], "", 21);
  await send(zero, [change("holder", "kept")], "start", 11);
  await send(one, [change("ended", "y")]);

  assert.deepEqual(zero.asked(Op.WATCH).map((fields) => fields[3]), [["zero", 3, 0], null]);
  assert.deepEqual(seen, [
    "granted kept zero:9:0,one:4:0",
    "reset slow",
    "holder kept",
    "holder y",
    "synced zero:11:0,one:21:0",
    "ended y zero:11:0,one:9:0",
  ]);
});

sharded("a cursor from another number of shards gives a reset", async ({ zero, one, client }) => {
  const seen = collect(client.watch({ prefix: "", cursor: "old:3:0" }));
  await settle();
  for (const node of [zero, one]) await send(node, [], "start");

  assert.deepEqual(seen, ["reset unknown", "synced zero:10:0,one:10:0"]);
});

sharded("a watch needs all shards to open, and then outlasts the loss of one", async (it) => {
  const { set, zero, clock, client, done } = it;
  const seen = collect(client.watch({ prefix: "", cursor: "zero:3:0,one:4:0" }));
  await done(clock.sleep(100));
  set.stop(1);
  await send(zero, [change("granted", "x")]);

  assert.deepEqual(seen, ["granted x zero:9:0,one:4:0"]);
  assert.match(String(await done(client.watch({ prefix: "" }).next())), /watch: shard 1: /);
});
