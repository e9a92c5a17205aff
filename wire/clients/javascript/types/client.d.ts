// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/** The client: its session, its locks, and queries about locks. */
import { Clock } from "./clock.js";
import { Lock } from "./lock.js";
export type ClientOptions = {
    /**
     * The nodes' client addresses, as `host:port`: an array, or one string separated by commas or white space. Default: `RAFTLOCK_ENDPOINTS`, or ports 7401 to 7403 on 127.0.0.1.
     */
    endpoints?: readonly string[] | string | undefined;
    /**
     * The label that others see on this client's locks. Default: `user@host:pid`.
     */
    owner?: string | undefined;
    /**
     * Milliseconds that the session survives without a keep-alive, from 1,000 to 300,000. Default: 10,000.
     */
    sessionTtl?: number | undefined;
    /**
     * Milliseconds for which a request is retried, in addition to an acquire's `wait`. Default: 5,000.
     */
    timeout?: number | undefined;
    /**
     * Refuse to connect to a cluster with any other ID.
     */
    clusterId?: string | undefined;
    /**
     * The API key, if the nodes have an access file.
     */
    accessKey?: string | undefined;
    /**
     * Enables TLS. Pass the PEM contents of `ca`, and of `cert` and `key` for mTLS.
     */
    tls?: import("node:tls").ConnectionOptions | undefined;
    /**
     * Opens a connection, in place of TCP or TLS.
     */
    connect?: ((address: string) => import("node:stream").Duplex) | undefined;
    /**
     * Replaces the clock, for tests.
     */
    clock?: Clock | undefined;
    /**
     * Replaces `Math.random`, for tests.
     */
    random?: (() => number) | undefined;
};
export type AcquireOptions = {
    /**
     * The lease's TTL in milliseconds, from 100 to 86,400,000, or 0 to tie the lock to the session. Default: 10,000.
     */
    ttl?: number | undefined;
    /**
     * Milliseconds to wait in the queue, up to 86,400,000. Default: 0, which does not wait.
     */
    wait?: number | undefined;
    /**
     * Shown by `get` and `list`. At most 1,024 bytes when encoded.
     */
    metadata?: Readonly<Record<string, string>> | undefined;
    /**
     * Cancels the acquire. The call rejects once the cluster has confirmed that, or after the client's `timeout`.
     */
    signal?: AbortSignal | undefined;
};
export type ListOptions = {
    /**
     * Only locks whose names start with this.
     */
    prefix?: string | undefined;
    /**
     * Only locks with this owner.
     */
    owner?: string | undefined;
    /**
     * Only the locks, offers and waiters of this session.
     */
    session?: number | undefined;
    /**
     * Read the connected node's own table, which may be out of date.
     */
    stale?: boolean | undefined;
    /**
     * Locks per request, from 1 to 1,000 (the default).
     */
    pageSize?: number | undefined;
};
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
     * The fencing token.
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
     * When it was granted, by the leader's wall clock.
     */
    since: Date;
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
};
/**
 * A connection to a raftlock cluster. It follows the leader, retries requests and renews its locks.
 * All durations are in milliseconds. An open client keeps the process running, so close it.
 */
export declare class Client {
    #private;
    /** The label that others see on this client's locks. @readonly */
    readonly owner: string;
    /**
     * @param {ClientOptions} [options]
     * @throws {BadRequest} An option is unknown or invalid.
     */
    constructor(options?: ClientOptions);
    /**
     * Acquire a lock. It is renewed automatically until it is released or lost.
     *
     * @param {string} name
     * @param {AcquireOptions} [options]
     * @returns {Promise<Lock>}
     * @throws {NotAcquired} The lock was still held by someone else after `wait`.
     * @throws {Unavailable} No node responded in time. The acquire had no effect.
     * @throws {OutcomeUnknown} It is unknown whether the lock was granted. The client keeps cancelling the acquire in the background.
     * @throws {import("./errors.js").Unauthenticated} The nodes rejected the API key.
     * @throws {ClientClosed} The client was closed before or during the call.
     */
    acquire(name: string, options?: AcquireOptions): Promise<Lock>;
    /**
     * Acquire a lock without waiting. Resolves to `null` if someone else holds it.
     *
     * @param {string} name
     * @param {Omit<AcquireOptions, "wait">} [options]
     * @returns {Promise<Lock | null>}
     */
    tryAcquire(name: string, options?: Omit<AcquireOptions, "wait">): Promise<Lock | null>;
    /**
     * Acquire a lock, call `work`, and release the lock. `work` must stop when `lock.signal` aborts,
     * because someone else may hold the lock from then on. Throws what `acquire` throws, and also:
     *
     * @template T
     * @param {string} name
     * @param {AcquireOptions} options
     * @param {(lock: Lock) => PromiseLike<T> | T} work
     * @returns {Promise<T>} The result of `work`.
     * @throws {import("./errors.js").LockLost} The lock was lost before `work` finished.
     * @throws {OutcomeUnknown} `work` finished, but no node confirmed the release in time.
     */
    withLock<T>(name: string, options: AcquireOptions, work: (lock: Lock) => PromiseLike<T> | T): Promise<T>;
    /**
     * Whether `token` is the lock's current grant. The read is linearizable, but the result can be out
     * of date when it arrives, so it does not replace fencing.
     *
     * @param {string} name
     * @param {number | bigint} token
     * @returns {Promise<boolean>}
     */
    check(name: string, token: number | bigint): Promise<boolean>;
    /**
     * Look up a lock's holder. Resolves to `null` if the lock is free. With `stale`, the connected node
     * responds from its own table, which may be out of date.
     *
     * @param {string} name
     * @param {{stale?: boolean}} [options]
     * @returns {Promise<LockInfo | null>}
     */
    get(name: string, options?: {
        stale?: boolean;
    }): Promise<LockInfo | null>;
    /**
     * Iterate over locks, filtered by at most one of `prefix`, `owner` and `session`. Each page is
     * consistent, but the table may change between pages.
     *
     * @param {ListOptions} [options]
     * @returns {AsyncGenerator<LockInfo, void, void>}
     */
    list(options?: ListOptions): AsyncGenerator<LockInfo, void, void>;
    /**
     * Take a lock away from its holder. By default renewals are refused and the lease expires. With
     * `now`, the lock is released at once, while its holder may still be working. `reason` is recorded
     * in the audit log.
     *
     * @param {string} name
     * @param {number | bigint} token
     * @param {{reason: string, now?: boolean}} options
     * @returns {Promise<boolean>} `false` if the token did not hold the lock.
     */
    forceRelease(name: string, token: number | bigint, options: {
        reason: string;
        now?: boolean;
    }): Promise<boolean>;
    /**
     * The status of the connected node. wire/PROTOCOL.md lists the fields, under NODE_STATUS.
     *
     * @returns {Promise<Record<string, string | number | boolean>>}
     */
    nodeStatus(): Promise<Record<string, string | number | boolean>>;
    /**
     * Cancel pending acquires, release all locks and close the session, waiting at most `timeout`
     * milliseconds (default: 2,000). A lock that is still in use is lost: its signal aborts, and
     * `withLock` rejects with LockLost. It is safe to call this more than once.
     *
     * @param {{timeout?: number}} [options]
     */
    close(options?: {
        timeout?: number;
    }): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
