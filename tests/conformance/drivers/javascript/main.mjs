// The conformance driver of the JavaScript client. tests/conformance/driver.py describes its protocol.

import { createInterface } from "node:readline";
import { Client, LockLost, NotAcquired, OutcomeUnknown, Unavailable } from "raftlock-client";

class Cancelled extends Error {}

const ERRORS = [
  [NotAcquired, "refused"],
  [Cancelled, "cancelled"],
  [LockLost, "lost"],
  [OutcomeUnknown, "unknown"],
  [Unavailable, "unavailable"],
];

/** Clients and locks, by the id of the command that made them. */
const made = new Map();
const calls = new Map();

const say = (message) => console.log(JSON.stringify(message));

function keep(id, lock) {
  if (lock === null) return {};
  made.set(id, lock);
  lock.signal.addEventListener("abort", () => lock.lost && say({ id, event: "lost" }));
  return { token: lock.token };
}

async function execute(command, signal) {
  const { id, name, claims, value, ttl_ms: ttl, wait_ms: wait } = command;
  const [client, lock] = [made.get(command.client), made.get(command.lock)];
  switch (command.op) {
    case "connect": {
      const { endpoints, owner, timeout_ms: timeout } = command;
      return void made.set(id, new Client({ endpoints, owner, timeout }));
    }
    case "close":
      return client.close();
    case "acquire":
      return keep(id, await client.acquire(claims, { ttl, wait, signal }));
    case "try":
      return keep(id, await client.tryAcquire(claims, { ttl, signal }));
    case "campaign":
      return keep(id, await client.election(name).campaign(value, { ttl, signal }));
    case "cancel":
      return calls.get(command.call)?.abort(new Cancelled());
    case "held":
      return { held: lock.held };
    case "release":
      return void (await lock.release());
    case "proclaim":
      return lock.proclaim(value);
    case "check":
      return { held: await client.check(name, command.token) };
    case "leader":
      return client.election(name).leader();
    case "watch":
      for await (const change of client.watch({ prefix: command.prefix, signal }))
        say({ id, event: change.kind, name: change.name, token: change.token });
      return;
    case "observe":
      for await (const leader of client.election(name).observe({ signal }))
        say({ id, event: "leader", ...leader });
  }
}

function failure(error) {
  const kind = ERRORS.find(([type]) => error instanceof type)?.[1] ?? "other";
  return { error: kind, message: String(error) };
}

say({ protocol: "native" });
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  const call = new AbortController();
  calls.set(command.id, call);
  execute(command, call.signal)
    .catch(failure)
    .then((result) => {
      calls.delete(command.id);
      say({ id: command.id, ...result });
    });
}
process.exit();
