/** The client's public methods. Each checks its arguments and hands the work on. */

import { Block, enclosing, mayBeNested } from "./holding/blocks.js";
import { Clock } from "./clock.js";
import { accessKeyOf } from "./net/credential.js";
import { Dialer } from "./net/dialer.js";
import { Election } from "./election.js";
import { withEnvironment } from "./environment.js";
import { BadRequest, NotAcquired } from "./errors.js";
import { Lock } from "./lock.js";
import {
  ACQUIRE_OPTIONS,
  BLOCK_OPTIONS,
  CLIENT_OPTIONS,
  CLOSE_OPTIONS,
  checkOptions,
  checkTimeout,
  defaultOwner,
  endpointList,
  FORCE_OPTIONS,
  GET_OPTIONS,
  JOB_OPTIONS,
  LIST_OPTIONS,
  TRY_OPTIONS,
  tokenOf,
  WATCH_OPTIONS,
} from "./options.js";
import { runIfDue } from "./periods.js";
import { checkOneKey } from "./placement.js";
import { Limits, Op, Status } from "./wire/protocol.js";
import { ask, describe, list, patienceOf } from "./queries.js";
import { Router } from "./router.js";
import { checkRequest, int, period as checkPeriod, resource } from "./wire/requests.js";
import { wantedOf } from "./holding/wanted.js";
import { watch } from "./watching/watch.js";

/**
 * @typedef {object} ClientOptions
 * @property {readonly string[] | string | undefined} [endpoints] The nodes' client addresses, as `host:port`: an array, or one string separated by commas or white space. One address of any shard is enough for a set. Default: `RAFTLOCK_ENDPOINTS`, or ports 7401 to 7403 on 127.0.0.1.
 * @property {string | undefined} [owner] The label that others see on this client's locks. Default: `user@host:pid`.
 * @property {number | undefined} [sessionTtl] Milliseconds that the session survives without a keep-alive, from 1,000 to 300,000. Default: 10,000.
 * @property {number | undefined} [timeout] Milliseconds for which a request is retried, in addition to an acquire's `wait`. Default: 5,000.
 * @property {string | undefined} [clusterId] Refuse to connect to a cluster with any other ID. For a set, it is the ID of an endpoint's shard.
 * @property {string | (() => string | Promise<string>) | undefined} [accessKey] The API key or JWT, if the nodes have an access file, or a function that returns one. The function is called again before a JWT expires.
 * @property {string | URL | undefined} [accessKeyFile] A file that holds the API key or JWT, in place of `accessKey`. It is read again before a JWT expires.
 * @property {import("node:tls").ConnectionOptions | undefined} [tls] Enables TLS. Pass the PEM contents of `ca`, and of `cert` and `key` for mTLS.
 * @property {((address: string) => import("node:stream").Duplex) | undefined} [connect] Opens a connection, in place of TCP or TLS.
 * @property {Clock | undefined} [clock] Replaces the clock, for tests.
 * @property {(() => number) | undefined} [random] Replaces `Math.random`, for tests.
 */

/**
 * @typedef {object} Claim One name of an acquire, with its own kind of lock. It is exclusive by default.
 * @property {string} name
 * @property {boolean | undefined} [shared] Share the name with other shared holders.
 * @property {number | undefined} [limit] Make it a semaphore: the most that all holders may weigh together, from 1 to 1,000,000,000.
 * @property {number | undefined} [weight] How much of `limit` this claim takes. Default: 1.
 */

/** @typedef {string | Claim | readonly (string | Claim)[]} Names One name, or up to 64 that are granted together or not at all. On a set of shards, they need one placement key. */

/**
 * @typedef {object} AcquireOptions
 * @property {boolean | undefined} [shared] As in a `Claim`, for each plain name.
 * @property {number | undefined} [limit] As in a `Claim`, for each plain name.
 * @property {number | undefined} [weight] As in a `Claim`, for each plain name.
 * @property {number | undefined} [minHold] Milliseconds after the grant for which the name stays taken, even if the lock is released or this process dies. Up to 86,400,000.
 * @property {number | undefined} [ttl] The lease's TTL in milliseconds, from 100 to 86,400,000, or 0 to tie the lock to the session. Default: 10,000.
 * @property {number | undefined} [wait] Milliseconds to wait in the queue, up to 86,400,000, or `Infinity`. Default: 0, which does not wait.
 * @property {Readonly<Record<string, string>> | undefined} [metadata] Shown by `get` and `list`. At most 1,024 bytes when encoded.
 * @property {AbortSignal | undefined} [signal] Cancels the acquire. The call rejects once the cluster has confirmed that, or after the client's `timeout`.
 */

