/** The client: its session, its locks, and what can be asked about locks. */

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
 * @typedef {object} ClientOptions Times are milliseconds.
 * @property {string[] | string} [endpoints] `host:port` of some nodes; else RAFTLOCK_ENDPOINTS, else the default ports
 * @property {string} [owner] this client's name for itself, for people; else user@host:pid
 * @property {number} [sessionTtl] how long the session lives without a sign of life (1,000 to 300,000)
 * @property {number} [timeout] how long to wait for an answer, beyond what a lock may wait in its queue
 * @property {string} [clusterId] refuse to talk to another cluster
 * @property {string} [accessKey] says who this is, where the nodes have an access file
 * @property {Clock} [clock]
 * @property {() => number} [random]
 * @property {import("node:tls").ConnectionOptions} [tls] speak TLS: `ca`, and `cert` with `key` where clients must show one
 * @property {(address: string) => import("node:stream").Duplex} [connect] else over TCP, or TLS
 *
 * @typedef {object} AcquireOptions Times are milliseconds.
 * @property {number} [ttl] a lease of its own of 100 to 86,400,000 that is renewed while it is held; 0: in the session
 * @property {number} [wait] how long to wait in the queue at most; 0: do not wait
 * @property {Record<string, string>} [metadata] shown to who asks who holds it
 * @property {AbortSignal} [signal] cancels it when it aborts; the call ends when that is certain, or after `timeout`
 *
 * @typedef {object} Info Who holds a lock.
 * @property {string} name
 * @property {"held" | "offered" | "ending" | "waiting"} state
 * @property {number} token
 * @property {string} owner
 * @property {number} session
 * @property {number} ttl
 * @property {Date} since
 * @property {string} address
 * @property {Record<string, string> | null} metadata
 * @property {number} waiters
 * @property {number | null} expiresIn
 */

/** @param {Record<string, any>} info @returns {Info} */
function publicInfo(info) {
  return {
    name: info.resource,
    state: /** @type {Info["state"]} */ (nameOf(State, info.state).toLowerCase()),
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

export class Client {
  /** @param {ClientOptions} [options] */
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
    /** Locks that are held, by token. @type {Map<number, Lease>} */
    this.leases = new Map();
    /** @type {Session | undefined} */
    this.session = undefined;
    /**
     * It does not reject, but comes to the reason why there is no session.
     *
     * @type {Promise<Session | Error> | undefined}
     */
    this.opening = undefined;
    /** Releases in the background. @type {Set<Promise<unknown>>} */
    this.releasing = new Set();
    this.closed = false;
    /** Settled when `close` is done. @type {Promise<void> | undefined} */
    this.closing = undefined;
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
   * Acquire a lock. It is renewed until it is released or lost.
   *
   * @param {string} name @param {AcquireOptions} [options] @returns {Promise<Lock>}
   * @throws {NotAcquired} somebody else holds it, or the wait was in vain; nothing is left behind
   * @throws {Unavailable} no node answered in time; nothing is left behind
   * @throws {import("./errors.js").Unauthenticated} no node knows the access key
   * @throws {ClientClosed} the client was closed, before or meanwhile
   * @throws {import("./errors.js").OutcomeUnknown} it goes on to be cancelled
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
      if (this.closed) throw new ClientClosed("the client was closed meanwhile");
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
   * Acquire a lock if it is free now.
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
   * Do something while a lock is held. Stop when `lock.signal` aborts: from then on others may hold
   * it.
   *
   * @template T
   * @param {string} name
   * @param {AcquireOptions} options
   * @param {(lock: Lock) => Promise<T> | T} work
   * @returns {Promise<T>}
   * @throws {import("./errors.js").LockLost} it was lost before the work was done
   * @throws {import("./errors.js").OutcomeUnknown} the work was done, but no node answered the release in time
   */
  async withLock(name, options, work) {
    if (typeof work !== "function")
      throw new BadRequest("work", "withLock(name, options, work) needs a function as its third");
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
   * Is this token the current grant? It is answered linearizably.
   *
   * @param {string} name @param {number | bigint} token @returns {Promise<boolean>}
   */
  async check(name, token) {
    return (await this.#ask(Op.CHECK, [name, tokenOf(token)])).status === Status.OK;
  }

  /**
   * Who holds a lock.
   *
   * @param {string} name @param {{stale?: boolean}} [options] stale: what one node has, however old
   * @returns {Promise<Info | null>} null: nobody
   */
  async get(name, options = {}) {
    checkOptions(options, GET_OPTIONS, "get");
    const { stale = false } = options;
    const { info } = await this.#ask(Op.GET, [name, stale]);
    return info && publicInfo(info);
  }

  /**
   * Locks by a prefix of their names, by owner, or by session, in pages as they come.
   *
   * @param {{prefix?: string, owner?: string, session?: number, stale?: boolean, pageSize?: number}} [options]
   * @returns {AsyncGenerator<Info>}
   */
  async *list(options = {}) {
    checkOptions(options, LIST_OPTIONS, "list");
    const { prefix, owner, session, stale = false, pageSize = 1_000 } = options;
    const given = Object.entries({ prefix, owner, session }).filter(
      ([, what]) => what !== undefined,
    );
    if (given.length > 1)
      throw new BadRequest("by", "one of prefix, owner and session, not several");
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
   * For administrators: end a grant for its holder.
   *
   * @param {string} name @param {number | bigint} token
   * @param {{reason: string, now?: boolean}} options now: pass it on at once, while the holder may still act
   * @returns {Promise<boolean>} false: it was over already
   */
  async forceRelease(name, token, options) {
    checkOptions(options, FORCE_OPTIONS, "forceRelease");
    const { reason, now = false } = options;
    const fields = [name, tokenOf(token), reason, now];
    return (await this.#ask(Op.FORCE_RELEASE, fields)).status === Status.OK;
  }

  /** How the node is that this client is connected to. */
  async nodeStatus() {
    return (await this.#ask(Op.NODE_STATUS, [])).values;
  }

  /**
   * Cancel what is open, release what is held, close the session. Whoever still holds a lock loses
   * it: its signal aborts, and `withLock` rejects with LockLost. Called again, it waits for the same
   * end.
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
    const why = this.cluster.trouble || "no answer";
    return opened ?? rejected.reason ?? new Unavailable(`no session: ${why}`);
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
    if (event.code === Event.LOST) lease?.lose("somebody ended it");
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
    if (!answer?.final && this.closed) throw new ClientClosed("the client was closed meanwhile");
    if (!answer?.final)
      throw new Unavailable(
        `no answer within ${this.timeout} ms: ${this.cluster.trouble || "nobody answered"}`,
      );
    return answer;
  }
}
