import { BadRequest, OutcomeUnknown } from "./errors.js";
import { Status } from "./wire/protocol.js";

/**
 * A held lock, as returned by `Client.acquire`. `await using` releases it at the end of the block.
 */
export class Lock {
  /** @internal */
  lease;
  /** @internal */
  client;

  /**
   * @internal
   * @param {import("./holding/lease.js").Lease} lease
   * @param {import("./client.js").Client} client
   */
  constructor(lease, client) {
    this.lease = lease;
    this.client = client;
  }

  /** The resource that is locked, or the first of several. */
  get name() {
    return this.lease.name;
  }

  /**
   * Every resource that is locked. They share one token and one lease.
   *
   * @returns {string[]}
   */
  get names() {
    return this.lease.claims.map((claim) => claim.name);
  }

  /**
   * The fencing token, which is larger than that of every earlier grant of its name. Send it with
   * each write to the resource that the lock protects.
   */
  get token() {
    return this.lease.token;
  }

  /**
   * Aborts when the lock is lost or released. Its reason is a LockLost that says why.
   *
   * @returns {AbortSignal}
   */
  get signal() {
    return this.lease.signal;
  }

  /**
   * Whether the lock is still held. It reads the clock, so it is correct even if timers are late.
   */
  get held() {
    return this.lease.held;
  }

  /** Whether the lock ended without being released. */
  get lost() {
    return !this.lease.held && this.lease.state === "lost";
  }

  /** Milliseconds until the lock is lost unless it is renewed, or 0 if it is not held. */
  get remaining() {
    return this.lease.held ? Math.max(this.lease.deadline - this.lease.clock.now(), 0) : 0;
  }

  /**
   * Release the lock. Call this for a lost lock too, once your work has stopped. The request is
   * retried until the cluster responds or the lease expires. Within `minHold`, this handle ends at
   * once, but the name stays taken until the hold is over.
   *
   * @returns {Promise<boolean>} `false` if the lock had already ended, possibly through an earlier attempt of this call.
   * @throws {OutcomeUnknown} No node responded within the client's `timeout`. Retries continue in the background.
   * @throws {BadRequest} A re-entered block is running, which shares this lock with the one around it.
   */
  async release() {
    if (this.lease.reentries > 0)
      throw new BadRequest("release", `${this.name} is re-entered; its outermost block releases it`);
    const status = await this.client.clock.within(this.lease.release(), this.client.timeout);
    if (status === undefined)
      throw new OutcomeUnknown(`${this.name}: the release timed out; it is still being retried`);
    return status === Status.OK;
  }

  /** Ask the cluster whether this token is still the lock's current grant. */
  check() {
    return this.client.check(this.name, this.token);
  }

  /** @returns {() => Promise<void>} */
  get [Symbol.asyncDispose]() {
    // `await using` reads this as its block begins, which is the only sign that there is a block.
    this.lease.inUse = true;
    return async () => {
      if (this.held) await this.release();
      // Only now: while somebody worked under it, the release would have let the next holder in.
      else this.lease.release();
    };
  }
}