/**
 * @typedef {object} ReentryOptions
 * @property {boolean | undefined} [reentrant] If an enclosing block already holds these claims, use its grant, with its TTL and metadata.
 */

/** @typedef {AcquireOptions & ReentryOptions} BlockOptions */

/**
 * @typedef {object} ListOptions
 * @property {string | undefined} [prefix] Only locks whose names start with this.
 * @property {string | undefined} [owner] Only locks with this owner.
 * @property {boolean | undefined} [waiting] With `owner`: list that owner's waiters in place of its locks.
 * @property {number | undefined} [session] Only the locks, offers and waiters of this session. On a set of shards, it needs `shard(n)`.
 * @property {boolean | undefined} [stale] Read the connected node's own table, which may be out of date.
 * @property {number | undefined} [pageSize] Locks per request, from 1 to 1,000 (the default).
 */

/**
 * @typedef {object} GetOptions
 * @property {boolean | undefined} [stale] Read the connected node's own table, which may be out of date.
 * @property {number | undefined} [maxEntries] The most holders and waiters to read, together, or `Infinity`. Default: 1,000.
 */

/**
 * @typedef {object} Description Who holds a name, and who waits for it.
 * @property {string} name The resource.
 * @property {import("./infos.js").LockInfo[]} holders Oldest first.
 * @property {import("./infos.js").LockInfo[]} queue The waiters, in the order in which they will be served.
 * @property {boolean} complete Whether `holders` and `queue` have everyone. See `maxEntries`.
 * @property {number} holderCount The number of holders.
 * @property {number} waiters The number of waiters.
 * @property {number} totalWeight The sum of the holders' weights.
 * @property {number} smallestLimit The smallest limit that a holder has stated, or `Infinity`.
 * @property {import("./errors.js").Forcing[]} forcings Up to 8 recent force-releases of this name, latest first.
 */

/**
 * @typedef {object} WatchOptions
 * @property {string | undefined} [prefix] Watch all names that start with this, in place of one name.
 * @property {string | null | undefined} [cursor] The `cursor` of a change: begin after it, and not with the holders.
 * @property {AbortSignal | undefined} [signal] Ends the watch, which then throws the signal's reason.
 */

/**
 * @typedef {object} Shards A set of shards. An unsharded cluster is a set of one.
 * @property {string} setId Empty if the cluster is unsharded, or its set has not formed.
 * @property {number} connected The number of the shard that the client reached first.
 * @property {{number: number, clusterId: string, addresses: string[]}[]} shards By number. The other shards' IDs are empty until the set has formed.
 */

/** @param {unknown} work @param {string} call */
function checkWork(work, call, position = "third") {
  if (typeof work !== "function")
    throw new BadRequest("work", `the ${position} argument of ${call} must be a function`);
}

/**
 * @param {Client} client @param {import("./holding/wanted.js").Wanted} wanted
 * @param {Block[]} blocks
 */
async function acquireLock(client, wanted, blocks) {
  const { router, only, timeout } = client;
  const { claims, wait, signal } = wanted;
  const waitUntil = client.clock.now() + wait;
  const where = () => {
    if (router.count > 1) checkOneKey(claims.map((claim) => claim.name));
    return router.numberOf(claims[0].name, only);
  };
  const patience = { until: waitUntil + timeout, failure: "cannot open a session", signal };
  const lease = await router.on(where, patience, ({ holder }) =>
    holder.acquire(wanted, blocks, waitUntil),
  );
  return new Lock(lease, client);
}

/**
 * A connection to a raftlock cluster or set of shards. It routes each call, follows the leader,
 * retries requests and renews its locks. All durations are in milliseconds.
 * An open client keeps the process running, so close it.
 */
export class Client {
  /** The label that others see on this client's locks. @readonly */
  owner;
  /** @internal */
  sessionTtl;
  /** @internal */
  timeout;
  /** @internal */
  clock;
  /** @internal @type {Router} */
  router;
  /** The shard that it is confined to. @internal @type {number | undefined} */
  only;

