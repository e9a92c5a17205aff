/** The part of a client that holds locks on one shard: its session, its acquires and its leases. */

import { Acquire } from "./acquire.js";
import { enclosing, holdingOf, keptBy, refuseSelfDeadlock } from "./blocks.js";
import { ClientClosed, Deadlock, NotAcquired, OutcomeUnknown, Unavailable } from "../errors.js";
import { bringDown } from "./hold.js";
import { Lease } from "./lease.js";
import { Event, Limits, Op, Status } from "../wire/protocol.js";
import { Renewer } from "./renewer.js";
import { Session } from "./session.js";

/**
 * @typedef {import("./blocks.js").Block} Block
 * @typedef {import("./wanted.js").Wanted} Wanted
 */

export class Holder {
  /** The held locks, by token. @type {Map<number, Lease>} */
  leases = new Map();
  /** @type {Session | undefined} */
  session;
  /** Resolves to the session, or to the reason why there is none. @type {Promise<Session | Error> | undefined} */
  opening;
  /** Releases that are running in the background. @type {Set<Promise<unknown>>} */
  releasing = new Set();
  /** Its cluster is gone, and with it all of its locks. */
  #abandoned = false;

  /** @param {import("../client.js").Client} client @param {import("../net/cluster.js").Cluster} cluster */
  constructor(client, cluster) {
    this.client = client;
    this.cluster = cluster;
    this.clock = client.clock;
    this.renewer = new Renewer(this.cluster);
  }

  /**
   * Acquire, under a new key whenever the last one lost its place.
   *
   * @param {Wanted} wanted
   * @param {Block[]} blocks those that enclose the caller
   * @param {number} waitUntil
   * @returns {Promise<Lease>}
   */
  async acquire(wanted, blocks, waitUntil) {
    const { claims, metadata, signal } = wanted;
    const { owner, timeout } = this.client;
    const ttl = Math.max(wanted.ttl, wanted.minHold);
    signal?.throwIfAborted();
    const limit = waitUntil + timeout;
    // Another shard's tokens mean nothing here.
    let kept = keptBy(blocks).filter((lease) => this.leases.get(lease.token) === lease);
    refuseSelfDeadlock(kept, wanted, owner);
    for (;;) {
      const session = await this.#sessionWithin(limit, signal);
      signal?.throwIfAborted();
      // What begins after `close`, it would not cancel.
      if (this.client.router.closed) throw new ClientClosed("the client was closed during the call");
      if (!(session instanceof Session)) throw session;
      const left = Math.max(Math.round(waitUntil - this.clock.now()), 0);
      const wait = Math.min(left, Limits.WAIT_MS_MAX);
      const holding = wait > 0 ? holdingOf(kept) : [];
      const wish = { claims, owner, ttl, wait, metadata, holding };
      const acquire = new Acquire(this.cluster, session, wish, limit);
      try {
        return await this.#run(acquire, wanted);
      } catch (error) {
        if (error instanceof Deadlock) {
          // A block may have stopped waiting for this call since, so ask again without its grant.
          const now = keptBy(await enclosing(this.client));
          const still = kept.filter((lease) => now.includes(lease));
          if (still.length === kept.length) throw error;
          kept = still;
        } else if (!(await this.#mayRepeat(acquire, error, left > wait, signal))) throw error;
      }
    }
  }

  /** @param {Acquire} acquire @param {Wanted} wanted @returns {Promise<Lease>} */
  async #run(acquire, wanted) {
    const { signal } = wanted;
    const stop = () => acquire.stop(signal?.reason);
    signal?.addEventListener("abort", stop);
    if (signal?.aborted) stop();
    const { rejected } = this.cluster;
    const reject = () => acquire.stop(rejected.reason);
    rejected.addEventListener("abort", reject);
    try {
      return await acquire.run((grant) => this.#hold(wanted, acquire, grant), this.client.timeout);
    } finally {
      signal?.removeEventListener("abort", stop);
      rejected.removeEventListener("abort", reject);
    }
  }

  /**
   * Whether an acquire only lost its place, leaves nothing behind, and there is time for another.
   *
   * @param {Acquire} acquire @param {unknown} error how it ended
   * @param {boolean} waitsLonger the caller waits for longer than one request can
   * @param {AbortSignal} [signal]
   */
  async #mayRepeat(acquire, error, waitsLonger, signal) {
    const why = error instanceof OutcomeUnknown ? error.cause : error;
    if (!(why instanceof NotAcquired)) return false;
    if (!why.placeLost && !(waitsLonger && why.reason === "timeout")) return false;
    const signals = signal ? [signal, this.cluster.closing.signal] : [this.cluster.closing.signal];
    const ended = acquire.ended.then(() => true);
    const left = acquire.limit - this.clock.now();
    return left > 0 && (await this.clock.within(ended, left, ...signals));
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
    const why = this.cluster.why();
    return opened ?? rejected.reason ?? new Unavailable(`cannot open a session: ${why}`);
  }

  async #open() {
    // One that was answered only after its time, which counts from the first attempt, is none.
    do this.session = await Session.open(this.cluster, this.client.sessionTtl);
    while (this.session.late());
    return this.session;
  }

