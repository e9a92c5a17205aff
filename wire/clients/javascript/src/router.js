/** Sends each call to the shard of its name. An unsharded cluster is a set of one shard. */

import { BadRequest, ClientClosed, Unavailable } from "./errors.js";
import { Holder } from "./holding/holder.js";
import { Cluster, sharedController } from "./net/cluster.js";
import { Routes } from "./net/routes.js";
import { placementKey, shardOf } from "./placement.js";
import { Feeds } from "./watching/feeds.js";

/**
 * @typedef {import("./client.js").Client} Client
 * @typedef {import("./net/routes.js").Route} Route
 *
 * @typedef {object} Patience How long a call waits for the first node.
 * @property {number} until
 * @property {string} failure begins the message if none responds
 * @property {AbortSignal | undefined} [signal]
 */

/** All that a client has on one cluster. It connects, and opens a session, when a call needs that. */
export class Shard {
  /** Another cluster has taken its place, so its calls have ended and may be repeated there. */
  replaced = false;

  /** @param {Client} client @param {Omit<import("./net/cluster.js").ClusterOptions, "onEvent" | "onChange">} options */
  constructor(client, options) {
    /** @type {Cluster} */
    this.cluster = new Cluster({
      ...options,
      onEvent: (event) => this.holder.event(event),
      onChange: () => this.holder.keepAlive(),
      onGone: () => this.holder.loseAll("its cluster was replaced"),
    });
    /** @type {Holder} */
    this.holder = new Holder(client, this.cluster);
    /** @type {Feeds} */
    this.feeds = new Feeds(this.cluster);
  }

  /**
   * Nothing is carried over to the new cluster. Its session IDs start again, so an old acquire that
   * cleaned up there could take someone else's grant for its own.
   */
  abandon() {
    this.replaced = true;
    this.holder.abandon("its shard was replaced");
    this.feeds.close();
    this.cluster.close("the shard was replaced");
  }

  /** @param {number} timeout */
  async close(timeout) {
    this.feeds.close();
    await this.holder.close(timeout);
    this.cluster.close("the client was closed");
  }
}

export class Router {
  /** The shards that calls have asked for. @type {Map<Route, Shard>} */
  used = new Map();
  closing = sharedController();
  /** @type {Promise<unknown> | undefined} */
  #closed;
  #create;

  /**
   * @param {Client} client
   * @param {Pick<import("./net/cluster.js").ClusterOptions, "random" | "accessKey" | "dialer"> & {endpoints: string[], clusterId: string | null}} options
   */
  constructor(client, { endpoints, clusterId, ...options }) {
    const { clock, owner: name } = client;
    const routes = new Routes(endpoints, clusterId, clock, (old) => {
      this.used.get(old)?.abandon();
      this.used.delete(old);
    });
    this.routes = routes;
    this.clock = clock;
    this.#create = (/** @type {Route} */ route) =>
      new Shard(client, { ...options, clock, name, routes, route });
    /** Its connection tells the map. It is the shard of whichever endpoint answers first. */
    this.first = this.used.getOrInsertComputed(routes.first, this.#create);
  }

  get closed() {
    return this.closing.signal.aborted;
  }

  /** The number of shards, or 0 before the first connection. */
  get count() {
    return this.routes.all.length;
  }

  /**
   * Return once the shards are known.
   *
   * @param {Patience} patience @param {Cluster} [cluster] the connection to open for that
   */
  async discover({ until, failure, signal }, cluster = this.first.cluster) {
    if (this.closed) throw new ClientClosed("the client is closed");
    signal?.throwIfAborted();
    if (this.count > 0) return;
    const { rejected } = cluster;
    const signals = [this.closing.signal, rejected, ...(signal ? [signal] : [])];
    await this.clock.within(cluster.connected(), until - this.clock.now(), ...signals);
    signal?.throwIfAborted();
    if (this.closed) throw new ClientClosed("the client was closed during the call");
    if (this.count === 0) throw rejected.reason ?? new Unavailable(`${failure}: ${cluster.why()}`);
  }

  /** The cluster that is now a shard of the set. @param {number} number */
  shard(number) {
    return this.used.getOrInsertComputed(this.routes.all[number], this.#create);
  }

  /**
   * The shard of a name.
   *
   * @param {string} name @param {number | undefined} only the shard that the client is confined to
   */
  numberOf(name, only) {
    const number = this.count === 1 ? 0 : shardOf(name, this.count);
    if (only !== undefined && this.checked(only) !== number) {
      const problem = `${JSON.stringify(name)} belongs to shard ${number}, not to shard ${only}`;
      throw new BadRequest("name", problem);
    }
    return number;
  }

  /** The shards that can have names with a prefix. @param {string} prefix @param {number | undefined} only */
  numbersOf(prefix, only) {
    if (only !== undefined) return [this.checked(only)];
    return placementKey(prefix) === prefix
      ? [...this.routes.all.keys()]
      : [shardOf(prefix, this.count)];
  }

  /** @param {number} number */
  checked(number) {
    if (number < this.count) return number;
    const shards = this.count === 1 ? "only shard 0" : `shards 0 to ${this.count - 1}`;
    throw new BadRequest("shard", `there is no shard ${number}; this service has ${shards}`);
  }

  /**
   * Do something on one shard, and again on its successor if the shard is replaced meanwhile.
   *
   * @template T
   * @param {() => number} choose called once the shards are known
   * @param {Patience} patience @param {(shard: Shard) => Promise<T>} work @returns {Promise<T>}
   */
  async on(choose, patience, work) {
    for (;;) {
      if (this.count === 0 || this.closed) await this.discover(patience);
      const shard = this.shard(choose());
      try {
        return await work(shard);
      } catch (error) {
        if (!shard.replaced) throw error;
      }
    }
  }

  /** @param {number} timeout */
  async close(timeout) {
    this.closing.abort();
    this.#closed ??= Promise.all(this.used.values().map((shard) => shard.close(timeout)));
    await this.#closed;
  }
}
