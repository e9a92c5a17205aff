// Compiled by `npm run check` against types/, as a user's program would be. It is never run.

import { readFileSync } from "node:fs";
import { Client, Deadlock, LockLost, NotAcquired, RaftlockError, shardOf } from "raftlock-client";
import type { AcquireOptions, Change, ClientOptions, Description, Leader, Lock, LockInfo, Term } from "raftlock-client";

/** True only if A and B are the same type, so `any` does not pass. */
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
declare function typeOf<Actual>(value: Actual): {
  is<Expected>(...mismatch: Same<Actual, Expected> extends true ? [] : [never]): void;
};

const options: ClientOptions = {
  endpoints: ["127.0.0.1:7401"] as const,
  accessKey: process.env.RAFTLOCK_ACCESS_KEY,
  tls: { ca: readFileSync("ca.pem") },
};
const patient: AcquireOptions = { wait: 5_000, signal: AbortSignal.timeout(1_000) };

await using client = new Client(options);
await using lock = await client.acquire("a", { ...patient, metadata: { job: "7" } });

typeOf(lock).is<Lock>();
typeOf(lock.token).is<number>();
typeOf(lock.held).is<boolean>();
typeOf(lock.signal).is<AbortSignal>();
typeOf(await lock.check()).is<boolean>();
typeOf(await lock.release()).is<boolean>();
typeOf(await client.tryAcquire("a")).is<Lock | null>();
typeOf(await client.withLock("a", {}, async (held) => held.name)).is<string>();
typeOf(await client.withLock("a", {}, (held) => held.token)).is<number>();
typeOf(await client.check("a", 1n)).is<boolean>();
typeOf(await client.get("a", { stale: true })).is<(LockInfo & Description) | null>();
typeOf(await client.forceRelease("a", lock.token, { reason: "stuck" })).is<boolean>();
typeOf(await Array.fromAsync(client.list({ prefix: "a" }))).is<LockInfo[]>();
typeOf(await client.describe("a", { maxEntries: Infinity })).is<Description>();
typeOf(await client.acquire(["a", { name: "b", limit: 8, weight: 3 }], { minHold: 1 })).is<Lock>();
typeOf(await client.withLock("a", { shared: true, reentrant: true }, (held) => held.names)).is<string[]>();
typeOf(Client.fromEnv({ owner: "me" })).is<Client>();

const ship = client.locked((id: number) => `order:${id}`, {}, (held, id) => held.token + id);
typeOf(await ship(7)).is<number>();

for await (const change of client.watch({ prefix: "jobs/" })) {
  typeOf(change).is<Change>();
  if (change.kind === "ended") typeOf(change.token).is<number>();
  client.watch("a", { cursor: change.cursor });
}

const election = client.election("scheduler");
await using term = await election.campaign("here");
typeOf(term).is<Term>();
typeOf(await term.proclaim("there")).is<void>();
typeOf(await election.leader()).is<Leader | null>();
typeOf(await Array.fromAsync(election.observe())).is<(Leader | null)[]>();

try {
  await client.close({ timeout: 100 });
} catch (error) {
  if (error instanceof NotAcquired) typeOf(error.holderToken).is<number | undefined>();
  if (error instanceof Deadlock) typeOf(error.cycle[0].other).is<string>();
  if (error instanceof LockLost) typeOf(error.forcing?.at).is<Date | undefined>();
  if (error instanceof LockLost) typeOf(error.token).is<number>();
  if (error instanceof RaftlockError) typeOf(error.message).is<string>();
}

// @ts-expect-error: `any` matches no other type, or the assertions above would prove nothing.
typeOf(JSON.parse("1")).is<number>();
// @ts-expect-error: the option is called `endpoints`.
new Client({ endpoint: "127.0.0.1:7401" });
// @ts-expect-error: durations are numbers of milliseconds.
await client.acquire("a", { ttl: "10s" });
// @ts-expect-error: metadata values are strings.
await client.acquire("a", { metadata: { attempt: 1 } });
// @ts-expect-error: tryAcquire does not wait.
await client.tryAcquire("a", { wait: 1 });
// @ts-expect-error: the result may be null.
(await client.tryAcquire("a")).token;
// @ts-expect-error: the options come before the function.
await client.withLock("a", () => {});
// @ts-expect-error: only blocks are re-entered.
await client.acquire("a", { reentrant: true });
// @ts-expect-error: a locked function keeps the types of its arguments.
await ship("7");
// @ts-expect-error: a reason is required.
await client.forceRelease("a", 1, { now: true });
// @ts-expect-error: there is no such state.
(await client.get("a"))?.state === "free";
// @ts-expect-error: the token is read-only.
lock.token = 1;
// @ts-expect-error: the lease is internal.
lock.lease;
// @ts-expect-error: the connection is internal.
client.router;

const { shards } = await client.shards();
const confined: Client = client.shard(shardOf("a", shards.length));
// @ts-expect-error: a shard has a number.
confined.shard(shards[0]?.clusterId);
