/** The client: its session, its locks, and queries about locks. */

import { setMaxListeners } from "node:events";
import { Acquire } from "./acquire.js";
import { Clock } from "./clock.js";
import { Cluster } from "./cluster.js";
import { Dialer } from "./dialer.js";
import { BadRequest, ClientClosed, NotAcquired, OutcomeUnknown, Unavailable } from "./errors.js";
import { Lease } from "./lease.js";
import { Lock } from "./lock.js";
import {
  ACQUIRE_OPTIONS,
  accessKeyOf,
  CLIENT_OPTIONS,
  CLOSE_OPTIONS,
  checkOptions,
  checkTimeout,
  defaultOwner,
  endpointList,
  FORCE_OPTIONS,
  GET_OPTIONS,
  LIST_OPTIONS,
  TRY_OPTIONS,
  tokenOf,
} from "./options.js";
import { Event, forbidden, isForbidden, nameOf, Op, State, Status } from "./protocol.js";
import { Renewer } from "./renewer.js";
import { checkRequest } from "./requests.js";
import { Session } from "./session.js";

const LIST_BY = { prefix: 0, owner: 1, session: 2 };
/** What a caller calls the fields of a request. */
const TYPED = { resource: "name", ttl_ms: "ttl", wait_ms: "wait" };

/**
 * @typedef {object} ClientOptions
 * @property {readonly string[] | string | undefined} [endpoints] The nodes' client addresses, as `host:port`: an array, or one string separated by commas or white space. Default: `RAFTLOCK_ENDPOINTS`, or ports 7401 to 7403 on 127.0.0.1.
 * @property {string | undefined} [owner] The label that others see on this client's locks. Default: `user@host:pid`.
 * @property {number | undefined} [sessionTtl] Milliseconds that the session survives without a keep-alive, from 1,000 to 300,000. Default: 10,000.
 * @property {number | undefined} [timeout] Milliseconds for which a request is retried, in addition to an acquire's `wait`. Default: 5,000.
 * @property {string | undefined} [clusterId] Refuse to connect to a cluster with any other ID.
 * @property {string | undefined} [accessKey] The API key, if the nodes have an access file.
 * @property {import("node:tls").ConnectionOptions | undefined} [tls] Enables TLS. Pass the PEM contents of `ca`, and of `cert` and `key` for mTLS.
 * @property {((address: string) => import("node:stream").Duplex) | undefined} [connect] Opens a connection, in place of TCP or TLS.
 * @property {Clock | undefined} [clock] Replaces the clock, for tests.
 * @property {(() => number) | undefined} [random] Replaces `Math.random`, for tests.
 */

/**
 * @typedef {object} AcquireOptions
 * @property {number | undefined} [ttl] The lease's TTL in milliseconds, from 100 to 86,400,000, or 0 to tie the lock to the session. Default: 10,000.
 * @property {number | undefined} [wait] Milliseconds to wait in the queue, up to 86,400,000. Default: 0, which does not wait.
 * @property {Readonly<Record<string, string>> | undefined} [metadata] Shown by `get` and `list`. At most 1,024 bytes when encoded.
 * @property {AbortSignal | undefined} [signal] Cancels the acquire. The call rejects once the cluster has confirmed that, or after the client's `timeout`.
 */

/**
 * @typedef {object} ListOptions
 * @property {string | undefined} [prefix] Only locks whose names start with this.
 * @property {string | undefined} [owner] Only locks with this owner.
 * @property {number | undefined} [session] Only the locks, offers and waiters of this session.
 * @property {boolean | undefined} [stale] Read the connected node's own table, which may be out of date.
 * @property {number | undefined} [pageSize] Locks per request, from 1 to 1,000 (the default).
 */

