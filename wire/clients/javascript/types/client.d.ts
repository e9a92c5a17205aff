// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/** The client's public methods. Each checks its arguments and hands the work on. */
import { Clock } from "./clock.js";
import { Election } from "./election.js";
import { Lock } from "./lock.js";
export type ClientOptions = {
    /**
     * The nodes' client addresses, as `host:port`: an array, or one string separated by commas or white space. One address of any shard is enough for a set. Default: `RAFTLOCK_ENDPOINTS`, or ports 7401 to 7403 on 127.0.0.1.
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
     * Refuse to connect to a cluster with any other ID. For a set, it is the ID of an endpoint's shard.
     */
    clusterId?: string | undefined;
    /**
     * The API key or JWT, if the nodes have an access file, or a function that returns one. The function is called again before a JWT expires.
     */
    accessKey?: string | (() => string | Promise<string>) | undefined;
    /**
     * A file that holds the API key or JWT, in place of `accessKey`. It is read again before a JWT expires.
     */
    accessKeyFile?: string | URL | undefined;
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
export type Claim = {
    name: string;
    /**
     * Share the name with other shared holders.
     */
    shared?: boolean | undefined;
    /**
     * Make it a semaphore: the most that all holders may weigh together, from 1 to 1,000,000,000.
     */
    limit?: number | undefined;
    /**
     * How much of `limit` this claim takes. Default: 1.
     */
    weight?: number | undefined;
};
export type Names = string | Claim | readonly (string | Claim)[];
export type AcquireOptions = {
    /**
     * As in a `Claim`, for each plain name.
     */
    shared?: boolean | undefined;
    /**
     * As in a `Claim`, for each plain name.
     */
    limit?: number | undefined;
    /**
     * As in a `Claim`, for each plain name.
     */
    weight?: number | undefined;
    /**
     * Milliseconds after the grant for which the name stays taken, even if the lock is released or this process dies. Up to 86,400,000.
     */
    minHold?: number | undefined;
    /**
     * The lease's TTL in milliseconds, from 100 to 86,400,000, or 0 to tie the lock to the session. Default: 10,000.
     */
    ttl?: number | undefined;
    /**
     * Milliseconds to wait in the queue, up to 86,400,000, or `Infinity`. Default: 0, which does not wait.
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
export type ReentryOptions = {
    /**
     * If an enclosing block already holds these claims, use its grant, with its TTL and metadata.
     */
    reentrant?: boolean | undefined;
};
export type BlockOptions = AcquireOptions & ReentryOptions;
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
     * With `owner`: list that owner's waiters in place of its locks.
     */
    waiting?: boolean | undefined;
    /**
     * Only the locks, offers and waiters of this session. On a set of shards, it needs `shard(n)`.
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
export type GetOptions = {
    /**
     * Read the connected node's own table, which may be out of date.
     */
    stale?: boolean | undefined;
    /**
     * The most holders and waiters to read, together, or `Infinity`. Default: 1,000.
     */
    maxEntries?: number | undefined;
};
export type Description = {
    /**
     * The resource.
     */
    name: string;
    /**
     * Oldest first.
     */
    holders: import("./infos.js").LockInfo[];
    /**
     * The waiters, in the order in which they will be served.
     */
    queue: import("./infos.js").LockInfo[];
    /**
     * Whether `holders` and `queue` have everyone. See `maxEntries`.
     */
    complete: boolean;
    /**
     * The number of holders.
     */
    holderCount: number;
    /**
     * The number of waiters.
     */
    waiters: number;
    /**
     * The sum of the holders' weights.
     */
    totalWeight: number;
    /**
     * The smallest limit that a holder has stated, or `Infinity`.
     */
    smallestLimit: number;
    /**
     * Up to 8 recent force-releases of this name, latest first.
     */
    forcings: import("./errors.js").Forcing[];
};
export type WatchOptions = {
    /**
     * Watch all names that start with this, in place of one name.
     */
    prefix?: string | undefined;
    /**
     * The `cursor` of a change: begin after it, and not with the holders.
     */
    cursor?: string | null | undefined;
    /**
     * Ends the watch, which then throws the signal's reason.
     */
    signal?: AbortSignal | undefined;
};
export type Shards = {
    /**
     * Empty if the cluster is unsharded, or its set has not formed.
     */
    setId: string;
    /**
     * The number of the shard that the client reached first.
     */
    connected: number;
    /**
     * By number. The other shards' IDs are empty until the set has formed.
     */
    shards: {
        number: number;
        clusterId: string;
        addresses: string[];
    }[];
};
/**
 * A connection to a raftlock cluster or set of shards. It routes each call, follows the leader,
 * retries requests and renews its locks. All durations are in milliseconds.
 * An open client keeps the process running, so close it.
 */
