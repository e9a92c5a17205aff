// Drives npm's redlock: `locks.js redlock4|redlock5 PORT`. test_clients.py has the protocol.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import Redis from "ioredis";

const [client, port] = process.argv.slice(2);
const { default: Redlock } = await import(client);
const redis = new Redis(Number(port), "127.0.0.1");
const redlock = new Redlock([redis], { retryCount: 0 });

// Redlock reports a server's error as a lost vote, which must not pass for a busy lock.
const errors = [];
redlock.on(client === "redlock4" ? "clientError" : "error", (error) => {
  if (error.name !== "ResourceLockedError") errors.push(error);
});

const locks = {};
const operations = {
  acquire: async (holder, name) => (locks[holder] = await redlock.acquire([name], 600_000)),
  extend: async (holder) => (locks[holder] = await locks[holder].extend(1_200_000)),
  release: (holder) => redlock.release(locks[holder]),
};

const manifest = new URL(`node_modules/${client}/package.json`, import.meta.url);
console.log(JSON.parse(readFileSync(manifest)).version);
for await (const line of createInterface({ input: process.stdin })) {
  const [operation, holder, name] = line.split(" ");
  const answer = await operations[operation](holder, name).then(
    () => "yes",
    (error) => (["LockError", "ExecutionError"].includes(error.name) ? "no" : error),
  );
  console.log(String(errors.pop() ?? answer));
}
redis.disconnect();