/**
 * @typedef {object} LockInfo
 * @property {string} name The resource.
 * @property {"held" | "offered" | "ending" | "waiting"} state `offered`: granted to a waiter that has not confirmed yet. `ending`: force-released, and left to expire.
 * @property {number} token The fencing token.
 * @property {string} owner The holder's label.
 * @property {number} session The ID of the session that acquired it.
 * @property {number} ttl The TTL in milliseconds, or 0 if the lock is tied to its session.
 * @property {Date} since When it was granted, by the leader's wall clock.
 * @property {string} address The holder's network address.
 * @property {Record<string, string> | null} metadata What the holder passed to `acquire`.
 * @property {number} waiters The number of waiters.
 * @property {number | null} expiresIn Estimated milliseconds until the lease expires, if known.
 */

/** @param {Record<string, any>} info @returns {LockInfo} */
function publicInfo(info) {
  return {
    name: info.resource,
    state: /** @type {LockInfo["state"]} */ (nameOf(State, info.state).toLowerCase()),
    token: info.info_token,
    owner: info.owner,
    session: info.session,
    ttl: info.ttl_ms,
    since: new Date(info.since_us / 1_000),
    address: info.address,
    metadata: info.metadata,
    waiters: info.waiters,
    expiresIn: info.expires_in_ms,
  };
}