  /**
   * @param {ClientOptions} [options]
   * @throws {BadRequest} An option is unknown or invalid.
   */
  constructor(options = {}) {
    checkOptions(options, CLIENT_OPTIONS, "new Client");
    const { endpoints, owner = defaultOwner(), sessionTtl = 10_000, timeout = 5_000 } = options;
    const { clusterId = null, tls } = options;
    const accessKey = accessKeyOf(options);
    const { clock = new Clock(), random = Math.random } = options;
    const { connect } = options;
    const dialer = connect ? { connect, addressCount: () => 1 } : new Dialer(tls);
    checkTimeout(timeout);
    const key = typeof accessKey === "function" ? null : accessKey;
    checkRequest([Op.HELLO, 1, 1, 1, clusterId, key, owner], {
      cluster_id: "clusterId",
      auth: "accessKey",
      client_name: "owner",
    });
    checkRequest([Op.OPEN_SESSION, 1, new Uint8Array(16), sessionTtl], { ttl_ms: "sessionTtl" });
    checkRequest([Op.ACQUIRE, 1, 1, 0, 1, "name", owner, 0, 0, null]);
    this.owner = owner;
    this.sessionTtl = sessionTtl;
    this.timeout = timeout;
    this.clock = clock;
    const way = { endpoints: endpointList(endpoints), clusterId, random, accessKey, dialer };
    this.router = new Router(this, way);
  }

  /**
   * A client configured as the command line is, by RAFTLOCK_ENDPOINTS, RAFTLOCK_TIMEOUT,
   * RAFTLOCK_TLS_CA, RAFTLOCK_TLS_CERT, RAFTLOCK_TLS_KEY, and RAFTLOCK_ACCESS_KEY_FILE or
   * RAFTLOCK_ACCESS_KEY.
   *
   * @param {ClientOptions} [options] These win over the environment.
   * @returns {Client}
   * @throws {BadRequest} A variable or an option is invalid, or a file cannot be read.
   */
  static fromEnv(options = {}) {
    checkOptions(options, CLIENT_OPTIONS, "fromEnv");
    return new this(withEnvironment(options));
  }

  /**
   * Acquire a lock. It is renewed automatically until it is released or lost.
   *
   * @param {Names} names
   * @param {AcquireOptions} [options]
   * @returns {Promise<Lock>}
   * @throws {NotAcquired} The lock was still held by someone else after `wait`.
   * @throws {import("./errors.js").Deadlock} The wait could never end, because of the locks of enclosing `withLock` blocks.
   * @throws {Unavailable} No node responded in time. The acquire had no effect.
   * @throws {OutcomeUnknown} It is unknown whether the lock was granted. The client keeps cancelling the acquire in the background.
   * @throws {import("./errors.js").Unauthenticated} The nodes rejected the API key or JWT.
   * @throws {ClientClosed} The client was closed before or during the call.
   */
  async acquire(names, options = {}) {
    checkOptions(options, ACQUIRE_OPTIONS, "acquire");
    const wanted = wantedOf(names, options);
    const blocks = mayBeNested(this, wanted) ? await enclosing(this) : [];
    return await acquireLock(this, wanted, blocks);
  }

  /**
   * Acquire a lock without waiting. Resolves to `null` if someone else holds it.
   *
   * @param {Names} names
   * @param {Omit<AcquireOptions, "wait">} [options]
   * @returns {Promise<Lock | null>}
   */
  async tryAcquire(names, options = {}) {
    checkOptions(options, TRY_OPTIONS, "tryAcquire");
    try {
      return await this.acquire(names, { ...options, wait: 0 });
    } catch (error) {
      if (error instanceof NotAcquired && error.holderToken !== undefined) return null;
      throw error;
    }
  }

