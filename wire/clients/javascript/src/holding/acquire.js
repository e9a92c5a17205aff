/**
 * One acquire under its key, from the first attempt to an answer that is certain, or to a CANCEL
 * that is (rules R1 to R9).
 */

import { setMaxListeners } from "node:events";
import { isExclusive, labelOf, wireClaims } from "./claims.js";
import { Backoff, margin } from "../clock.js";
import {
  BadRequest,
  Deadlock,
  NotAcquired,
  OutcomeUnknown,
  Unavailable,
} from "../errors.js";
import {
  Event,
  forbidden,
  isForbidden,
  Limits,
  nameOf,
  Op,
  State,
  Status,
} from "../wire/protocol.js";
import { quotaError } from "../quotas.js";

/**
 * @typedef {import("../wire/frames.js").Answer} Answer
 *
 * @typedef {object} Wish What an acquire sends, besides its key.
 * @property {import("./claims.js").CheckedClaim[]} claims
 * @property {string} owner
 * @property {number} ttl
 * @property {number} wait
 * @property {Record<string, string> | null} metadata
 * @property {[string, number][]} holding the grants that the caller keeps while it waits (rule P6)
 *
 * @typedef {object} Grant
 * @property {number} token
 * @property {number} rev
 * @property {number} deadline its own; Infinity if only its session ends it
 * @property {boolean} [renewNow]
 *
 * @typedef {{grant: Grant} | {refused: Error} | {cancel: Error} | {expired: true}} Outcome
 * `refused`: it ended, and nothing is left. `cancel`: it must be cancelled before the error is
 * reported. `expired`: R9.
 */

/** Answers that say that an attempt was not taken. @type {Set<number>} */
const REFUSALS = new Set([Status.NO_QUORUM, Status.OVERLOADED, Status.BAD_REQUEST]);

/** Why the wait in the queue ended. */
const AGAIN = "again";
const STOPPED = "stopped";

export class Acquire {
  /**
   * @param {import("../net/cluster.js").Cluster} cluster @param {import("./session.js").Session} session
   * @param {Wish} wish @param {number} limit when the client gives up by itself
   */
  constructor(cluster, session, wish, limit) {
    this.cluster = cluster;
    this.clock = cluster.clock;
    this.session = session;
    this.wish = wish;
    /** Any name identifies a grant (rule P3). */
    this.name = wish.claims[0].name;
    this.label = labelOf(wish.claims);
    const isPlain = wish.claims.length === 1 && isExclusive(wish.claims[0]);
    /** @type {number} */
    this.op = isPlain && wish.holding.length === 0 ? Op.ACQUIRE : Op.ACQUIRE_CLAIMS;
    this.limit = limit;
    this.stopping = new AbortController();
    setMaxListeners(0, this.stopping.signal);
    /** @type {Error | undefined} */
    this.stopReason = undefined;
    this.attempts = 0;
    this.first = this.clock.now();
    /** @type {import("../wire/frames.js").ServerEvent | undefined} */
    this.offer = undefined;
    this.again = false;
    this.wake = () => {};
    const { slot, n } = session.take(this, cluster.current?.slotsMax ?? Number.POSITIVE_INFINITY);
    this.slot = slot;
    this.n = n;
    /** @type {PromiseWithResolvers<void>} */
    const { promise, resolve } = Promise.withResolvers();
    /** Settled when nothing of it can take effect any more. @type {Promise<void>} */
    this.ended = promise;
    this.setEnded = resolve;
  }

  get key() {
    return [this.session.id, this.slot, this.n];
  }

  /** Give up: cancel until that is certain. @param {Error} reason what the caller is told */
  stop(reason) {
    this.stopReason ??= reason;
    this.stopping.abort();
    this.wake();
  }

  /** @param {import("../wire/frames.js").ServerEvent} event */
  event(event) {
    if (event.n !== this.n) return;
    this.offer = event;
    this.wake();
  }

  /** An event may have been lost: ask with the same key. */
  askAgain() {
    this.again = true;
    this.wake();
  }

  /**
   * Run to the end.
   *
   * @template T
   * @param {(grant: Grant) => T} hold called in the same step in which the grant was found to be good
   * @param {number} patience milliseconds for the CANCEL; then the outcome is unknown to the caller, and it goes on
   */
  async run(hold, patience) {
    const outcome = await this.#outcome();
    if ("grant" in outcome) {
      const objection = this.#objection();
      if (!objection) {
        this.#free();
        return hold(outcome.grant);
      }
      return this.#withdraw(objection, patience);
    }
    if ("refused" in outcome) {
      this.#free();
      throw outcome.refused;
    }
    if ("cancel" in outcome) return this.#withdraw(outcome.cancel, patience);
    return this.#withdraw(this.placeLost("the session expired"), patience, true);
  }

