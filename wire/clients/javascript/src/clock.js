/**
 * Time: a clock that does not jump and goes on while the machine sleeps, timers that obey it, and
 * pauses.
 */

import os from "node:os";

const TIMER_STEP_MS = 1_000;
const SLEEP_MS_MIN = 80;
const UPTIME_STEP_MS = 20;

/**
 * What the client counts on losing to clocks that differ in rate ("The client": margin).
 *
 * @param {number} ttl
 */
export const margin = (ttl) => ttl / 100 + 5;

/**
 * When to renew what is believed in until a deadline: a third of its ttl after the request that the
 * deadline counts from. Its answer may have come late.
 *
 * @param {number} deadline
 * @param {number} ttl
 */
export const renewalAt = (deadline, ttl) => deadline + margin(ttl) - ttl + ttl / 3;

/**
 * @returns {number} milliseconds since the machine started, asleep or not; NaN where nobody says so
 */
function uptimeMs() {
  try {
    return os.uptime() * 1_000;
  } catch {
    return Number.NaN;
  }
}

/**
 * Milliseconds from an arbitrary start.
 *
 * On Linux the monotonic clock of Node stands still while the machine sleeps. The uptime does not,
 * but is coarse. So the first is read, and set forward by what the second shows to be missing. A
 * sleep shorter than 100 ms is not seen.
 *
 * On macOS the uptime has whole seconds, and its steps must not pass for sleep. Nothing is missed
 * there: the monotonic clock counts sleep itself.
 */
export class Clock {
  /** @param {{monotonic?: () => number, uptime?: () => number}} [sources] in milliseconds */
  constructor({ monotonic = () => performance.now(), uptime = uptimeMs } = {}) {
    this.monotonic = monotonic;
    this.uptime = uptime;
    this.behind = uptime() - monotonic();
    this.slept = 0;
    /** The uptime's resolution: whole seconds, until it shows a fraction of one. */
    this.step = 1_000;
  }

  now() {
    // In this order a stall between the two readings does not pass for sleep.
    const uptime = this.uptime();
    const monotonic = this.monotonic();
    if (uptime % 1_000 > 0) this.step = UPTIME_STEP_MS;
    const missing = uptime - monotonic - this.behind;
    if (missing > SLEEP_MS_MIN + this.step) {
      // Rounded up: after a sleep a lease is rather believed to be older.
      this.slept += missing + this.step;
      this.behind += missing;
    }
    return monotonic + this.slept;
  }

  /**
   * Call back when `ms` have passed by this clock. The timers of Node stand still with
   * CLOCK_MONOTONIC, so a long one is
   * cut into steps of a second: after a sleep it comes at most so late.
   *
   * @param {number} ms @param {() => void} callback @returns {() => void} cancels it
   */
  after(ms, callback) {
    const due = this.now() + ms;
    /** @type {NodeJS.Timeout} */
    let timer;
    const step = () => {
      const left = due - this.now();
      if (left <= 0) callback();
      else timer = setTimeout(step, Math.min(Math.ceil(left), TIMER_STEP_MS));
    };
    timer = setTimeout(step, Math.min(Math.max(Math.ceil(ms), 0), TIMER_STEP_MS));
    return () => clearTimeout(timer);
  }

  /**
   * Wait until `ms` have passed, or until a signal aborts.
   *
   * @param {number} ms @param {AbortSignal[]} signals @returns {Promise<void>}
   */
  sleep(ms, ...signals) {
    return this.within(new Promise(() => {}), ms, ...signals);
  }

  /**
   * Wait for a promise, but no longer than `ms`, and not once a signal aborted.
   *
   * @template T
   * @param {Promise<T>} promise that does not reject
   * @param {number} ms may be Infinity
   * @param {AbortSignal[]} signals
   * @returns {Promise<T | undefined>} undefined if it did not come
   */
  within(promise, ms, ...signals) {
    return new Promise((resolve) => {
      const done = (/** @type {T | undefined} */ value) => {
        cancel();
        leave();
        for (const signal of signals) signal.removeEventListener("abort", stop);
        resolve(value);
      };
      const stop = () => done(undefined);
      const cancel = ms === Number.POSITIVE_INFINITY ? () => {} : this.after(ms, stop);
      const leave = onSettled(promise, done);
      for (const signal of signals) {
        if (signal.aborted) return stop();
        signal.addEventListener("abort", stop);
      }
    });
  }
}

/** Who waits for a promise now. @type {WeakMap<Promise<any>, Set<(value: any) => void>>} */
const waiting = new WeakMap();

/**
 * Call back with a promise's value. Unlike `then` it lets go of who left before: a promise may be
 * pending for as long as no node can be reached, and many wait for it in turn.
 *
 * @param {Promise<any>} promise @param {(value: any) => void} callback @returns {() => void} leaves
 */
function onSettled(promise, callback) {
  const callbacks = waiting.getOrInsertComputed(promise, () => {
    promise.then((value) => {
      waiting.delete(promise);
      for (const each of callbacks) each(value);
    });
    return new Set();
  });
  callbacks.add(callback);
  return () => callbacks.delete(callback);
}

/** The pauses of a retry: from 10 ms doubling to 500 ms, times 0.5 to 1.5 at random. */
export class Backoff {
  /** @param {() => number} random from 0 to 1 */
  constructor(random = Math.random) {
    this.random = random;
    this.ms = 10;
  }

  next() {
    const pause = this.ms * (0.5 + this.random());
    this.ms = Math.min(this.ms * 2, 500);
    return pause;
  }
}