  /**
   * Acquire a lock, call `work`, and release the lock. `work` must stop when `lock.signal` aborts,
   * because someone else may hold the lock from then on. The acquires that `work` awaits take
   * part in deadlock detection, and can be `reentrant`. Throws what `acquire` throws, and also:
   *
   * @template T
   * @param {Names} names
   * @param {BlockOptions} options
   * @param {(lock: Lock) => PromiseLike<T> | T} work
   * @returns {Promise<T>} The result of `work`.
   * @throws {import("./errors.js").LockLost} The lock was lost before `work` finished.
   * @throws {OutcomeUnknown} `work` finished, but no node confirmed the release in time.
   */
  async withLock(names, options, work) {
    checkWork(work, "withLock");
    checkOptions(options, BLOCK_OPTIONS, "withLock");
    const wanted = wantedOf(names, options);
    const blocks = mayBeNested(this, wanted) ? await enclosing(this) : [];
    const outer = wanted.reentrant && blocks.find((block) => block.covers(wanted));
    if (outer) {
      const entered = await outer.reenter(wanted, work);
      if ("result" in entered) return entered.result;
      const wait = Math.max(Math.round(wanted.wait - entered.waited), 0);
      return await this.withLock(names, { ...options, wait }, work);
    }
    const lock = await acquireLock(this, wanted, blocks);
    let result;
    try {
      result = await new Block(lock).run(work);
    } catch (error) {
      // It says more than a release that nobody answers.
      await lock[Symbol.asyncDispose]().catch(() => {});
      throw error;
    }
    await lock[Symbol.asyncDispose]();
    return result;
  }

  /**
   * Call `work` under a lock, unless it has succeeded in this period on any host. It fails by
   * throwing, and then another attempt may run. Throws what `withLock` throws.
   *
   * @param {string} name
   * @param {number} period Milliseconds, from a second to four weeks.
   * @param {Pick<AcquireOptions, "ttl" | "wait" | "metadata" | "signal">} options `wait` defaults to one period, at most a day.
   * @param {(lock: Lock) => unknown} work
   * @returns {Promise<boolean>} Whether `work` was called.
   */
  async oncePer(name, period, options, work) {
    resource(name, "name");
    checkPeriod(period, "period");
    checkOptions(options, JOB_OPTIONS, "oncePer");
    checkWork(work, "oncePer", "fourth");
    const since = this.clock.now();
    const { wait = Math.min(period, Limits.WAIT_MS_MAX) } = options;
    const run = (/** @type {Lock} */ lock) => runIfDue(lock, period, since, work);
    return await this.withLock(name, { ...options, wait }, run);
  }

  /**
   * Wrap a function so that each call runs in `withLock`. The function gets the lock, then the
   * call's arguments, and the call's `this`.
   *
   *     const ship = client.locked((id) => `order:${id}`, { wait: 5_000 }, (lock, id) => send(id, lock.token));
   *     await ship(7);
   *
   * @template {unknown[]} Args
   * @template T
   * @template [This=unknown]
   * @param {Names | ((...args: Args) => Names)} names The names, or a function from a call's arguments to them.
   * @param {BlockOptions} options
   * @param {(this: This, lock: Lock, ...args: Args) => PromiseLike<T> | T} work
   * @returns {(this: This, ...args: Args) => Promise<T>}
   * @throws {BadRequest} An argument is invalid. It is thrown here, not at the first call.
   */
  locked(names, options, work) {
    checkWork(work, "locked");
    checkOptions(options, BLOCK_OPTIONS, "locked");
    wantedOf(typeof names === "function" ? "name" : names, options);
    const client = this;
    return async function (...args) {
      const these = typeof names === "function" ? names(...args) : names;
      return await client.withLock(these, options, (lock) => work.call(this, lock, ...args));
    };
  }

  /**
   * Whether `token` is the lock's current grant. The read is linearizable, but the result can be out
   * of date when it arrives, so it does not replace fencing.
   *
   * @param {string} name
   * @param {number | bigint} token
   * @returns {Promise<boolean>}
   */
  async check(name, token) {
    return (await ask(this, Op.CHECK, [name, tokenOf(token)])).status === Status.OK;
  }

  /**
   * Look up a lock: its oldest holder, together with all that `describe` reports. Resolves to `null`
   * if nobody holds it.
   *
   * @param {string} name
   * @param {GetOptions} [options]
   * @returns {Promise<(import("./infos.js").LockInfo & Description) | null>}
   */
  async get(name, options = {}) {
    checkOptions(options, GET_OPTIONS, "get");
    const description = await describe(this, name, options);
    const [oldest] = description.holders;
    return oldest ? { ...oldest, ...description } : null;
  }

  /**
   * A name's holders, queue and recent force-releases, even if nobody holds it. Up to 1,000 entries
   * are one consistent page; the table may change between pages.
   *
   * @param {string} name
   * @param {GetOptions} [options]
   * @returns {Promise<Description>}
   */
  async describe(name, options = {}) {
    checkOptions(options, GET_OPTIONS, "describe");
    return await describe(this, name, options);
  }

