/** The clock that deadlines are measured on, its timers, and retry delays. */

import os from "node:os";

const TIMER_STEP_MS = 1_000;
const SLEEP_MS_MIN = 80;
const UPTIME_STEP_MS = 20;

/**
 * The part of a TTL that the client gives up to allow for clock drift.
 *
 * @internal
 * @param {number} ttl
 */
export const margin = (ttl) => ttl / 100 + 5;

/**
 * When to renew a lease: a third of its TTL after the request from which its deadline counts, even
 * if the response came late.
 *
 * @internal
 * @param {number} deadline
 * @param {number} ttl
 */
export const renewalAt = (deadline, ttl) => deadline + margin(ttl) - ttl + ttl / 3;

let lastUptime = { wall: Number.NaN, ms: Number.NaN };

/**
 * On Linux each reading opens a file in /proc, so one serves until the wall clock changes: for a
 * millisecond at most, and never across a suspend, which moves the wall clock too.
 *
 * @returns {number} milliseconds since the machine started, asleep or not; NaN where nobody says so
 */
function uptimeMs() {
  const wall = Date.now();
  if (wall === lastUptime.wall) return lastUptime.ms;
  try {
    lastUptime = { wall, ms: os.uptime() * 1_000 };
  } catch {
    lastUptime = { wall, ms: Number.NaN };
  }
  return lastUptime.ms;
}

/**
 * A monotonic clock, in milliseconds, that keeps counting while the machine is suspended.
 *
 * On Linux, Node's monotonic clock stops during suspend. The uptime does not, but it is coarse. So
 * this reads the former and adds whatever the latter shows to be missing. A suspend shorter than
 * 100 ms goes unnoticed.
 *
 * On macOS the uptime has a resolution of one second, and its steps must not be mistaken for a
 * suspend. Nothing is lost there, because the monotonic clock includes suspend.
 */
export class Clock {
  /** @internal */
  monotonic;
  /** @internal */
  uptime;
  /** @internal */
  behind;
  /** @internal */
  slept = 0;
  /** The uptime's resolution: whole seconds, until it shows a fraction of one. @internal */
  step = 1_000;

  /** @param {{monotonic?: () => number, uptime?: () => number}} [sources] in milliseconds */
  constructor({ monotonic = () => performance.now(), uptime = uptimeMs } = {}) {
    this.monotonic = monotonic;
    this.uptime = uptime;
    this.behind = uptime() - monotonic();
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
   * Call back after `ms` on this clock. Node's timers stop during suspend, so a long delay is split
   * into one-second steps, and the callback is at most that late.
   *
   * @param {number} ms
   * @param {() => void} callback
   * @returns {() => void} Cancels the timer.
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
   * Wait for a promise, for at most `ms` and only until a signal aborts.
   *
   * @template T
   * @param {Promise<T>} promise Must not reject.
   * @param {number} ms May be Infinity.
   * @param {AbortSignal[]} signals
   * @returns {Promise<T | undefined>} `undefined` if the promise did not resolve in time.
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

/**
 * Like `clock.after`, but the sockets are read first. After a blocked event loop, Node runs the
 * timers before it reads what arrived in time.
 *
 * @internal
 * @param {Clock} clock @param {number} ms @param {() => void} callback @returns {() => void} cancels
 */
export function afterReading(clock, ms, callback) {
  let cancel = clock.after(ms, () => {
    const immediate = setImmediate(callback);
    cancel = () => clearImmediate(immediate);
  });
  return () => cancel();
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

/** Retry delays: from 10 ms, doubling to 500 ms, with a jitter of 0.5 to 1.5. @internal */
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
