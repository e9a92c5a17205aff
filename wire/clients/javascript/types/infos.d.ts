// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/** What callers are shown of grants, waiters and force-releases. */
export type LockInfo = {
    /**
     * The resource.
     */
    name: string;
    /**
     * `offered`: granted to a waiter that has not confirmed yet. `ending`: force-released, and left to expire.
     */
    state: "held" | "offered" | "ending" | "waiting";
    /**
     * The fencing token, or 0 for a waiter.
     */
    token: number;
    /**
     * The holder's label.
     */
    owner: string;
    /**
     * The ID of the session that acquired it.
     */
    session: number;
    /**
     * The TTL in milliseconds, or 0 if the lock is tied to its session.
     */
    ttl: number;
    /**
     * When it was granted or began to wait, by the leader's wall clock.
     */
    since: Date;
    /**
     * Milliseconds from `since` to the read, by this machine's wall clock. Never negative.
     */
    age: number;
    /**
     * The holder's network address.
     */
    address: string;
    /**
     * What the holder passed to `acquire`.
     */
    metadata: Record<string, string> | null;
    /**
     * The number of waiters.
     */
    waiters: number;
    /**
     * Estimated milliseconds until the lease expires, if known.
     */
    expiresIn: number | null;
    /**
     * The claim's weight. `null` in a list by session, which does not report claims.
     */
    weight: number | null;
    /**
     * The claim's limit: 1 for an exclusive lock, `Infinity` for a shared one. `null` as for `weight`.
     */
    limit: number | null;
};
