// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/** The clock that deadlines are measured on, its timers, and retry delays. */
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
export declare class Clock {
    /** @param {{monotonic?: () => number, uptime?: () => number}} [sources] in milliseconds */
    constructor({ monotonic, uptime }?: {
        monotonic?: () => number;
        uptime?: () => number;
    });
    now(): number;
    /**
     * Call back after `ms` on this clock. Node's timers stop during suspend, so a long delay is split
     * into one-second steps, and the callback is at most that late.
     *
     * @param {number} ms
     * @param {() => void} callback
     * @returns {() => void} Cancels the timer.
     */
    after(ms: number, callback: () => void): () => void;
    /**
     * Wait until `ms` have passed, or until a signal aborts.
     *
     * @param {number} ms @param {AbortSignal[]} signals @returns {Promise<void>}
     */
    sleep(ms: number, ...signals: AbortSignal[]): Promise<void>;
    /**
     * Wait for a promise, for at most `ms` and only until a signal aborts.
     *
     * @template T
     * @param {Promise<T>} promise Must not reject.
     * @param {number} ms May be Infinity.
     * @param {AbortSignal[]} signals
     * @returns {Promise<T | undefined>} `undefined` if the promise did not resolve in time.
     */
    within<T>(promise: Promise<T>, ms: number, ...signals: AbortSignal[]): Promise<T | undefined>;
}
