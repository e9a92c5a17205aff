// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/** The errors that the client throws. */
/** The base class of all errors of this client. */
export declare class RaftlockError extends Error {
    /** @param {string} message @param {ErrorOptions} [options] */
    constructor(message: string, options?: ErrorOptions);
}
/** An argument or option is invalid. The request had no effect. */
export declare class BadRequest extends RaftlockError {
    /** The name of the argument or option. */
    field: string;
    /** @param {string} field @param {string} problem */
    constructor(field: string, problem: string);
}
/** The client was closed before or during the call. */
export declare class ClientClosed extends RaftlockError {
}
/** A node sent something that the protocol does not allow. */
export declare class ProtocolError extends RaftlockError {
}
/** The lock was not acquired, and the acquire can have no later effect. */
export declare class NotAcquired extends RaftlockError {
    resource: string;
    reason: string;
    /** The current holder's label, if the cluster reported it. */
    owner: string | undefined;
    /** The current holder's token, if the cluster reported it. */
    holderToken: number | undefined;
    /** Which of the names was in the way, if the cluster reported it. */
    blockedOn: string | undefined;
    /** The acquire lost its place because its session or offer expired. The lock may be free. */
    placeLost: boolean;
    /**
     * @param {string} resource
     * @param {{reason: string, owner?: string, holderToken?: number, blockedOn?: string, placeLost?: boolean}} about
     */
    constructor(resource: string, { reason, owner, holderToken, blockedOn, placeLost }: {
        reason: string;
        owner?: string;
        holderToken?: number;
        blockedOn?: string;
        placeLost?: boolean;
    });
}
export type DeadlockStep = {
    /**
     * The name that is waited for.
     */
    resource: string;
    /**
     * Who waits.
     */
    owner: string;
    /**
     * Whom it waits for, which is the owner of the next step.
     */
    other: string;
    /**
     * The other's grant, or 0 if the other is ahead in the queue.
     */
    token: number;
};
/** The acquire waited for itself, directly or through other clients. The enclosing locks are still held. */
export declare class Deadlock extends NotAcquired {
    /** The waits that form the cycle, beginning with this acquire's. */
    cycle: DeadlockStep[];
    /** @param {string} resource @param {DeadlockStep[]} cycle */
    constructor(resource: string, cycle: DeadlockStep[]);
}
export type Forcing = {
    /**
     * The grant that was ended.
     */
    token: number;
    /**
     * The label of the holder that was forced out.
     */
    owner: string;
    /**
     * Who forced it out. Empty without authentication.
     */
    principal: string;
    /**
     * The network address that the request came from.
     */
    address: string;
    /**
     * The reason that was given.
     */
    reason: string;
    /**
     * When, by the leader's wall clock.
     */
    at: Date;
};
/** The lock is no longer held. This is also the reason of an aborted `lock.signal`. */
export declare class LockLost extends RaftlockError {
    resource: string;
    token: number;
    reason: string;
    /** Who forced the holder out and why, if that happened and the client was told. */
    forcing: Forcing | undefined;
    /** @param {string} resource @param {number} token @param {string} reason @param {Forcing} [forcing] */
    constructor(resource: string, token: number, reason: string, forcing?: Forcing);
}
/** No node gave a definite response in time. The request had no effect, or is safe to retry. */
export declare class Unavailable extends RaftlockError {
}
/**
 * The request may or may not have taken effect. In the background, the client keeps cancelling an
 * acquire or retrying a release.
 */
export declare class OutcomeUnknown extends RaftlockError {
}
/** A limit of the cluster, of this principal or of the client has been reached. */
export declare class QuotaExceeded extends RaftlockError {
    /** The limit's name, such as `principal_locks`, unless it is the client's own. */
    quota: string | undefined;
    /** Its value. */
    limit: number | undefined;
    /** @param {string} message @param {{quota?: string, limit?: number}} [about] */
    constructor(message: string, { quota, limit }?: {
        quota?: string;
        limit?: number;
    });
}
/** The caller is not allowed to make this request. */
export declare class Forbidden extends RaftlockError {
}
/** The nodes rejected the API key or JWT, or the request needs one and none was given. */
export declare class Unauthenticated extends Forbidden {
}
