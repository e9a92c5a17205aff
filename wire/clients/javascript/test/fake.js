/**
 * A node that answers as a test says, a clock that stands still until a test moves it, and tests
 * with a client of both.
 */

import assert from "node:assert/strict";
import { duplexPair } from "node:stream";
import { test } from "node:test";
import { encode } from "@msgpack/msgpack";
import { Clock } from "../src/clock.js";
import { decode } from "../src/wire/decode.js";
import { FrameReader } from "../src/wire/frames.js";
import { Client } from "../src/index.js";
import { Op, Status } from "../src/wire/protocol.js";

/** The answer to a DESCRIBE of a name that nobody holds. */
export const FREE = [Status.OK, true, 0, 0, 0, 0, 0, [], "", []];

/** A clock of which the test says how late it is. */
export class FakeClock extends Clock {
  constructor() {
    super({ monotonic: () => 0, uptime: () => 0 });
    this.at = 0;
    this.timers = new Map();
    this.lastTimer = 0;
  }

  now() {
    return this.at;
  }

  after(ms, callback) {
    const id = (this.lastTimer += 1);
    this.timers.set(id, { due: this.at + ms, callback });
    return () => this.timers.delete(id);
  }

  /** Move on, timer by timer; what they set off runs in between. */
  async advance(ms) {
    const end = this.at + ms;
    for (;;) {
      const [next] = [...this.timers]
        .filter(([, { due }]) => due <= end)
        .sort(([, x], [, y]) => x.due - y.due);
      if (!next) break;
      this.timers.delete(next[0]);
      this.at = Math.max(this.at, next[1].due);
      next[1].callback();
      await settle();
    }
    this.at = end;
    await settle();
  }

  /** Let time pass without a timer being called, as for a process that is frozen. */
  freeze(ms) {
    this.at += ms;
  }
}

/**
 * Let the streams carry what is on its way: it stays in this process, so that a few turns always
 * are enough.
 */
export async function settle() {
  for (let turn = 0; turn < 12; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}

/** A node in memory. `requests` takes what clients sent; `script` says what is answered. */
export class FakeNode {
  constructor() {
    /** @type {any[][]} */
    this.requests = [];
    this.sockets = new Set();
    this.leaderId = 1;
    /**
     * By request code: a function of the fields to [status, final, …], a promise of that, or null:
     * no answer.
     */
    this.script = {
      [Op.OPEN_SESSION]: () => [Status.OK, true, 7, 10_000, 0],
      [Op.ATTACH]: () => [Status.OK, true, 7, 10_000, 0],
      [Op.KEEP_ALIVE]: () => [Status.OK, true, 0],
      [Op.RELEASE]: () => [Status.OK, true],
      [Op.CANCEL]: () => [Status.CANCELLED, true, 0, 0, 0],
      [Op.CLOSE_SESSION]: () => [Status.OK, true],
      [Op.LIST]: () => [Status.OK, true, 0, [], ""],
      [Op.GET]: () => [Status.OK, true, 0, null],
      [Op.DESCRIBE]: () => FREE,
      [Op.WATCH]: () => [Status.OK, true],
      [Op.WATCH_ACK]: () => [Status.OK, true],
    };
  }

  /** What a client connects with: a stream in memory. */
  connect() {
    const [here, there] = duplexPair();
    here.on("close", () => there.destroy());
    there.on("close", () => here.destroy());
    this.#serve(there);
    return here;
  }

  drop() {
    for (const socket of this.sockets) socket.destroy();
  }

  /** The fields of the requests of a code, in order. */
  asked(op) {
    return this.requests.filter(([code]) => code === op).map(([, , ...fields]) => fields);
  }

  /** Send an event on the latest connection. */
  push(...event) {
    const socket = [...this.sockets].at(-1);
    if (socket) this.#send(socket, [0, ...event]);
  }

  #send(socket, message) {
    const payload = encode([this.leaderId, message]);
    const length = Buffer.alloc(4);
    length.writeUInt32BE(payload.length);
    if (!socket.destroyed) socket.write(Buffer.concat([length, payload]));
  }

  #serve(socket) {
    const reader = new FrameReader();
    this.sockets.add(socket);
    socket.on("error", () => {});
    socket.on("close", () => this.sockets.delete(socket));
    socket.on("data", (chunk) => {
      for (const payload of reader.feed(chunk))
        for (const request of decode(payload)) this.#answer(socket, request);
    });
  }

  async #answer(socket, [op, id, ...fields]) {
    if (op === Op.HELLO && !this.script[op]) {
      return this.#send(socket, [
        id,
        Status.OK,
        true,
        1,
        "fake",
        1,
        [[1, "fake:1"]],
        { slots_max: 4_096 },
      ]);
    }
    this.requests.push([op, id, ...fields]);
    const answer = await this.script[op]?.(...fields);
    return answer && this.#send(socket, [id, ...answer]);
  }
}

/** Run a test with a node, a clock and a client; nothing is left of them. */
export function ruled(name, run) {
  test(name, async () => {
    const node = new FakeNode();
    const clock = new FakeClock();
    const client = new Client({
      endpoints: ["fake:1"],
      owner: "me",
      clock,
      random: () => 0.5,
      connect: () => node.connect(),
    });
    try {
      await run({ node, clock, client });
    } finally {
      client.router.closing.abort();
      client.router.first.feeds.close();
      client.router.first.cluster.close("the test is over");
      client.router.first.holder.session?.end("the test is over", false);
      node.drop();
    }
  });
}

/** What a call throws, or what its promise is rejected with. */
export async function thrown(call) {
  try {
    await call();
  } catch (error) {
    return error;
  }
  return undefined;
}

/** Grant every acquire at once, with tokens from 50, and renew whatever is asked. */
export function grantAll(node) {
  let token = 49;
  node.script[Op.ACQUIRE] = node.script[Op.ACQUIRE_CLAIMS] = () => [Status.OK, true, 0, ++token, 4];
  node.script[Op.RENEW] = (leases) => [
    Status.OK,
    true,
    leases.map(() => [Status.OK, null, 4, 0, 0]),
  ];
}

/** Let sockets and timers run until a promise settles. */
export async function settled(clock, promise, step = 10, steps = 2_000) {
  let result;
  promise.then(
    (value) => (result = { value }),
    (error) => (result = { error }),
  );
  for (let turn = 0; !result && turn < steps; turn += 1) {
    await settle();
    if (!result) await clock.advance(step);
  }
  assert.ok(result, "it did not come to an end");
  return result.value ?? result.error;
}
