// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/** What a watch shows its caller: changes and cursors. */
export type GrantChange = {
    /**
     * `holder`: it held the name at the time of a `reset`.
     */
    kind: "holder" | "granted" | "offered" | "taken_up" | "metadata" | "ending" | "ended";
    /**
     * The resource.
     */
    name: string;
    /**
     * The fencing token.
     */
    token: number;
    /**
     * The holder's label.
     */
    owner: string;
    /**
     * Why it ended, for `ended`.
     */
    cause: "released" | "expired" | "session_ended" | "cancelled" | "forced" | null;
    metadata: Record<string, string> | null;
    /**
     * The claim's weight.
     */
    weight: number;
    /**
     * The claim's limit: 1 for an exclusive lock, `Infinity` for a shared one.
     */
    limit: number;
    state: import("./infos.js").LockInfo["state"];
    /**
     * The grant is an offer that has not been taken up.
     */
    offer: boolean;
    /**
     * When it was granted, by the leader's wall clock.
     */
    since: Date;
    /**
     * Resumes a watch after this change. `null` for a `holder`.
     */
    cursor: string | null;
};
export type Reset = {
    kind: "reset";
    /**
     * Unless it is `start`, changes were missed.
     */
    cause: "start" | "too_old" | "unknown" | "slow" | "snapshot";
    cursor: null;
};
export type Synced = {
    kind: "synced";
    /**
     * Resumes a watch from here.
     */
    cursor: string;
};
export type Change = GrantChange | Reset | Synced;
