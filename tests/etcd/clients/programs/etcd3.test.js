// npm's etcd3: locks, leases, elections and watches, against the server at ETCD_ENDPOINT.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { on, once } from "node:events";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Etcd3, EtcdLockFailedError } from "etcd3";

assert.ok(process.env.ETCD_ENDPOINT, "set ETCD_ENDPOINT to HOST:PORT");
const etcd = new Etcd3({ hosts: process.env.ETCD_ENDPOINT });
after(() => etcd.close());

async function until(probe) {
  while (!(await probe())) await sleep(20);
}

test("a held lock is refused, and free after its release", async () => {
  const name = randomUUID();
  const lock = await etcd.lock(name).acquire();
  await assert.rejects(etcd.lock(name).acquire(), EtcdLockFailedError);
  await lock.release();
  assert.equal(await etcd.lock(name).do(() => "ran"), "ran");
});

test("one of ten contenders gets the lock", async () => {
  const name = randomUUID();
  const attempts = Array.from({ length: 10 }, () => etcd.lock(name).acquire());
  const results = Object.groupBy(await Promise.allSettled(attempts), ({ status }) => status);
  assert.equal(results.fulfilled.length, 1);
  for (const { reason } of results.rejected) assert.ok(reason instanceof EtcdLockFailedError);
  await results.fulfilled[0].value.release();
});

test("a lease that is not kept alive is lost with its key", async () => {
  const key = randomUUID();
  const lease = etcd.lease(4, { autoKeepAlive: false });
  await lease.put(key).value("held");
  assert.equal(await etcd.get(key), "held");
  await until(async () => (await etcd.get(key)) === null);
  await assert.rejects(lease.keepaliveOnce(), /expired or revoked/);
});

test("candidates lead in order, and an observer sees each value", async () => {
  const name = randomUUID();
  const election = etcd.election(name);
  const observer = await election.observe();
  const first = await election.campaign("first").wait();
  await until(() => observer.leader() === "first");

  const second = election.campaign("second");
  let isElected = false;
  const elected = second.wait().then(() => (isElected = true));
  await until(async () => (await etcd.getAll().prefix(`election/${name}/`).count()) == 2);
  await first.proclaim("still first");
  await until(() => observer.leader() === "still first");
  assert.equal(isElected, false);

  await first.resign();
  await elected;
  assert.equal(await election.leader(), "second");
  await until(() => observer.leader() === "second");
  await observer.cancel();
  await second.resign();
  assert.equal(await election.leader(), undefined);
});

test("a watch of a prefix has the previous values", async () => {
  const prefix = randomUUID();
  const watcher = await etcd.watch().prefix(prefix).withPreviousKV().create();
  const puts = on(watcher, "put");
  const deleted = once(watcher, "delete");
  await etcd.put(`${prefix}/a`).value("1");
  await etcd.put(`${prefix}/a`).value("2");
  await etcd.delete().prefix(prefix);
  for (const expected of [["1", undefined], ["2", "1"]]) {
    const [now, before] = (await puts.next()).value;
    assert.deepEqual([now.value.toString(), before?.value.toString()], expected);
  }
  assert.equal((await deleted)[1].value.toString(), "2");
  await watcher.cancel();
});

test("a watch starts at an exact revision", async () => {
  const key = randomUUID();
  await etcd.put(key).value("1");
  const { header } = await etcd.put(key).value("2");
  await etcd.put(key).value("3");
  const watcher = etcd.watch().key(key).startRevision(header.revision).watcher();
  const [kv] = await once(watcher, "put");
  assert.deepEqual([kv.value.toString(), kv.mod_revision], ["2", header.revision]);
  await watcher.cancel();
});
