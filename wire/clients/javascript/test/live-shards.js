/**
 * The client on a real set of two shards. tests/e2e/test_javascript.py runs this with one address of
 * shard 0, and does to the set what each printed line asks for.
 */

import assert from "node:assert/strict";
import { createInterface } from "node:readline/promises";
import { Client, shardOf } from "../src/index.js";

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
async function have(step) {
  console.log(step);
  await lines.next();
}

/** Read a watch up to a change of this kind. */
async function until(watch, kind) {
  const seen = [];
  do seen.push((await watch.next()).value);
  while (seen.at(-1).kind !== kind);
  return seen;
}

const shown = (changes) => changes.map(({ kind, name = "" }) => `${kind} ${name}`.trim());
const names = (list) => Array.fromAsync(list, ({ name }) => name);
const all = Array.from("abcdefgh", (letter) => `job:${letter}`);
const [zero, one] = [0, 1].map((n) => all.filter((name) => shardOf(name, 2) === n));
const long = { ttl: 600_000 };
// Long enough that nothing times out or expires because the machine is busy.
const patient = { timeout: 60_000, sessionTtl: 300_000 };

await using client = new Client(patient);
await using other = new Client(patient);
await using hasty = new Client({ timeout: 300 });

// A session only where it is used
const first = await client.acquire(one[0], long);
const statuses = await Promise.all([0, 1].map((n) => client.shard(n).nodeStatus()));
const { setId, connected, shards } = await client.shards();
assert.deepEqual(
  statuses.map((it) => [it.shard, it.set_id, it.cluster_id, it.sessions]),
  shards.map(({ number, clusterId }) => [number, setId, clusterId, number]),
);
assert.deepEqual([connected, shards[0].addresses], [0, [process.env.RAFTLOCK_ENDPOINTS]]);

// Calls about a name, on each shard
for (const name of [zero[1], one[1]]) {
  await using lock = await client.acquire([`{${name}}:pay`, `{${name}}:ship`], long);
  assert.equal(await other.tryAcquire(`{${name}}:ship`), null);
  assert.equal((await other.get(lock.name)).token, lock.token);
  assert.equal(await lock.check(), true);
  assert.deepEqual(await names(other.list({ prefix: `{${name}}` })), lock.names);
  assert.equal(await other.forceRelease(lock.name, lock.token, { reason: "test", now: true }), true);

  await using term = await client.election(name).campaign("old", long);
  await term.proclaim("new");
  const leaders = other.election(name).observe();
  assert.deepEqual((await leaders.next()).value, await other.election(name).leader());
  await leaders.return();
}
await assert.rejects(client.acquire(zero.slice(1)), /different placement keys/);

// Lists and watches of the set
const kept = await client.acquire(zero[0], long);
const held = [zero[0], one[0]].sort();
assert.deepEqual(await names(other.list({ pageSize: 1 })), held);
assert.deepEqual(await names(other.shard(1).list()), [one[0]]);
let watch = other.watch({ prefix: "job:" });
const start = await until(watch, "synced");
assert.deepEqual(shown(start), ["reset", ...held.map((name) => `holder ${name}`), "synced"]);
await watch.return();
for (const name of [zero[2], one[2]]) await client.withLock(name, long, () => {});
let { cursor } = start.at(-1);
const resumed = [];
for (let count = 0; count < 4; count += 1) {
  watch = other.watch({ prefix: "job:", cursor });
  resumed.push((await watch.next()).value);
  ({ cursor } = resumed.at(-1));
  if (count < 3) await watch.return();
}
for (const name of [zero[2], one[2]]) {
  const ofName = resumed.filter((change) => change.name === name);
  assert.deepEqual(shown(ofName), [`granted ${name}`, `ended ${name}`]);
}

// A shard that is down, even that of the only endpoint, affects only its own names
while (!(await hasty.shards().catch(() => false)));
await have("kill 0");
await client.withLock(one[2], long, () => {});
assert.deepEqual(shown(await until(watch, "ended")), [`granted ${one[2]}`, `ended ${one[2]}`]);
await assert.rejects(hasty.get(zero[0]), /^Unavailable: .*shard 0: /);
await assert.rejects(names(hasty.list()), /^Unavailable: .*shard [01]: /);
await have("start 0");
assert.equal(await kept.check(), true);

// A replaced shard, at other addresses
const waiting = other.acquire(one[0], { ...long, wait: Infinity });
while ((await client.describe(one[0])).waiters === 0);
await have("replace 1");
assert.ok((await waiting).token > first.token);
assert.deepEqual([await first.check(), first.lost, kept.held], [false, true, true]);
assert.notEqual((await client.shards()).shards[1].clusterId, shards[1].clusterId);
const holders = new Map((await until(watch, "synced")).map((it) => [it.name, it.token]));
assert.equal(holders.get(zero[0]), kept.token);
assert.notEqual(holders.get(one[0]), first.token);
await watch.return();
await have("done");