export declare class Client {
    /** The label that others see on this client's locks. @readonly */
    readonly owner: string;
    /**
     * @param {ClientOptions} [options]
     * @throws {BadRequest} An option is unknown or invalid.
     */
    constructor(options?: ClientOptions);
    /**
     * A client configured as the command line is, by RAFTLOCK_ENDPOINTS, RAFTLOCK_TIMEOUT,
     * RAFTLOCK_TLS_CA, RAFTLOCK_TLS_CERT, RAFTLOCK_TLS_KEY, and RAFTLOCK_ACCESS_KEY_FILE or
     * RAFTLOCK_ACCESS_KEY.
     *
     * @param {ClientOptions} [options] These win over the environment.
     * @returns {Client}
     * @throws {BadRequest} A variable or an option is invalid, or a file cannot be read.
     */
    static fromEnv(options?: ClientOptions): Client;
    /**
     * Acquire a lock. It is renewed automatically until it is released or lost.
     *
     * @param {Names} names
     * @param {AcquireOptions} [options]
     * @returns {Promise<Lock>}
     * @throws {NotAcquired} The lock was still held by someone else after `wait`.
     * @throws {import("./errors.js").Deadlock} The wait could never end, because of the locks of enclosing `withLock` blocks.
     * @throws {Unavailable} No node responded in time. The acquire had no effect.
     * @throws {OutcomeUnknown} It is unknown whether the lock was granted. The client keeps cancelling the acquire in the background.
     * @throws {import("./errors.js").Unauthenticated} The nodes rejected the API key or JWT.
     * @throws {ClientClosed} The client was closed before or during the call.
     */
    acquire(names: Names, options?: AcquireOptions): Promise<Lock>;
    /**
     * Acquire a lock without waiting. Resolves to `null` if someone else holds it.
     *
     * @param {Names} names
     * @param {Omit<AcquireOptions, "wait">} [options]
     * @returns {Promise<Lock | null>}
     */
    tryAcquire(names: Names, options?: Omit<AcquireOptions, "wait">): Promise<Lock | null>;
    /**
     * Acquire a lock, call `work`, and release the lock. `work` must stop when `lock.signal` aborts,
     * because someone else may hold the lock from then on. The acquires that `work` awaits take
     * part in deadlock detection, and can be `reentrant`. Throws what `acquire` throws, and also:
     *
     * @template T
     * @param {Names} names
     * @param {BlockOptions} options
     * @param {(lock: Lock) => PromiseLike<T> | T} work
     * @returns {Promise<T>} The result of `work`.
     * @throws {import("./errors.js").LockLost} The lock was lost before `work` finished.
     * @throws {OutcomeUnknown} `work` finished, but no node confirmed the release in time.
     */
    withLock<T>(names: Names, options: BlockOptions, work: (lock: Lock) => PromiseLike<T> | T): Promise<T>;
    /**
     * Call `work` under a lock, unless it has succeeded in this period on any host. It fails by
     * throwing, and then another attempt may run. Throws what `withLock` throws.
     *
     * @param {string} name
     * @param {number} period Milliseconds, from a second to four weeks.
     * @param {Pick<AcquireOptions, "ttl" | "wait" | "metadata" | "signal">} options `wait` defaults to one period, at most a day.
     * @param {(lock: Lock) => unknown} work
     * @returns {Promise<boolean>} Whether `work` was called.
     */
    oncePer(name: string, period: number, options: Pick<AcquireOptions, "ttl" | "wait" | "metadata" | "signal">, work: (lock: Lock) => unknown): Promise<boolean>;
    /**
     * Wrap a function so that each call runs in `withLock`. The function gets the lock, then the
     * call's arguments, and the call's `this`.
     *
     *     const ship = client.locked((id) => `order:${id}`, { wait: 5_000 }, (lock, id) => send(id, lock.token));
     *     await ship(7);
     *
     * @template {unknown[]} Args
     * @template T
     * @template [This=unknown]
     * @param {Names | ((...args: Args) => Names)} names The names, or a function from a call's arguments to them.
     * @param {BlockOptions} options
     * @param {(this: This, lock: Lock, ...args: Args) => PromiseLike<T> | T} work
     * @returns {(this: This, ...args: Args) => Promise<T>}
     * @throws {BadRequest} An argument is invalid. It is thrown here, not at the first call.
     */
    locked<Args extends unknown[], T, This = unknown>(names: Names | ((...args: Args) => Names), options: BlockOptions, work: (this: This, lock: Lock, ...args: Args) => PromiseLike<T> | T): (this: This, ...args: Args) => Promise<T>;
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
     * Look up a lock: its oldest holder, together with all that `describe` reports. Resolves to `null`
     * if nobody holds it.
     *
     * @param {string} name
     * @param {GetOptions} [options]
     * @returns {Promise<(import("./infos.js").LockInfo & Description) | null>}
     */
    get(name: string, options?: GetOptions): Promise<(import("./infos.js").LockInfo & Description) | null>;
    /**
     * A name's holders, queue and recent force-releases, even if nobody holds it. Up to 1,000 entries
     * are one consistent page; the table may change between pages.
     *
     * @param {string} name
     * @param {GetOptions} [options]
     * @returns {Promise<Description>}
     */
    describe(name: string, options?: GetOptions): Promise<Description>;
    /**
     * Iterate over every holder of every name, filtered by at most one of `prefix`, `owner` and
     * `session`. Each page is consistent, but the table may change between pages. It covers all
     * shards, and throws if one that it needs is unavailable.
     *
     * @param {ListOptions} [options]
     * @returns {AsyncGenerator<import("./infos.js").LockInfo, void, void>}
     */
    list(options?: ListOptions): AsyncGenerator<import("./infos.js").LockInfo, void, void>;
    /**
     * Iterate over the holders of a name or a prefix, and then over every change, in order and once.
     * The watch opens when the iteration starts. From then on it resumes on another node whenever its
     * node fails, until the loop is left or the client is closed. It shows the past, so it proves no
     * ownership. On a set, changes are in order for each name, but not across shards.
     *
     *     for await (const change of client.watch({ prefix: "jobs/" })) console.log(change);
     *
     * @param {string | WatchOptions} target A name, or options with a `prefix`.
     * @param {Omit<WatchOptions, "prefix">} [options]
     * @returns {AsyncGenerator<import("./changes.js").Change, void, void>}
     * @throws {import("./errors.js").Unavailable} No node accepted the watch within the client's `timeout`.
     */
    watch(target: string | WatchOptions, options?: Omit<WatchOptions, "prefix">): AsyncGenerator<import("./changes.js").Change, void, void>;
    /**
     * The election with this name. It needs no set-up, and this call sends nothing.
     *
     * @param {string} name
     * @returns {Election}
     */
    election(name: string): Election;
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
     * The status of the connected node, on the shard that was reached first unless the client is
     * confined to one. wire/PROTOCOL.md lists the fields, under NODE_STATUS.
     *
     * @returns {Promise<Record<string, string | number | boolean>>}
     */
    nodeStatus(): Promise<Record<string, string | number | boolean>>;
    /**
     * The set of shards, as the client knows it. It connects first, if it never has.
     *
     * @returns {Promise<Shards>}
     * @throws {import("./errors.js").Unavailable} No node responded in time.
     */
    shards(): Promise<Shards>;
    /**
     * The same client, confined to one shard: `list`, `watch` and `nodeStatus` cover only that shard,
     * and a name of another is a BadRequest. They share connections and locks, so closing either
     * closes both.
     *
     * @param {number} number
     * @returns {Client}
     */
    shard(number: number): Client;
    /**
     * End all watches, cancel pending acquires, release all locks and close the session, waiting at
     * most `timeout` milliseconds (default: 2,000). A lock that is still in use is lost: its signal
     * aborts, and `withLock` rejects with LockLost. If its block has not ended in time, or within its
     * `minHold`, a lock is left to expire. It is safe to call this more than once.
     *
     * @param {{timeout?: number}} [options]
     */
    close(options?: {
        timeout?: number;
    }): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
