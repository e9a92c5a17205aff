/** What a caller is told: of a lock that it lost, of a value that is not allowed, of a client that is closed. */

import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import net from "node:net";
import os from "node:os";
import { test } from "node:test";
import { BadRequest, Client, ClientClosed, LockLost, Unavailable } from "../src/index.js";
import { endpointList } from "../src/options.js";
import { Op, Status } from "../src/wire/protocol.js";
import { FakeNode, ruled, settle, settled, thrown } from "./fake.js";

for (const ttl of [0, 30_000]) {
  ruled(
    `work under a lock with ttl ${ttl} whose client is closed ends with LockLost`,
    async (it) => {
      const { node, clock, client } = it;
      node.script[Op.ACQUIRE] = () => [Status.OK, true, 0, 50, 4];
      const told = [];
      const work = client.withLock("x", { ttl }, async (lock) => {
        await client.close();
        told.push(lock.held, lock.lost, lock.signal.aborted);
      });
      const error = await settled(clock, work);

      assert.deepEqual(told, [false, true, true]);
      assert.ok(error instanceof LockLost);
      assert.equal(error.reason, "the client was closed");
      assert.deepEqual(node.asked(Op.RELEASE), []);
    },
  );
}

ruled("an option that there is not is refused with its name", async ({ node, client }) => {
  const none = () => {};
  const calls = {
    endpoint: () => new Client({ endpoint: "127.0.0.1:7401" }),
    tll: () => client.acquire("x", { tll: 1 }),
    ttl_ms: () => client.withLock("x", { ttl_ms: 1_000 }, none),
    wait: () => client.tryAcquire("x", { wait: 5_000 }),
    stail: () => client.get("x", { stail: true }),
    prefx: () => client.list({ prefx: "x" }).next(),
    nwo: () => client.forceRelease("x", 1, { reason: "test", nwo: true }),
    timeot: () => client.close({ timeot: 1 }),
    options: () => client.acquire("x", 30_000),
    work: () => client.withLock("x", none),
  };
  const found = await Promise.all(
    Object.values(calls).map(async (call) => {
      const error = await thrown(call);
      return error instanceof BadRequest && error.field;
    }),
  );

  assert.deepEqual(found, Object.keys(calls));
  assert.match(
    String(await thrown(calls.tll)),
    /tll: acquire has no such option; it takes ttl, wait, metadata, signal/,
  );
  assert.deepEqual([node.requests, client.router.closed], [[], false]);
});

ruled("a wrong value is called as its caller called it", async ({ node, client }) => {
  const messages = {
    "ttl: 10 is not an integer from 100 to 86400000 milliseconds (or 0, for a session lock)": () =>
      client.acquire("x", { ttl: 10 }),
    'wait: "5" is not an integer from 0 to 86400000 milliseconds (or Infinity)': () =>
      client.acquire("x", { wait: "5" }),
    'name: "" is not a string of 1 to 512 UTF-8 bytes': () => client.get(""),
    "prefix: 5 is not a string of 0 to 512 UTF-8 bytes": () => client.list({ prefix: 5 }).next(),
    "pageSize: 0 is not an integer from 1 to 1000": () => client.list({ pageSize: 0 }).next(),
    "sessionTtl: 5 is not an integer from 1000 to 300000 milliseconds": () =>
      new Client({ sessionTtl: 5 }),
    "timeout: must be 0 to 600000 milliseconds, not soon": () => new Client({ timeout: "soon" }),
    'owner: "" is not a string of 1 to 256 UTF-8 bytes': () => new Client({ owner: "" }),
    // Never the key itself, which would stand in a log.
    "accessKey: the key is not a string of 1 to 8192 UTF-8 bytes": () =>
      new Client({ accessKey: Buffer.from("raftlock_secret") }),
    "endpoints: must be a string or an array of host:port, not 5": () =>
      new Client({ endpoints: 5 }),
    "endpoints: at least one host:port is required": () => new Client({ endpoints: " , " }),
  };
  const found = [];
  for (const call of Object.values(messages)) found.push((await thrown(call))?.message);

  assert.deepEqual(found, Object.keys(messages));
  assert.deepEqual(node.requests, []);
});