  /** Why a grant must not become a lock. @returns {Error | undefined} */
  #objection() {
    const late = this.session.over || this.clock.now() >= this.session.alive;
    if (late) return this.placeLost("the session expired");
    return this.stopReason;
  }

  /** @returns {Promise<Outcome>} */
  async #outcome() {
    const pauses = new Backoff(this.cluster.random);
    for (;;) {
      const { answer, last } = await this.#ask();
      this.session.met(answer?.count);
      if (!answer) return this.#unanswered(last);
      switch (answer.status) {
        case Status.OK: {
          if (!this.#outdated(answer)) return this.#granted(answer);
          await this.clock.sleep(pauses.next(), this.stopping.signal);
          break;
        }
        case Status.OFFERED:
          return this.#takeUp(answer.token, pauses);
        case Status.QUEUED: {
          const woken = await this.#queued();
          if (woken === STOPPED) return { cancel: this.#reason("timeout") };
          if (woken === AGAIN) break;
          if (woken.code === Event.TIMEOUT)
            return { refused: new NotAcquired(this.label, { reason: "timeout" }) };
          if (woken.code === Event.DEADLOCK) return this.#deadlocked(woken.cycle);
          // A short wait ends in a grant, of which the event is a late OK (rule L10).
          if (woken.held && !this.#outdated(woken)) return this.#granted(woken);
          return this.#takeUp(woken.token, pauses);
        }
        default:
          return this.#ended(answer);
      }
    }
  }

  /** @returns {Promise<import("../net/cluster.js").Asked>} */
  async #ask() {
    this.again = false;
    const { claims, owner, ttl, wait, metadata, holding } = this.wish;
    const terms = [owner, ttl, wait, metadata];
    const fields =
      this.op === Op.ACQUIRE ? [this.name, ...terms] : [wireClaims(claims), ...terms, holding];
    const asked = await this.cluster.ask(this.op, [...this.key, ...fields], {
      until: this.limit,
      session: this.session,
      signals: [this.stopping.signal],
      settles: (answer) => answer.status === Status.QUEUED,
    });
    this.attempts += asked.attempts;
    return asked;
  }

  /** @param {import("../errors.js").DeadlockStep[]} cycle @returns {Outcome} */
  #deadlocked(cycle) {
    return { refused: new Deadlock(this.label, cycle) };
  }

  /**
   * No answer ended it. Nothing is left only if nothing was sent, or one attempt that was refused
   * (rule R4).
   *
   * @param {Answer | undefined} last @returns {Outcome}
   */
  #unanswered(last) {
    const refused = last !== undefined && REFUSALS.has(last.status);
    const nothingLeft = this.attempts === 0 || (this.attempts === 1 && refused);
    const why = this.cluster.why(last, last?.why ?? last?.reason ?? last?.problem);
    const error =
      this.stopReason ?? quotaError(last, this.label) ?? new Unavailable(`${this.label}: ${why}`);
    return nothingLeft ? { refused: error } : { cancel: error };
  }

  /**
   * An answer that is neither a grant nor a place in the queue.
   *
   * @param {Answer} answer
   * @returns {Outcome}
   */
  #ended(answer) {
    const { status } = answer;
    if (status === Status.SESSION_EXPIRED) return { expired: true };
    if (status === Status.NOT_HELD)
      return { refused: this.placeLost("the grant had already ended") };
    if (status === Status.ENDING)
      return { cancel: this.#reason("an administrator force-released it") };
    if (status === Status.DEADLOCK) return this.#deadlocked(answer.cycle);
    if (status === Status.HELD) {
      const { owner, holder_token: holderToken, resource = this.name } = answer;
      const reason = owner ? `held by ${owner}` : "it is being handed to a waiter";
      const which = this.wish.claims.length > 1 ? `${resource}: ` : "";
      const about = { reason: which + reason, owner, holderToken, blockedOn: resource };
      return { refused: new NotAcquired(this.label, about) };
    }
    const refused = this.#error(answer);
    return answer.final || this.attempts === 1 ? { refused } : { cancel: refused };
  }

  /** @param {Answer} answer @returns {Error} */
  #error(answer) {
    const { status, field, problem, why } = answer;
    if (status === Status.BAD_REQUEST) return new BadRequest(field, problem);
    if (isForbidden({ status })) return forbidden({ status, why });
    const overQuota = quotaError(answer, this.label);
    if (overQuota) return overQuota;
    return this.#reason(nameOf(Status, status).toLowerCase().replaceAll("_", " "));
  }

  /** How it ends when others had no part in that: it may be asked for anew. @param {string} reason */
  placeLost(reason) {
    return new NotAcquired(this.label, { reason, placeLost: true });
  }

  /** @param {string} reason */
  #reason(reason) {
    return this.stopReason ?? new NotAcquired(this.label, { reason });
  }

  /**
   * Whether news of a grant predates an event of the session that may have ended it (rule L9).
   *
   * @param {Record<string, any>} news an answer or an event
   */
  #outdated({ count }) {
    return this.wish.ttl === 0 && count < this.session.hi;
  }

  /**
   * A lease counts from the FIRST attempt, which alone is certain to precede the grant: the news may
   * have been on its way for any time, and a recorded outcome re-arms nothing.
   *
   * @param {Record<string, any>} news an answer or an event @returns {Promise<Outcome> | Outcome}
   */
  #granted({ token, rev }) {
    const { ttl } = this.wish;
    if (ttl === 0) return this.#inSession(token, rev);
    const deadline = this.first + ttl - margin(ttl);
    if (deadline - this.clock.now() < ttl / 2)
      return this.#takeUp(token, new Backoff(this.cluster.random));
    return { grant: { token, rev, deadline, renewNow: this.attempts > 1 } };
  }

  /** @param {number} token @param {number} rev @returns {Outcome} */
  #inSession(token, rev) {
    return { grant: { token, rev, deadline: Number.POSITIVE_INFINITY } };
  }

  /**
   * Rule L10: take up an offer with a RENEW, and wait for the answer.
   *
   * @param {number} token
   * @param {Backoff} pauses
   * @returns {Promise<Outcome>}
   */
  async #takeUp(token, pauses) {
    const { ttl } = this.wish;
    const how = { until: this.limit, signals: [this.stopping.signal] };
    for (;;) {
      const { answer, sent } = await this.cluster.ask(Op.RENEW, [[[this.name, token]]], how);
      const item = answer?.items?.[0];
      this.session.met(item?.item_count);
      if (item?.status === Status.NOT_HELD)
        return { refused: this.placeLost("the offer expired and went to the next waiter") };
      if (item?.status !== Status.OK)
        return { cancel: this.#reason("the offer could not be confirmed") };
      const deadline = sent + ttl - margin(ttl);
      // An answer that took longer than the lease makes no lock: it would be lost at once.
      if (ttl > 0 && this.clock.now() < deadline)
        return { grant: { token, rev: item.rev, deadline } };
      if (ttl === 0 && item.item_count >= this.session.hi) return this.#inSession(token, item.rev);
      await this.clock.sleep(pauses.next(), this.stopping.signal);
    }
  }

  /**
   * Wait for what ends the wait in the queue.
   *
   * @returns {Promise<typeof AGAIN | typeof STOPPED | import("../wire/frames.js").ServerEvent>}
   */
  async #queued() {
    const left = () => this.limit - this.clock.now();
    while (left() > 0 && !this.stopping.signal.aborted) {
      if (this.offer) return this.offer;
      if (this.again) return AGAIN;
      /** @type {PromiseWithResolvers<void>} */
      const { promise: woken, resolve } = Promise.withResolvers();
      this.wake = resolve;
      await this.clock.within(woken, left(), this.stopping.signal);
    }
    return STOPPED;
  }

  /**
   * Leave nothing behind, then say why.
   *
   * @param {Error} error
   * @param {number} patience
   * @param {boolean} [expired] the session is known to be over
   * @returns {Promise<never>}
   */
  async #withdraw(error, patience, expired = false) {
    const certain = await this.clock.within(this.#undo(expired), patience);
    if (certain) throw error;
    throw new OutcomeUnknown(
      `${this.label}: the outcome of the acquire is unknown; it is being cancelled`,
      { cause: error },
    );
  }

  /**
   * @param {boolean} expired
   * @returns {Promise<boolean>} whether it is certain; false only if the client was closed before
   */
  async #undo(expired) {
    const until = Number.POSITIVE_INFINITY;
    let over = expired || (this.session.over && !this.session.inDoubt);
    if (!over) {
      const { answer } = await this.cluster.ask(Op.CANCEL, this.key, {
        until,
        session: this.session,
      });
      if (!answer?.final) return false;
      if (answer.status === Status.SESSION_EXPIRED) over = true;
      else this.session.met(answer.count);
    }
    if (over) {
      this.session.end("the session expired", false);
      if (!(await this.#releaseWhatItGot())) return false;
    }
    this.#free();
    return true;
  }

  /**
   * Rule R9: it can have no later effect, but it may have had one. A grant under another key is not
   * its own.
   */
  async #releaseWhatItGot() {
    const how = { until: Number.POSITIVE_INFINITY };
    // GET shows only the oldest holder, which is enough if the claim allows no other.
    const exclusive = this.wish.claims.find(isExclusive);
    let cursor = "";
    do {
      const { answer } = await (exclusive
        ? this.cluster.ask(Op.GET, [exclusive.name, false], how)
        : this.cluster.ask(Op.DESCRIBE, [this.name, cursor, Limits.LIST_PAGE_MAX, false], how));
      if (answer?.status !== Status.OK) return false;
      /** @type {Record<string, any>[]} */
      const infos = answer.infos ?? (answer.info ? [answer.info] : []);
      const own = infos.find(
        (info) =>
          [info.session, info.slot, info.n].join() === this.key.join() &&
          info.state !== State.WAITING,
      );
      if (own) {
        const released = await this.cluster.ask(Op.RELEASE, [this.name, own.info_token], how);
        return released.answer !== undefined;
      }
      cursor = answer.cursor ?? "";
    } while (cursor !== "");
    return true;
  }

  #free() {
    if (this.session.acquires.get(this.slot) === this) this.session.acquires.delete(this.slot);
    this.setEnded();
  }
}