/**
 * A connection to a raftlock cluster. It follows the leader, retries requests and renews its locks.
 * All durations are in milliseconds. An open client keeps the process running, so close it.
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
  /** @internal */
  cluster;
  /** @internal */
  renewer;
  /** The held locks, by token. @internal @type {Map<number, Lease>} */
  leases = new Map();
  /** @internal @type {Session | undefined} */
  session;
  /** Resolves to the session, or to the reason why there is none. @internal @type {Promise<Session | Error> | undefined} */
  opening;
  /** Releases that are running in the background. @internal @type {Set<Promise<unknown>>} */
  releasing = new Set();
  /** @internal */
  closed = false;
  /** Settles when `close` has finished. @internal @type {Promise<void> | undefined} */
  closing;

  /**
   * @param {ClientOptions} [options]
   * @throws {BadRequest} An option is unknown or invalid.
   */
  constructor(options = {}) {
    checkOptions(options, CLIENT_OPTIONS, "new Client");
    const { endpoints, owner = defaultOwner(), sessionTtl = 10_000, timeout = 5_000 } = options;
    const { clusterId = null, tls } = options;
    const accessKey = accessKeyOf(options.accessKey);
    const { clock = new Clock(), random = Math.random } = options;
    const { connect } = options;
    const dialer = connect ? { connect, addressCount: () => 1 } : new Dialer(tls);
    checkTimeout(timeout);
    checkRequest([Op.HELLO, 1, 1, 1, clusterId, accessKey, owner], {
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
    this.cluster = new Cluster({
      endpoints: endpointList(endpoints),
      clock,
      random,
      name: owner,
      clusterId,
      accessKey,
      dialer,
      onEvent: (event) => this.#event(event),
      onChange: () => this.#keepAlive(),
    });
    this.renewer = new Renewer(this.cluster);
  }

  /**
   * Acquire a lock. It is renewed automatically until it is released or lost.
   *
   * @param {string} name
   * @param {AcquireOptions} [options]
   * @returns {Promise<Lock>}
   * @throws {NotAcquired} The lock was still held by someone else after `wait`.
   * @throws {Unavailable} No node responded in time. The acquire had no effect.
   * @throws {OutcomeUnknown} It is unknown whether the lock was granted. The client keeps cancelling the acquire in the background.
   * @throws {import("./errors.js").Unauthenticated} The nodes rejected the API key.
   * @throws {ClientClosed} The client was closed before or during the call.
   */
  async acquire(name, options = {}) {
    checkOptions(options, ACQUIRE_OPTIONS, "acquire");
    const { ttl = 10_000, wait = 0, metadata, signal } = options;
    checkRequest([Op.ACQUIRE, 1, 1, 0, 1, name, this.owner, ttl, wait, metadata ?? null], TYPED);
    // A copy: a repeated acquire must be the same, also if the caller changes its object meanwhile.
    const kept = metadata ? { ...metadata } : null;
    const wish = { name, owner: this.owner, ttl, wait, metadata: kept };
    if (this.closed) throw new ClientClosed("the client is closed");
    signal?.throwIfAborted();
    // One may end hundreds of acquires, as at the end of a server: Node takes more than ten for a leak, and says so.
    if (signal) setMaxListeners(Number.POSITIVE_INFINITY, signal);
    const waitUntil = this.clock.now() + wait;
    const limit = waitUntil + this.timeout;
    for (;;) {
      const session = await this.#sessionWithin(limit, signal);
      signal?.throwIfAborted();
      // What begins after `close`, it would not cancel.
      if (this.closed) throw new ClientClosed("the client was closed during the call");
      if (!(session instanceof Session)) throw session;
      const left = Math.max(Math.round(waitUntil - this.clock.now()), 0);
      const acquire = new Acquire(this.cluster, session, { ...wish, wait: left }, limit);
      try {
        return await this.#run(acquire, signal);
      } catch (error) {
        if (!(await this.#mayRepeat(acquire, error, signal))) throw error;
      }
    }
  }

  /** @param {Acquire} acquire @param {AbortSignal} [signal] @returns {Promise<Lock>} */
  async #run(acquire, signal) {
    const { session, wish } = acquire;
    const stop = () => acquire.stop(signal?.reason);
    signal?.addEventListener("abort", stop);
    if (signal?.aborted) stop();
    const { rejected } = this.cluster;
    const reject = () => acquire.stop(rejected.reason);
    rejected.addEventListener("abort", reject);
    /** @type {Lock | undefined} */
    let lock;
    try {
      await acquire.run((grant) => {
        lock = this.#hold(wish.name, wish.ttl, session, grant);
      }, this.timeout);
    } finally {
      signal?.removeEventListener("abort", stop);
      rejected.removeEventListener("abort", reject);
    }
    return /** @type {Lock} */ (/** @type {unknown} */ (lock));
  }

  /**
   * Whether an acquire only lost its place, leaves nothing behind, and there is time for another.
   *
   * @param {Acquire} acquire @param {unknown} error how it ended @param {AbortSignal} [signal]
   */
  async #mayRepeat(acquire, error, signal) {
    const why = error instanceof OutcomeUnknown ? error.cause : error;
    if (!(why instanceof NotAcquired && why.placeLost)) return false;
    const signals = signal ? [signal, this.cluster.closing.signal] : [this.cluster.closing.signal];
    const ended = acquire.ended.then(() => true);
    const left = acquire.limit - this.clock.now();
    return left > 0 && (await this.clock.within(ended, left, ...signals));
  }

  /**
   * Acquire a lock without waiting. Resolves to `null` if someone else holds it.
   *
   * @param {string} name
   * @param {Omit<AcquireOptions, "wait">} [options]
   * @returns {Promise<Lock | null>}
   */
  async tryAcquire(name, options = {}) {
    checkOptions(options, TRY_OPTIONS, "tryAcquire");
    try {
      return await this.acquire(name, { ...options, wait: 0 });
    } catch (error) {
      if (error instanceof NotAcquired && error.holderToken !== undefined) return null;
      throw error;
    }
  }

  /**
   * Acquire a lock, call `work`, and release the lock. `work` must stop when `lock.signal` aborts,
   * because someone else may hold the lock from then on. Throws what `acquire` throws, and also:
   *
   * @template T
   * @param {string} name
   * @param {AcquireOptions} options
   * @param {(lock: Lock) => PromiseLike<T> | T} work
   * @returns {Promise<T>} The result of `work`.
   * @throws {import("./errors.js").LockLost} The lock was lost before `work` finished.
   * @throws {OutcomeUnknown} `work` finished, but no node confirmed the release in time.
   */
  async withLock(name, options, work) {
    if (typeof work !== "function")
      throw new BadRequest("work", "the third argument of withLock must be a function");
    const lock = await this.acquire(name, options);
    let result;
    try {
      result = await work(lock);
      if (lock.lost) throw lock.signal.reason;
    } catch (error) {
      // It says more than a release that nobody answers.
      await lock[Symbol.asyncDispose]().catch(() => {});
      throw error;
    }
    await lock[Symbol.asyncDispose]();
    return result;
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
    return (await this.#ask(Op.CHECK, [name, tokenOf(token)])).status === Status.OK;
  }

  /**
   * Look up a lock's holder. Resolves to `null` if the lock is free. With `stale`, the connected node
   * responds from its own table, which may be out of date.
   *
   * @param {string} name
   * @param {{stale?: boolean}} [options]
   * @returns {Promise<LockInfo | null>}
   */
  async get(name, options = {}) {
    checkOptions(options, GET_OPTIONS, "get");
    const { stale = false } = options;
    const { info } = await this.#ask(Op.GET, [name, stale]);
    return info && publicInfo(info);
  }

  /**
   * Iterate over locks, filtered by at most one of `prefix`, `owner` and `session`. Each page is
   * consistent, but the table may change between pages.
   *
   * @param {ListOptions} [options]
   * @returns {AsyncGenerator<LockInfo, void, void>}
   */
  async *list(options = {}) {
    checkOptions(options, LIST_OPTIONS, "list");
    const { prefix, owner, session, stale = false, pageSize = 1_000 } = options;
    const given = Object.entries({ prefix, owner, session }).filter(
      ([, what]) => what !== undefined,
    );
    if (given.length > 1)
      throw new BadRequest("by", "pass at most one of prefix, owner and session");
    const [by, what] = /** @type {[keyof typeof LIST_BY, unknown]} */ (given[0] ?? ["prefix", ""]);
    let cursor = "";
    do {
      const fields = [LIST_BY[by], what, cursor, pageSize, stale];
      const answer = await this.#ask(Op.LIST, fields, { what: by, limit: "pageSize" });
      yield* answer.infos.map(publicInfo);
      cursor = answer.cursor;
    } while (cursor !== "");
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
    return (await this.#ask(Op.FORCE_RELEASE, fields)).status === Status.OK;
  }

  /**
   * The status of the connected node. wire/PROTOCOL.md lists the fields, under NODE_STATUS.
   *
   * @returns {Promise<Record<string, string | number | boolean>>}
   */
  async nodeStatus() {
    return (await this.#ask(Op.NODE_STATUS, [])).values;
  }

  /**
   * Cancel pending acquires, release all locks and close the session, waiting at most `timeout`
   * milliseconds (default: 2,000). A lock that is still in use is lost: its signal aborts, and
   * `withLock` rejects with LockLost. It is safe to call this more than once.
   *
   * @param {{timeout?: number}} [options]
   */
  async close(options = {}) {
    checkOptions(options, CLOSE_OPTIONS, "close");
    const { timeout = 2_000 } = options;
    checkTimeout(timeout);
    this.closed = true;
    this.closing ??= this.#close(timeout);
    await this.closing;
  }

  /** @param {number} timeout */
  async #close(timeout) {
    const until = this.clock.now() + timeout;
    if (this.opening) await this.clock.within(this.opening, timeout);
    const { session } = this;
    const open = session ? [...session.acquires.values()] : [];
    for (const acquire of open) acquire.stop(new ClientClosed("the client was closed"));
    await this.clock.within(
      Promise.all(open.map((acquire) => acquire.ended)),
      until - this.clock.now(),
    );
    // Whoever holds one did not release it, and may still be at work: to them it is lost.
    for (const lease of [...this.leases.values()]) {
      lease.lose("the client was closed");
      lease.release();
    }
    await this.clock.within(Promise.all(this.releasing), until - this.clock.now());
    await session?.close(until);
    this.cluster.close("the client was closed");
  }

  async [Symbol.asyncDispose]() {
    await this.close();
  }

  /**
   * The session, or why there is none, for a caller that waits no longer than it wished. The
   * opening goes on for the others.
   *
   * @param {number} limit @param {AbortSignal} [signal] @returns {Promise<Session | Error>}
   */
  async #sessionWithin(limit, signal) {
    // After a sleep of the machine it may be over.
    if (this.session && !this.session.late()) return this.session;
    this.opening ??= this.#open()
      .catch((error) => error)
      .finally(() => {
        this.opening = undefined;
      });
    const { rejected } = this.cluster;
    const signals = signal ? [signal, rejected] : [rejected];
    const opened = await this.clock.within(this.opening, limit - this.clock.now(), ...signals);
    const why = this.cluster.trouble || "no response";
    return opened ?? rejected.reason ?? new Unavailable(`cannot open a session: ${why}`);
  }

  async #open() {
    // One that was answered only after its time, which counts from the first attempt, is none.
    do this.session = await Session.open(this.cluster, this.sessionTtl);
    while (this.session.late());
    return this.session;
  }

  /**
   * @param {string} name
   * @param {number} ttl
   * @param {Session} session
   * @param {import("./acquire.js").Grant} grant
   */
  #hold(name, ttl, session, { token, rev, deadline, renewNow }) {
    const lease = new Lease({
      clock: this.clock,
      name,
      token,
      rev,
      ttl,
      session,
      deadline,
      onEnd: (ended) => {
        this.leases.delete(token);
        this.renewer.remove(ended);
      },
      tell: (ended) => this.#release(ended),
    });
    this.leases.set(token, lease);
    if (ttl > 0) this.renewer.add(lease, renewNow);
    return new Lock(lease, this);
  }

  /**
   * Tell the cluster that nobody works under a lock any more, until it answers or the lease is over
   * by itself.
   *
   * @param {Lease} lease
   */
  #release(lease) {
    const until = this.clock.now() + lease.span;
    const released = this.cluster
      .ask(Op.RELEASE, [lease.name, lease.token], { until })
      .then(({ answer }) => answer?.status);
    this.releasing.add(released);
    released.finally(() => this.releasing.delete(released));
    return released;
  }

  /** @param {import("./frames.js").ServerEvent} event */
  #event(event) {
    if (event.code === Event.ROUTES_LOST) return this.#keepAlive();
    if (event.session !== this.session?.id) return undefined;
    this.session?.event(event);
    const lease = this.leases.get(event.token);
    if (event.code === Event.LOST) lease?.lose("the cluster reports that it is no longer held");
    if (event.code === Event.CUT) lease?.freeze();
    return undefined;
  }

  #keepAlive() {
    this.session?.keepAlive();
  }

  /**
   * Ask what needs no key.
   *
   * @param {number} op @param {unknown[]} fields
   * @param {Record<string, string>} [typed] what the caller calls the fields
   * @returns {Promise<import("./frames.js").Answer>}
   */
  async #ask(op, fields, typed = TYPED) {
    if (this.closed) throw new ClientClosed("the client is closed");
    checkRequest([op, 1, ...fields], typed);
    const { rejected } = this.cluster;
    const { answer, attempts } = await this.cluster.ask(op, fields, {
      until: this.clock.now() + this.timeout,
      signals: [rejected],
    });
    // One that was sent before may have had its effect.
    if (rejected.aborted && attempts === 0) throw rejected.reason;
    if (answer?.status === Status.BAD_REQUEST) throw new BadRequest(answer.field, answer.problem);
    if (answer && isForbidden(answer)) throw forbidden(answer);
    if (!answer?.final && this.closed) throw new ClientClosed("the client was closed during the call");
    if (!answer?.final)
      throw new Unavailable(
        `the request timed out after ${this.timeout} ms: ${this.cluster.trouble || "no response"}`,
      );
    return answer;
  }
}
