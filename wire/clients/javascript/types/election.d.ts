// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/** Elections: an exclusive lock whose metadata has the leader's value, and a watch on it. */
import { Lock } from "./lock.js";
export type Leader = {
    /**
     * What it campaigned with or last proclaimed. Empty if it took the name as a plain lock.
     */
    value: string;
    /**
     * Its label.
     */
    owner: string;
    /**
     * The fencing token of its term.
     */
    token: number;
};
export type CampaignOptions = {
    /**
     * As for `acquire`. A leader that dies is replaced after this long.
     */
    ttl?: number | undefined;
    /**
     * Milliseconds to wait to be elected. Default: `Infinity`.
     */
    wait?: number | undefined;
    /**
     * Published beside the value, whose key is `value`.
     */
    metadata?: Readonly<Record<string, string>> | undefined;
    /**
     * Withdraws from the election, until the call has resolved.
     */
    signal?: AbortSignal | undefined;
};
/** The leadership of an election, which is a lock. Release it to resign. */
export declare class Term extends Lock {
    #private;
    /**
     * Publish a new value without giving up the leadership. Of concurrent calls, the last one made wins.
     *
     * @param {string} value
     * @returns {Promise<void>}
     * @throws {import("./errors.js").LockLost} The term is over, or is being ended by an administrator.
     * @throws {OutcomeUnknown} No node responded in time, and the value may have been published.
     */
    proclaim(value: string): Promise<void>;
}
/** An election, as returned by `Client.election`. Candidates are elected in the order in which they came. */
export declare class Election {
    /** The name of its lock. @readonly */
    readonly name: string;
    /**
     * Wait until elected. Stop acting as the leader when `term.signal` aborts. Throws what `acquire` throws.
     *
     *     await using term = await election.campaign("http://10.0.0.5:8080");
     *
     * @param {string} value What others see, such as this process's address.
     * @param {CampaignOptions} [options]
     * @returns {Promise<Term>}
     */
    campaign(value: string, options?: CampaignOptions): Promise<Term>;
    /**
     * The current leader, or `null`. The read is linearizable.
     *
     * @returns {Promise<Leader | null>}
     */
    leader(): Promise<Leader | null>;
    /**
     * Yield the current leader or `null`, and then each change of the leader or its value. Like a
     * watch, it shows the past, and ends when the client is closed.
     *
     * @param {{signal?: AbortSignal | undefined}} [options]
     * @returns {AsyncGenerator<Leader | null, void, void>}
     */
    observe(options?: {
        signal?: AbortSignal | undefined;
    }): AsyncGenerator<Leader | null, void, void>;
}