test("an address of a web page, or without a port, is refused at once", () => {
  for (const address of ["http://127.0.0.1:7401", "127.0.0.1", "127.0.0.1:7401/"]) {
    assert.throws(
      () => new Client({ endpoints: address }),
      new BadRequest(
        "endpoints",
        `"${address}" is not host:port, such as 10.0.0.1:7401; write it without http://, and with the client port (7401 by default)`,
      ),
    );
  }
});

ruled("a closed client says that it is closed", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE] = () => [Status.QUEUED, true, 0, 1];
  const waiting = thrown(() => client.acquire("x", { wait: 60_000 }));
  while (node.asked(Op.ACQUIRE).length === 0) await clock.advance(1);
  await settled(clock, client.close());
  const found = [
    await settled(clock, waiting),
    await thrown(() => client.acquire("x")),
    await thrown(() => client.get("x")),
  ];

  assert.deepEqual(
    found.map((error) => error instanceof ClientClosed && error.message),
    ["the client was closed", "the client is closed", "the client is closed"],
  );
});

for (const opens of [true, false]) {
  ruled(`an acquire that waits for its session hears of close; it opens: ${opens}`, async (it) => {
    const { node, clock, client } = it;
    let open;
    node.script[Op.OPEN_SESSION] = () => new Promise((resolve) => (open = resolve));
    const waiting = thrown(() => client.acquire("x"));
    while (!open) await clock.advance(1);
    const closing = client.close();
    if (opens) open([Status.OK, true, 7, 10_000, 0]);
    await settled(clock, closing);
    const error = await settled(clock, waiting);

    assert.ok(error instanceof ClientClosed, String(error));
    assert.deepEqual(node.asked(Op.ACQUIRE), []);
  });
}

ruled("who waits for the session waits no longer than it wished", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.OPEN_SESSION] = () => clock.now() > 20_000 && [Status.OK, true, 7, 10_000, 0];
  node.script[Op.ACQUIRE] = () => [Status.OK, true, 0, 50, 4];
  const leaving = new AbortController();
  const ended = {};
  const acquire = async (name, options) => {
    const error = await thrown(() => client.acquire(name, options));
    ended[name] = [error?.name, clock.now() > 20_000 || clock.now()];
  };
  acquire("hurried", {});
  acquire("patient", { wait: 60_000 });
  acquire("leaving", { wait: 60_000, signal: leaving.signal });
  await clock.advance(1_000);
  leaving.abort();
  await settle();
  await clock.advance(24_000);

  assert.deepEqual(ended, {
    leaving: ["AbortError", 1_000],
    hurried: ["Unavailable", 5_000],
    patient: [undefined, true],
  });
});

ruled("a release that nobody answers is waited for as long as any answer", async (it) => {
  const { node, clock, client } = it;
  const HOUR = 3_600_000;
  node.script[Op.ACQUIRE] = () => [Status.OK, true, 0, 50, 4];
  node.script[Op.RELEASE] = () => null;
  const ended = {};
  const work = async (name, what) => {
    const error = await thrown(() => client.withLock(name, { ttl: HOUR }, what));
    ended[name] = [error?.name, clock.now()];
  };
  work("done", () => {});
  work("failed", () => {
    throw new RangeError("of the work");
  });
  await settle();
  await clock.advance(10_000);
  const asked = node.asked(Op.RELEASE).length;
  await clock.advance(10_000);

  assert.deepEqual(ended, { done: ["OutcomeUnknown", 5_000], failed: ["RangeError", 5_000] });
  assert.ok(node.asked(Op.RELEASE).length > asked, "it is asked on");
});

ruled("an acquire that begins just before close is not sent", async ({ node, client }) => {
  node.script[Op.ACQUIRE] = () => [Status.OK, true, 0, 50, 4];
  await client.acquire("x");
  const late = thrown(() => client.acquire("y"));
  await client.close();
  const error = await late;

  assert.ok(error instanceof ClientClosed, String(error));
  assert.equal(node.asked(Op.ACQUIRE).length, 1);
});

