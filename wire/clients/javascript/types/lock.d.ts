// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/**
 * A held lock, as returned by `Client.acquire`. `await using` releases it at the end of the block.
 */
export declare class Lock {
    /** The resource that is locked, or the first of several. */
    get name(): string;
    /**
     * Every resource that is locked. They share one token and one lease.
     *
     * @returns {string[]}
     */
    get names(): string[];
    /**
     * The fencing token, which is larger than that of every earlier grant of its name. Send it with
     * each write to the resource that the lock protects.
     */
    get token(): number;
    /**
     * Aborts when the lock is lost or released. Its reason is a LockLost that says why.
     *
     * @returns {AbortSignal}
     */
    get signal(): AbortSignal;
    /**
     * Whether the lock is still held. It reads the clock, so it is correct even if timers are late.
     */
    get held(): boolean;
    /** Whether the lock ended without being released. */
    get lost(): boolean;
    /** Milliseconds until the lock is lost unless it is renewed, or 0 if it is not held. */
    get remaining(): number;
    /**
     * Release the lock. Call this for a lost lock too, once your work has stopped. The request is
     * retried until the cluster responds or the lease expires. Within `minHold`, this handle ends at
     * once, but the name stays taken until the hold is over.
     *
     * @returns {Promise<boolean>} `false` if the lock had already ended, possibly through an earlier attempt of this call.
     * @throws {OutcomeUnknown} No node responded within the client's `timeout`. Retries continue in the background.
     * @throws {BadRequest} A re-entered block is running, which shares this lock with the one around it.
     */
    release(): Promise<boolean>;
    /** Ask the cluster whether this token is still the lock's current grant. */
    check(): Promise<boolean>;
    /** @returns {() => Promise<void>} */
    get [Symbol.asyncDispose](): () => Promise<void>;
}
