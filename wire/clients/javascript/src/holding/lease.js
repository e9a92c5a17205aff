/**
 * What the client believes about one grant: until when, and whether it still may be extended. It
 * sends nothing.
 */

import { margin } from "../clock.js";
import { LockLost } from "../errors.js";
import { publicForcing } from "../infos.js";
import { Status } from "../wire/protocol.js";

/** @typedef {"held" | "released" | "lost"} LeaseState */

export class Lease {
  /** Made when it is first asked for: its reason costs a stack trace. @type {AbortController | undefined} */
  #ending;
  #why = "";
  /** Whether a block will release it when it ends, so that nothing else may. */
  inUse = false;
  /** How many running blocks have re-entered it. */
  reentries = 0;
  /** Is called when it is released. @type {((value?: undefined) => void) | undefined} */
  onRelease;

  /**
   * @param {object} grant
   * @param {import("../clock.js").Clock} grant.clock
   * @param {import("./claims.js").CheckedClaim[]} grant.claims
   * @param {number} grant.token
   * @param {number} grant.rev
   * @param {number} grant.ttl 0: it lives in `session`
   * @param {import("./session.js").Session} grant.session
   * @param {number} grant.deadline of its own; Infinity if only the session ends it
   * @param {(lease: Lease) => void} grant.onEnd
   * @param {(lease: Lease) => Promise<number | undefined>} grant.tell sends RELEASE; the status that answered it, or undefined: none did
   */
  constructor({ clock, claims, token, rev, ttl, session, deadline, onEnd, tell }) {
    this.clock = clock;
    this.claims = claims;
    /** Any name identifies a grant (rule P3). */
    this.name = claims[0].name;
    this.token = token;
    this.rev = rev;
    this.ttl = ttl;
    this.onEnd = onEnd;
    this.tell = tell;
    /** @type {LeaseState} */
    this.state = "held";
    this.frozen = false;
    /** @type {import("../errors.js").Forcing | undefined} */
    this.forcing = undefined;
    this.ownDeadline = deadline;
    /** @type {import("./session.js").Session | null} */
    this.session = ttl === 0 ? session : null;
    /** For how long the server may keep it if nobody releases it. */
    this.span = ttl || session.ttl;
    /** What `release` returns. @type {Promise<number | undefined> | undefined} */
    this.released = undefined;
    this.cancelWatch = () => {};
    this.session?.leases.set(token, this);
    this.#watch();
  }

  get deadline() {
    return this.session ? this.session.alive : this.ownDeadline;
  }

  /** Aborts with LockLost when it is lost or released. @returns {AbortSignal} */
  get signal() {
    if (!this.#ending) {
      this.#ending = new AbortController();
      if (this.state !== "held") this.#abort();
    }
    return this.#ending.signal;
  }

  /** Whether it may be believed in now. The clock decides, not a timer that may come late. */
  get held() {
    if (this.state === "held" && this.clock.now() >= this.deadline)
      this.lose("its deadline passed");
    return this.state === "held";
  }

  /**
   * Take an item of a RENEW's answer.
   *
   * @param {{status: number, [field: string]: any} | undefined} item
   * @param {number} sent when the RENEW was sent
   * @returns {boolean} false: ask again soon
   */
  renewed(item, sent) {
    if (!this.held) return true;
    switch (item?.status) {
      case Status.OK:
        this.rev = item.rev;
        // The ttl is the lease's of now: somebody may have changed it.
        if (item.ttl_ms > 0) this.ttl = item.ttl_ms;
        if (!this.frozen)
          this.ownDeadline = Math.max(this.ownDeadline, sent + this.ttl - margin(this.ttl));
        return true;
      case Status.ENDING:
        this.freeze(item.forcing);
        return true;
      case Status.NOT_HELD:
        this.gone(item.forcing);
        return true;
      default:
        return false;
    }
  }

  /**
   * Keep the deadline as it is, for good: an administrator lets the lease run out.
   *
   * @param {Record<string, any>} [forcing] as the cluster sent it
   */
  freeze(forcing) {
    if (forcing) this.forcing = publicForcing(forcing);
    if (this.frozen || !this.held) return;
    this.ownDeadline = this.deadline;
    this.frozen = true;
    this.session?.leases.delete(this.token);
    this.session = null;
    this.#watch();
  }

  /**
   * It is not held any more, but somebody may still be at work under it: the cluster is told by
   * `release`.
   *
   * @param {string} why
   */
  lose(why) {
    this.#end("lost", why);
  }

  /** The error for a change that the cluster refused because the lease is left to run out. */
  refusedAsEnding() {
    this.freeze();
    return new LockLost(this.name, this.token, "an administrator is ending it", this.forcing);
  }

  /** The cluster has ended the grant. @param {Record<string, any>} [forcing] as the cluster sent it */
  gone(forcing) {
    if (forcing) this.forcing = publicForcing(forcing);
    this.lose("the cluster reports that it is no longer held");
  }

  /** From now on nobody works under it. @returns {Promise<number | undefined>} as `tell` does */
  release() {
    this.#end("released", "it was released");
    this.released ??= this.tell(this);
    this.onRelease?.();
    return this.released;
  }

  /** @param {LeaseState} state @param {string} why */
  #end(state, why) {
    if (this.state !== "held") return;
    this.state = state;
    this.cancelWatch();
    this.session?.leases.delete(this.token);
    this.#why = why;
    this.#abort();
    this.onEnd(this);
  }

  #abort() {
    this.#ending?.abort(new LockLost(this.name, this.token, this.#why, this.forcing));
  }

  /** Rule L8: count on no more than a shorter TTL from the moment it is sent. @param {number} ttl */
  shorten(ttl) {
    this.ownDeadline = Math.min(this.ownDeadline, this.clock.now() + ttl - margin(ttl));
    this.#watch();
  }

  #watch() {
    this.cancelWatch();
    if (this.ownDeadline === Number.POSITIVE_INFINITY) return;
    const left = Math.max(this.ownDeadline - this.clock.now(), 0);
    this.cancelWatch = this.clock.after(left, () => {
      if (this.held) this.#watch();
    });
  }
}