  /** @param {Wanted} wanted @param {Acquire} acquire @param {import("./acquire.js").Grant} grant */
  #hold({ claims, ttl, minHold }, { session, wish }, { token, rev, deadline, renewNow = false }) {
    const holdUntil = this.clock.now() + minHold;
    const lease = new Lease({
      clock: this.clock,
      claims,
      token,
      rev,
      ttl: wish.ttl,
      session,
      deadline,
      onEnd: (ended) => {
        this.leases.delete(token);
        this.renewer.remove(ended);
      },
      tell: (ended) => this.#releaseAfter(ended, holdUntil),
    });
    this.leases.set(token, lease);
    if (minHold > ttl) {
      bringDown(this.cluster, lease, ttl, holdUntil).then(
        (renews) => renews && this.renewer.add(lease, false),
      );
    } else if (ttl > 0) this.renewer.add(lease, renewNow);
    return lease;
  }

  /**
   * Release a lease, but not within its minimum hold. If the client closes first, it expires.
   *
   * @param {Lease} lease @param {number} holdUntil @returns {Promise<number | undefined>}
   */
  #releaseAfter(lease, holdUntil) {
    const left = holdUntil - this.clock.now();
    // An administrator's force-release overrides the hold.
    if (left <= 0 || lease.frozen || lease.forcing) return this.#release(lease);
    this.clock.sleep(left, this.cluster.closing.signal).then(() => {
      if (!this.cluster.closed) this.#release(lease);
    });
    return Promise.resolve(lease.state === "released" ? Status.OK : Status.NOT_HELD);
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
      .then(({ answer }) => (this.#abandoned ? Status.NOT_HELD : answer?.status));
    this.releasing.add(released);
    released.finally(() => this.releasing.delete(released));
    return released;
  }

  /** @param {import("../wire/frames.js").ServerEvent} event */
  event(event) {
    if (event.code === Event.ROUTES_LOST) return this.keepAlive();
    if (event.session !== this.session?.id) return undefined;
    this.session?.event(event);
    const lease = this.leases.get(event.token);
    if (event.code === Event.LOST) lease?.gone(event.forcing);
    if (event.code === Event.CUT) lease?.freeze(event.forcing);
    return undefined;
  }

  keepAlive() {
    this.session?.keepAlive();
    // A minimum hold sends nothing, but its holder must learn if the cluster is replaced.
    if (this.leases.size > 0) this.cluster.connected();
  }

  /** End the session and lose the locks, without telling the cluster. @param {string} why */
  abandon(why) {
    this.#abandoned = true;
    this.loseAll(why);
    this.session?.end(why, false);
  }

  /** @param {string} why */
  loseAll(why) {
    for (const lease of [...this.leases.values()]) lease.lose(why);
  }

  /** Cancel the acquires, release the locks and close the session. @param {number} timeout */
  async close(timeout) {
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
    const leases = [...this.leases.values()];
    this.loseAll("the client was closed");
    const blocks = [];
    for (const lease of leases) {
      if (!lease.inUse) lease.release();
      else if (!lease.released) blocks.push(new Promise((ended) => (lease.onRelease = ended)));
    }
    await this.clock.within(Promise.all(blocks), until - this.clock.now());
    await this.clock.within(Promise.all(this.releasing), until - this.clock.now());
    // Closing the session would free the locks in it, so it is left to expire under such a block.
    const isInUse = leases.some((lease) => lease.session && !lease.released);
    if (isInUse) session?.end("the client was closed", false);
    else await session?.close(until);
  }
}
