/**
 * A client's watches on one shard. They share a connection that is not that of its locks, so that a
 * flood of changes cannot delay a renewal.
 */

import { Backoff } from "../clock.js";
import { Forbidden, Unavailable } from "../errors.js";
import { Event, Op, Status } from "../wire/protocol.js";
import { refusalOf } from "../queries.js";
import { quotaError } from "../quotas.js";

/** A node sends each watch an event every 5 s. After this long without any, it is presumed dead. */
const SILENCE_MS = 12_000;

/**
 * @typedef {import("../net/cluster.js").Cluster} Cluster
 * @typedef {import("../net/connection.js").Connection} Connection
 * @typedef {import("../wire/frames.js").ServerEvent} ServerEvent
 */

/** One WATCH on one connection, and its events that have not been read. */
export class Feed {
  /** At most one has changes, because the node waits for its acknowledgement. @type {ServerEvent[]} */
  events = [];
  /** @type {Connection | undefined} */
  connection;
  wake = () => {};

  /** @param {Cluster} cluster @param {number} number */
  constructor(cluster, number) {
    this.cluster = cluster;
    this.number = number;
    this.heardAt = cluster.clock.now();
  }

  /** @param {ServerEvent} event */
  add(event) {
    const last = this.events.at(-1);
    // Signs of life must not pile up behind a reader that has stopped. A later event says more.
    const isIdle = (/** @type {ServerEvent | undefined} */ each) => each?.changes?.length === 0;
    if (isIdle(last) && isIdle(event) && (event.reset || !last?.reset)) this.events.pop();
    this.events.push(event);
    this.heardAt = this.cluster.clock.now();
    this.wake();
  }

  /**
   * The next WATCHED event, or undefined if the watch must resume elsewhere or is over.
   *
   * @param {AbortSignal} stopping
   * @throws {Forbidden}
   */
  async next(stopping) {
    const { cluster } = this;
    const signals = [stopping, cluster.closing.signal];
    const connection = /** @type {Connection} */ (this.connection);
    while (!signals.some((signal) => signal.aborted)) {
      const event = this.events.shift();
      if (event?.code === Event.WATCHED) return event;
      if (event?.cause === "forbidden") throw new Forbidden(event.why);
      const left = this.heardAt + SILENCE_MS - cluster.clock.now();
      if (event || left <= 0) cluster.abandon(connection, event?.why ?? "no response");
      if (cluster.current !== connection) break;
      /** @type {PromiseWithResolvers<void>} */
      const { promise: woken, resolve } = Promise.withResolvers();
      this.wake = resolve;
      await cluster.clock.within(woken, left, ...signals);
    }
    return undefined;
  }

  /** Ask for the next changes, or close the watch. It is never retried. @param {boolean} more */
  acknowledge(more) {
    this.connection?.request(Op.WATCH_ACK, [this.number, more], SILENCE_MS);
  }
}

export class Feeds {
  /** Exists only while there are watches. @type {Cluster | undefined} */
  cluster;
  /** @type {Map<number, Feed>} */
  feeds = new Map();
  #running = 0;
  #lastNumber = 0;

  /** @param {Cluster} main the shard's connection for locks */
  constructor(main) {
    this.main = main;
  }

  /** Keep the connection for one more watch, until it leaves. */
  join() {
    this.#running += 1;
    this.cluster ??= this.main.another({
      onEvent: (event) => this.feeds.get(event.watch)?.add(event),
      onChange: () => this.feeds.forEach((feed) => feed.wake()),
    });
    return this.cluster;
  }

  leave() {
    if ((this.#running -= 1) === 0) this.close();
  }

  /**
   * Ask one node after another until one serves the watch.
   *
   * @param {unknown[]} fields @param {number} until @param {AbortSignal} stopping
   * @returns {Promise<Feed | undefined>} undefined if it was stopped, or the connection is closed
   */
  async open(fields, until, stopping) {
    const cluster = /** @type {Cluster} */ (this.cluster);
    const signals = [stopping, cluster.closing.signal];
    const { clock, rejected } = cluster;
    const pauses = new Backoff(cluster.random);
    const how = { until, signals: [...signals, rejected] };
    for (;;) {
      const feed = new Feed(cluster, (this.#lastNumber += 1));
      // Registered first, because its first event can be in the frame of the answer.
      this.feeds.set(feed.number, feed);
      const { answer, connection } = await cluster.attempt(Op.WATCH, [feed.number, ...fields], how);
      feed.connection = connection;
      feed.heardAt = clock.now();
      if (answer?.status === Status.OK) return feed;
      this.forget(feed);
      const refusal = refusalOf(answer);
      // Another node may have room.
      if (refusal && connection && answer?.quota === "watches")
        cluster.abandon(connection, refusal.message);
      else if (refusal) throw refusal;
      const pause = Math.max(pauses.next(), answer?.retry_after_ms ?? 0);
      await clock.sleep(Math.min(pause, until - clock.now()), ...how.signals);
      if (signals.some((signal) => signal.aborted)) return undefined;
      rejected.throwIfAborted();
      if (clock.now() >= until)
        throw (
          quotaError(answer, "cannot open a watch") ??
          new Unavailable(`cannot open a watch: ${cluster.why(answer)}`)
        );
    }
  }

  /** @param {Feed} feed */
  forget(feed) {
    this.feeds.delete(feed.number);
    feed.acknowledge(false);
  }

  /** End every watch, and close their connection. */
  close() {
    this.cluster?.close("no watch is open");
    this.cluster = undefined;
  }
}