  /**
   * Iterate over every holder of every name, filtered by at most one of `prefix`, `owner` and
   * `session`. Each page is consistent, but the table may change between pages. It covers all
   * shards, and throws if one that it needs is unavailable.
   *
   * @param {ListOptions} [options]
   * @returns {AsyncGenerator<import("./infos.js").LockInfo, void, void>}
   */
  async *list(options = {}) {
    checkOptions(options, LIST_OPTIONS, "list");
    yield* list(this, options);
  }

  /**
   * Iterate over the holders of a name or a prefix, and then over every change, in order and once.
   * The watch opens when the iteration starts. From then on it resumes on another node whenever its
   * node fails, until the loop is left or the client is closed. It shows the past, so it proves no
   * ownership. On a set, changes are in order for each name, but not across shards.
   *
   *     for await (const change of client.watch({ prefix: "jobs/" })) console.log(change);
   *
   * @param {string | WatchOptions} target A name, or options with a `prefix`.
   * @param {Omit<WatchOptions, "prefix">} [options]
   * @returns {AsyncGenerator<import("./changes.js").Change, void, void>}
   * @throws {import("./errors.js").Unavailable} No node accepted the watch within the client's `timeout`.
   */
  async *watch(target, options = {}) {
    checkOptions(options, WATCH_OPTIONS, "watch");
    if (typeof target === "object") checkOptions(target, WATCH_OPTIONS, "watch");
    const what = typeof target === "object" ? target : { name: target };
    yield* watch(this, { ...what, ...options });
  }

  /**
   * The election with this name. It needs no set-up, and this call sends nothing.
   *
   * @param {string} name
   * @returns {Election}
   */
  election(name) {
    resource(name, "name");
    return new Election(this, name);
  }

  /**
   * Take a lock away from its holder. By default renewals are refused and the lease expires. With
   * `now`, the lock is released at once, while its holder may still be working. `reason` is recorded
   * in the audit log.
   *
   * @param {string} name
   * @param {number | bigint} token
   * @param {{reason: string, now?: boolean}} options
   * @returns {Promise<boolean>} `false` if the token did not hold the lock.
   */
  async forceRelease(name, token, options) {
    checkOptions(options, FORCE_OPTIONS, "forceRelease");
    const { reason, now = false } = options;
    const fields = [name, tokenOf(token), reason, now];
    return (await ask(this, Op.FORCE_RELEASE, fields)).status === Status.OK;
  }

  /**
   * The status of the connected node, on the shard that was reached first unless the client is
   * confined to one. wire/PROTOCOL.md lists the fields, under NODE_STATUS.
   *
   * @returns {Promise<Record<string, string | number | boolean>>}
   */
  async nodeStatus() {
    const { router, only } = this;
    const where = () => router.checked(only ?? router.routes.first.number);
    return (await ask(this, Op.NODE_STATUS, [], { where })).values;
  }

  /**
   * The set of shards, as the client knows it. It connects first, if it never has.
   *
   * @returns {Promise<Shards>}
   * @throws {import("./errors.js").Unavailable} No node responded in time.
   */
  async shards() {
    const { router } = this;
    await router.discover(patienceOf(this));
    const { setId, first, all } = router.routes;
    const shards = all.map(({ number, clusterId, addresses }) => ({
      number,
      clusterId: clusterId ?? "",
      addresses: [...addresses],
    }));
    return { setId, connected: first.number, shards };
  }

  /**
   * The same client, confined to one shard: `list`, `watch` and `nodeStatus` cover only that shard,
   * and a name of another is a BadRequest. They share connections and locks, so closing either
   * closes both.
   *
   * @param {number} number
   * @returns {Client}
   */
  shard(number) {
    int(0, Limits.SHARDS_MAX - 1)(number, "shard");
    return Object.assign(Object.create(this), { only: number });
  }

  /**
   * End all watches, cancel pending acquires, release all locks and close the session, waiting at
   * most `timeout` milliseconds (default: 2,000). A lock that is still in use is lost: its signal
   * aborts, and `withLock` rejects with LockLost. If its block has not ended in time, or within its
   * `minHold`, a lock is left to expire. It is safe to call this more than once.
   *
   * @param {{timeout?: number}} [options]
   */
  async close(options = {}) {
    checkOptions(options, CLOSE_OPTIONS, "close");
    const { timeout = 2_000 } = options;
    checkTimeout(timeout);
    await this.router.close(timeout);
  }

  async [Symbol.asyncDispose]() {
    await this.close();
  }
}