/** What a call throws, and when it ends. */
async function ending(clock, call) {
  const error = await thrown(call);
  return [error?.name, clock.now()];
}

ruled("a silent node is left, also by a caller who waits for less", async (it) => {
  const { node, clock, client } = it;
  client.timeout = 500;
  node.script[Op.DESCRIBE] = () => null;
  const asking = ending(clock, () => client.get("x"));
  await settle();
  const { current } = client.router.first.cluster;
  await clock.advance(2_000);

  assert.deepEqual(await asking, ["Unavailable", 500]);
  assert.notEqual(client.router.first.cluster.current, current);
});

ruled("close waits for a silent node no longer than it says", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE] = () => [Status.OK, true, 0, 50, 4];
  await client.acquire("x");
  node.script = {};
  const closing = ending(clock, () => client.close());
  await settle();
  await clock.advance(10_000);

  assert.deepEqual(await closing, [undefined, 2_000]);
});

ruled("who closes a client again waits until it is closed", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE] = () => [Status.OK, true, 0, 50, 4];
  await client.acquire("x");
  node.script[Op.RELEASE] = () => clock.sleep(100).then(() => [Status.OK, true]);
  client.close();
  const again = ending(clock, () => client.close());
  await settle();
  await clock.advance(1_000);

  assert.deepEqual(await again, [undefined, 100]);
});

ruled("an acquire hears its signal while the session is attached", async (it) => {
  const { node, clock, client } = it;
  node.script[Op.ACQUIRE] = () => [Status.OK, true, 0, 50, 4];
  await client.acquire("x", { ttl: 60_000 });
  node.script[Op.ATTACH] = () => null;
  node.drop();
  while (node.asked(Op.ATTACH).length === 0) await clock.advance(1);
  const leaving = new AbortController();
  const begun = clock.now();
  const acquiring = ending(clock, () => client.acquire("y", { signal: leaving.signal }));
  await settle();
  leaving.abort();
  await settle();
  await clock.advance(10_000);

  assert.deepEqual(await acquiring, ["AbortError", begun]);
});

ruled("one signal may end many acquires without a warning", async ({ node, clock, client }) => {
  node.script[Op.ACQUIRE] = () => [Status.QUEUED, true, 0, 1];
  const warnings = [];
  const note = (warning) => warnings.push(warning.name);
  process.on("warning", note);
  const stopping = new AbortController();
  const { signal } = stopping;
  const waiting = Array.from({ length: 20 }, (_, at) =>
    thrown(() => client.acquire(`x${at}`, { wait: 60_000, signal })),
  );
  await clock.advance(10);
  stopping.abort();
  const ended = await settled(clock, Promise.all(waiting));
  process.off("warning", note);

  assert.equal(node.asked(Op.CANCEL).length, waiting.length);
  assert.deepEqual([...new Set(ended.map((error) => error.name))], ["AbortError"]);
  assert.deepEqual(warnings, []);
});

test("the default client name is user, host and process", async () => {
  const client = new Client({ endpoints: "127.0.0.1:7401" });
  const { LOGNAME, USER, LNAME, USERNAME } = process.env;
  const user = LOGNAME || USER || LNAME || USERNAME || os.userInfo().username;
  await client.close();

  assert.equal(client.owner, `${user}@${os.hostname()}:${process.pid}`);
});

test("an invalid certificate is refused at once", () => {
  const wrong = { cert: "none", key: "none" };

  assert.throws(
    () => new Client({ tls: wrong }),
    (error) => error instanceof BadRequest && error.field === "tls",
  );
});

test("a `connect` that throws counts as an unreachable node", async () => {
  const connect = () => {
    throw new Error("no way there");
  };
  const client = new Client({ endpoints: "fake:1", connect, timeout: 50 });
  const error = await thrown(() => client.get("x"));
  await client.close();

  assert.ok(error instanceof Unavailable);
  assert.match(error.message, /fake:1: no way there/);
});

