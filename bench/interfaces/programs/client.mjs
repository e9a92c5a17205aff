// Times the JavaScript client as ../calls.py and ../loops.py time the others. The job is the
// argument, and the sample is printed, both as JSON. A wrong answer ends the process.
import assert from "node:assert/strict";
import { setImmediate } from "node:timers/promises";
import { Client } from "../../../wire/clients/javascript/src/index.js";

const WARM_UP_SHARE = 1 / 4;

const calls = {
  lock: (client, names, terms) => client.withLock(names, { ttl: 30_000, ...terms }, (lock) => lock.token),

  async elect(client, name, value) {
    const election = client.election(name);
    await using _term = await election.campaign(value, { ttl: 30_000 });
    return (await election.leader())?.value;
  },

  holders: async (client, name) => (await client.describe(name, { maxEntries: 1_000_000 })).holders.length,

  locks: async (client, prefix) => (await Array.fromAsync(client.list({ prefix }))).length,

  async watch(client, prefix, names) {
    let [holders, ends, own] = [0, 0, 0];
    for await (const { kind, token } of client.watch({ prefix })) {
      if (kind === "holder") holders++;
      if (kind === "synced" && !names.length) return holders;
      if (kind === "synced") own = await calls.lock(client, names, {});
      // A follower may serve the watch, and still show the lock of the call before.
      if (kind === "ended" && token === own && ++ends === names.length) return ends;
    }
  },
};

async function medianMs({ method, arguments: given, expected, seconds }) {
  await using client = Client.fromEnv();
  const took = [];
  let token = 0;
  for (const end = performance.now() + seconds * 1e3; performance.now() < end || !took.length; ) {
    const began = performance.now();
    const answer = await calls[method](client, ...given);
    took.push(performance.now() - began);
    if (expected === null) assert(answer > token, `token ${answer} after ${token}`);
    else assert.equal(answer, expected);
    token = answer;
  }
  took.sort((a, b) => a - b);
  return { ms: (took[(took.length - 1) >> 1] + took[took.length >> 1]) / 2 };
}

async function closedLoop({ workers, contended, seconds }) {
  await using stack = new AsyncDisposableStack();
  const connect = () => stack.use(Client.fromEnv());
  const newGuard = () => ({ name: crypto.randomUUID(), held: false, token: 0 });
  const shared = contended ? { guard: newGuard() } : { client: connect() };
  const all = Array.from({ length: workers }, () => [shared.client ?? connect(), shared.guard ?? newGuard()]);
  const options = { ttl: 10_000, wait: contended ? 30_000 : 0 };

  async function window(lengthS) {
    const began = performance.now();
    let cycles = 0;
    const work = async ([client, guard]) => {
      do {
        await client.withLock(guard.name, options, async ({ token }) => {
          assert(!guard.held, "a lock had two holders");
          assert(token > guard.token, "a token did not grow");
          Object.assign(guard, { held: true, token });
          // Lets a second holder run, if there is one.
          if (contended) await setImmediate();
          guard.held = false;
        });
        cycles++;
      } while (performance.now() < began + lengthS * 1e3);
    };
    await Promise.all(all.map(work));
    return { per_second: (cycles / (performance.now() - began)) * 1e3 };
  }

  await window(seconds * WARM_UP_SHARE);
  return await window(seconds);
}

const job = JSON.parse(process.argv[2]);
console.log(JSON.stringify(await (job.method ? medianMs(job) : closedLoop(job))));
