/** One watch ("Watching" in wire/PROTOCOL.md), merged from the shards that can have its names. */

import { parseCursor } from "../changes.js";
import { BadRequest, ClientClosed } from "../errors.js";
import { shareSignal } from "../options.js";
import { Op } from "../wire/protocol.js";
import { checkRequest, resource } from "../wire/requests.js";
import { ChangeReader } from "./reader.js";

/**
 * @typedef {import("../router.js").Router} Router
 * @typedef {import("../wire/frames.js").ServerEvent} ServerEvent
 */

/** A watch's events from one shard, over any number of connections and replacements. */
class Part {
  /** @type {import("./feeds.js").Feed | undefined} */
  feed;
  #stopping = new AbortController();

  /** @param {Router} router @param {number} number @param {() => unknown[]} fields of its next WATCH */
  constructor(router, number, fields) {
    this.router = router;
    this.number = number;
    this.fields = fields;
    this.shard = router.shard(number);
    this.shard.feeds.join();
  }

  get stopped() {
    return this.#stopping.signal.aborted || this.router.closed;
  }

  /** @param {number} until */
  async open(until) {
    while (!this.feed && !this.stopped) {
      if (this.shard.replaced) {
        this.shard = this.router.shard(this.number);
        this.shard.feeds.join();
      }
      this.feed = await this.shard.feeds.open(this.fields(), until, this.#stopping.signal);
    }
    if (this.stopped) this.#forget();
  }

  /** @returns {Promise<ServerEvent | undefined>} undefined once it is stopped */
  async next() {
    while (!this.stopped) {
      await this.open(Number.POSITIVE_INFINITY);
      const event = await this.feed?.next(this.#stopping.signal);
      if (event) return event;
      this.#forget();
    }
    return undefined;
  }

  #forget() {
    if (this.feed) this.shard.feeds.forget(this.feed);
    this.feed = undefined;
  }

  stop() {
    this.#stopping.abort();
    this.#forget();
    this.shard.feeds.leave();
  }
}

/** The parts of a watch. Each reads one event ahead at most, so a slow caller costs no memory. */
class Merge {
  /** @type {{part: Part, event?: ServerEvent | undefined, error?: unknown}[]} */
  #ready = [];
  #wake = () => {};

  /** @param {Router} router @param {number[]} numbers @param {unknown[]} target @param {ChangeReader} reader */
  constructor(router, numbers, target, reader) {
    this.clock = router.clock;
    this.reader = reader;
    this.newPart = (/** @type {number} */ at) =>
      new Part(router, numbers[at], () => [...target, reader.resume(at)]);
    this.parts = numbers.map((_, at) => this.newPart(at));
  }

  /** @param {Part} part */
  #pull(part) {
    const add = (/** @type {{event?: ServerEvent | undefined, error?: unknown}} */ result) => {
      this.#ready.push({ part, ...result });
      this.#wake();
    };
    part.next().then(
      (event) => add({ event }),
      (error) => add({ error }),
    );
  }

  /** @param {number} until for all shards to accept the watch @param {AbortSignal[]} signals */
  async *changes(until, signals) {
    const { parts, reader, clock } = this;
    const stopped = () => signals.some((signal) => signal.aborted);
    const opening = Promise.all(parts.map((part) => part.open(until)));
    const failed = opening.then(
      () => undefined,
      (error) => error,
    );
    const refusal = await clock.within(failed, Number.POSITIVE_INFINITY, ...signals);
    if (refusal) throw refusal;
    for (const part of parts) this.#pull(part);
    while (!stopped()) {
      const { part, event, error } = this.#ready.shift() ?? {};
      if (!part) {
        /** @type {PromiseWithResolvers<void>} */
        const { promise: woken, resolve } = Promise.withResolvers();
        this.#wake = resolve;
        await clock.within(woken, Number.POSITIVE_INFINITY, ...signals);
        continue;
      }
      if (part.stopped) continue;
      if (!event) throw error;
      const clusterId = part.feed?.connection?.clusterId ?? "";
      const { changes, restart } = reader.read(parts.indexOf(part), event, clusterId);
      for (const at of restart) {
        // The new part comes first, so that their connection stays open.
        const [old] = parts.splice(at, 1, this.newPart(at));
        old.stop();
        this.#pull(parts[at]);
      }
      for (const change of changes) {
        if (stopped()) break;
        yield change;
      }
      if (event.changes.length > 0) part.feed?.acknowledge(true);
      this.#pull(part);
    }
  }

  [Symbol.dispose]() {
    for (const part of this.parts) part.stop();
  }
}

/**
 * @param {import("../client.js").Client} client
 * @param {import("../client.js").WatchOptions & {name?: string}} options
 * @returns {AsyncGenerator<import("../changes.js").Change, void, void>}
 */
export async function* watch(client, { name, prefix, cursor = null, signal }) {
  const { router, only } = client;
  if ((name === undefined) === (prefix === undefined))
    throw new BadRequest("prefix", 'pass either a name or a prefix; "" matches all names');
  if (name !== undefined) resource(name, "name");
  const target = [name === undefined, name ?? prefix];
  checkRequest([Op.WATCH, 1, 1, ...target, null], { name: "prefix" });
  const places = cursor === null ? null : parseCursor(cursor);
  shareSignal(signal);
  signal?.throwIfAborted();
  if (router.closed) throw new ClientClosed("the client is closed");

  const until = client.clock.now() + client.timeout;
  const start = () => {
    const numbers =
      name === undefined ? router.numbersOf(prefix ?? "", only) : [router.numberOf(name, only)];
    // The cursor of a watch of the whole set also resumes a watch of one shard.
    const own = places?.length === router.count ? numbers.map((at) => places[at]) : places;
    return new Merge(router, numbers, target, new ChangeReader(numbers.length, own));
  };
  using merge = router.count > 0 ? start() : await afterDiscovery(router, until, signal, start);
  if (merge) yield* merge.changes(until, [router.closing.signal, ...(signal ? [signal] : [])]);
  signal?.throwIfAborted();
}

/**
 * Learn the shards over the connection for watches, which is then kept if the watch needs it.
 *
 * @param {Router} router @param {number} until @param {AbortSignal | undefined} signal
 * @param {() => Merge} start @returns {Promise<Merge | undefined>} undefined if the client was closed
 */
async function afterDiscovery(router, until, signal, start) {
  const { feeds } = router.first;
  try {
    await router.discover({ until, failure: "cannot open a watch", signal }, feeds.join());
    return start();
  } catch (error) {
    if (error instanceof ClientClosed) return undefined;
    throw error;
  } finally {
    feeds.leave();
  }
}
