/** The errors that the client throws. */

/** The base class of all errors of this client. */
export class RaftlockError extends Error {
  /** @param {string} message @param {ErrorOptions} [options] */
  constructor(message, options) {
    super(message, options);
    this.name = new.target.name;
  }
}

/** An argument or option is invalid. The request had no effect. */
export class BadRequest extends RaftlockError {
  /** @param {string} field @param {string} problem */
  constructor(field, problem) {
    super(`${field}: ${problem}`);
    /** The name of the argument or option. */
    this.field = field;
  }
}

/** The client was closed before or during the call. */
export class ClientClosed extends RaftlockError {}

/** A node sent something that the protocol does not allow. */
export class ProtocolError extends RaftlockError {}

/** The lock was not acquired, and the acquire can have no later effect. */
export class NotAcquired extends RaftlockError {
  /**
   * @param {string} resource
   * @param {{reason: string, owner?: string, holderToken?: number, placeLost?: boolean}} about
   */
  constructor(resource, { reason, owner, holderToken, placeLost = false }) {
    super(`${resource} was not acquired: ${reason}`);
    this.resource = resource;
    this.reason = reason;
    /** The current holder's label, if the cluster reported it. */
    this.owner = owner;
    /** The current holder's token, if the cluster reported it. */
    this.holderToken = holderToken;
    /** The acquire lost its place because its session or offer expired. The lock may be free. */
    this.placeLost = placeLost;
  }
}

/** The lock is no longer held. This is also the reason of an aborted `lock.signal`. */
export class LockLost extends RaftlockError {
  /** @param {string} resource @param {number} token @param {string} reason */
  constructor(resource, token, reason) {
    super(`${resource} (token ${token}) is no longer held: ${reason}`);
    this.resource = resource;
    this.token = token;
    this.reason = reason;
  }
}

/** No node gave a definite response in time. The request had no effect, or is safe to retry. */
export class Unavailable extends RaftlockError {}

/**
 * The request may or may not have taken effect. In the background, the client keeps cancelling an
 * acquire or retrying a release.
 */
export class OutcomeUnknown extends RaftlockError {}

/** A limit of the cluster or of the client has been reached. */
export class QuotaExceeded extends RaftlockError {}

/** The caller is not allowed to make this request. */
export class Forbidden extends RaftlockError {}

/** The nodes rejected the API key, or the request needs one and none was given. */
export class Unauthenticated extends Forbidden {}
