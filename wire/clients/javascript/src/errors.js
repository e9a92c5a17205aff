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
   * @param {{reason: string, owner?: string, holderToken?: number, blockedOn?: string, placeLost?: boolean}} about
   */
  constructor(resource, { reason, owner, holderToken, blockedOn, placeLost = false }) {
    super(`${resource} was not acquired: ${reason}`);
    this.resource = resource;
    this.reason = reason;
    /** The current holder's label, if the cluster reported it. */
    this.owner = owner;
    /** The current holder's token, if the cluster reported it. */
    this.holderToken = holderToken;
    /** Which of the names was in the way, if the cluster reported it. */
    this.blockedOn = blockedOn;
    /** The acquire lost its place because its session or offer expired. The lock may be free. */
    this.placeLost = placeLost;
  }
}

/**
 * @typedef {object} DeadlockStep One wait of a cycle. Its fields are empty if the client may not read the lock.
 * @property {string} resource The name that is waited for.
 * @property {string} owner Who waits.
 * @property {string} other Whom it waits for, which is the owner of the next step.
 * @property {number} token The other's grant, or 0 if the other is ahead in the queue.
 */

/** @param {DeadlockStep} step */
function inWords({ resource, owner, other, token }) {
  if (!resource) return "someone waits for a lock that this client may not read";
  const waits = `${owner} waits for ${JSON.stringify(resource)}`;
  return token ? `${waits}, which ${other} holds` : `${waits} behind ${other}`;
}

/** The acquire waited for itself, directly or through other clients. The enclosing locks are still held. */
export class Deadlock extends NotAcquired {
  /** @param {string} resource @param {DeadlockStep[]} cycle */
  constructor(resource, cycle) {
    const [first] = cycle;
    super(resource, {
      reason: `deadlock: ${cycle.map(inWords).join("; ")}`,
      blockedOn: first?.resource,
      ...(first?.token ? { owner: first.other, holderToken: first.token } : {}),
    });
    /** The waits that form the cycle, beginning with this acquire's. */
    this.cycle = cycle;
  }
}

/**
 * @typedef {object} Forcing A force-release: who took a lock away, and why.
 * @property {number} token The grant that was ended.
 * @property {string} owner The label of the holder that was forced out.
 * @property {string} principal Who forced it out. Empty without authentication.
 * @property {string} address The network address that the request came from.
 * @property {string} reason The reason that was given.
 * @property {Date} at When, by the leader's wall clock.
 */

/** @param {Forcing} forcing */
function forcedOut({ principal, address, reason }) {
  const who = principal ? `${principal} at ${address}` : address;
  return `force-released by ${who}: ${JSON.stringify(reason)}`;
}

/** The lock is no longer held. This is also the reason of an aborted `lock.signal`. */
export class LockLost extends RaftlockError {
  /** @param {string} resource @param {number} token @param {string} reason @param {Forcing} [forcing] */
  constructor(resource, token, reason, forcing) {
    const why = forcing ? `${reason} (${forcedOut(forcing)})` : reason;
    super(`${resource} (token ${token}) is no longer held: ${why}`);
    this.resource = resource;
    this.token = token;
    this.reason = reason;
    /** Who forced the holder out and why, if that happened and the client was told. */
    this.forcing = forcing;
  }
}

/** No node gave a definite response in time. The request had no effect, or is safe to retry. */
export class Unavailable extends RaftlockError {}

/**
 * The request may or may not have taken effect. In the background, the client keeps cancelling an
 * acquire or retrying a release.
 */
export class OutcomeUnknown extends RaftlockError {}

/** A limit of the cluster, of this principal or of the client has been reached. */
export class QuotaExceeded extends RaftlockError {
  /** @param {string} message @param {{quota?: string, limit?: number}} [about] */
  constructor(message, { quota, limit } = {}) {
    super(message);
    /** The limit's name, such as `principal_locks`, unless it is the client's own. */
    this.quota = quota;
    /** Its value. */
    this.limit = limit;
  }
}

/** The caller is not allowed to make this request. */
export class Forbidden extends RaftlockError {}

/** The nodes rejected the API key or JWT, or the request needs one and none was given. */
export class Unauthenticated extends Forbidden {}