test("an empty RAFTLOCK_ENDPOINTS counts as unset", () => {
  const { RAFTLOCK_ENDPOINTS: before } = process.env;
  process.env.RAFTLOCK_ENDPOINTS = "";
  try {
    assert.deepEqual(
      endpointList(undefined),
      [7401, 7402, 7403].map((port) => `127.0.0.1:${port}`),
    );
  } finally {
    if (before === undefined) delete process.env.RAFTLOCK_ENDPOINTS;
    else process.env.RAFTLOCK_ENDPOINTS = before;
  }
});

test("an HTTP port is reported as not a client port", async () => {
  const server = net.createServer((socket) => {
    socket.on("error", () => {});
    socket.once("data", () => socket.end("HTTP/1.1 400 Bad Request\r\n\r\n"));
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  const address = `127.0.0.1:${server.address().port}`;
  const client = new Client({ endpoints: address, timeout: 300 });
  const error = await thrown(() => client.get("x"));
  await client.close();
  server.close();

  assert.ok(error instanceof Unavailable);
  assert.match(error.message, new RegExp(`${address}: this is not a raftlock client port`));
});

test("endpoints are read as people write them", () => {
  const written = ["\ufeffa:1\r\n[::1]:2\r\n", "a:1 [::1]:2,a:1,", ["a:1", " [::1]:2", ""]];

  for (const given of written) assert.deepEqual(endpointList(given), ["a:1", "[::1]:2"]);
  assert.throws(() => new Client({ endpoints: "::1:7401" }), /in brackets/);
  assert.throws(() => new Client({ endpoints: "ann@h:7401" }), /is not host:port/);
});

test("a key may be the text of its file, and a token a bigint", async () => {
  const node = new FakeNode();
  node.script[Op.HELLO] = () => [Status.OK, true, 1, "fake", 1, [[1, "fake:1"]], {}];
  node.script[Op.CHECK] = () => [Status.OK, true, 1];
  const accessKey = "\ufeffraftlock_abc\r\n";
  await using client = new Client({
    endpoints: "fake:1",
    accessKey,
    connect: () => node.connect(),
  });
  await client.check("x", 1_800_000_000_000_001n);

  assert.equal(node.asked(Op.HELLO)[0][3], "raftlock_abc");
  assert.deepEqual(node.asked(Op.CHECK), [["x", 1_800_000_000_000_001]]);
});

test("the name of a CA file in place of its contents is refused at once", () => {
  assert.throws(() => new Client({ tls: { ca: "ca.pem" } }), /contents of a PEM file/);
});

test("a frozen node at the first address of a name does not hide the next", async (t) => {
  const node = new FakeNode();
  await using live = net.createServer((socket) => {
    socket.on("error", () => {});
    socket.pipe(node.connect()).pipe(socket);
  });
  await once(live.listen(0, "127.0.0.1"), "listening");
  const { port } = live.address();
  await using frozen = net.createServer((socket) => socket.on("error", () => {}).resume());
  await once(frozen.listen(port, "127.0.0.2"), "listening");
  const found = ["127.0.0.2", "127.0.0.1"].map((address) => ({ address, family: 4 }));
  t.mock.method(dns, "lookup", (_host, _options, done) => process.nextTick(done, null, found));
  node.leaderId = 0;
  await using client = new Client({ endpoints: `locks.test:${port}`, timeout: 30_000 });

  assert.equal(await client.get("x"), null);
});

ruled("the requests of separate callbacks in one turn share a write", async (it) => {
  const { node, clock, client } = it;
  await settled(clock, client.get("x"));
  let writes = 0;
  for (const socket of node.sockets) socket.on("data", () => (writes += 1));
  const calls = ["x", "y"].map(
    (name) => new Promise((go) => setImmediate(() => go(client.get(name)))),
  );

  assert.deepEqual([await Promise.all(calls), writes], [[null, null], 1]);
});
