/** What callers are shown of grants, waiters and force-releases. */

import { nameOf, State } from "./wire/protocol.js";

/**
 * @typedef {object} LockInfo A holder or a waiter of one name.
 * @property {string} name The resource.
 * @property {"held" | "offered" | "ending" | "waiting"} state `offered`: granted to a waiter that has not confirmed yet. `ending`: force-released, and left to expire.
 * @property {number} token The fencing token, or 0 for a waiter.
 * @property {string} owner The holder's label.
 * @property {number} session The ID of the session that acquired it.
 * @property {number} ttl The TTL in milliseconds, or 0 if the lock is tied to its session.
 * @property {Date} since When it was granted or began to wait, by the leader's wall clock.
 * @property {number} age Milliseconds from `since` to the read, by this machine's wall clock. Never negative.
 * @property {string} address The holder's network address.
 * @property {Record<string, string> | null} metadata What the holder passed to `acquire`.
 * @property {number} waiters The number of waiters.
 * @property {number | null} expiresIn Estimated milliseconds until the lease expires, if known.
 * @property {number | null} weight The claim's weight. `null` in a list by session, which does not report claims.
 * @property {number | null} limit The claim's limit: 1 for an exclusive lock, `Infinity` for a shared one. `null` as for `weight`.
 */

/** @internal @param {number} state */
export const stateOf = (state) =>
  /** @type {LockInfo["state"]} */ (nameOf(State, state).toLowerCase());

/** @internal @param {number} limit as the protocol has it */
export const limitOf = (limit) => limit || Number.POSITIVE_INFINITY;

/** @internal @param {number} us Unix time in microseconds */
export const dateOf = (us) => new Date(us / 1_000);

/** @internal @param {Record<string, any>} info @returns {LockInfo} */
export function publicInfo(info) {
  const since = dateOf(info.since_us);
  return {
    name: info.resource,
    state: stateOf(info.state),
    token: info.info_token,
    owner: info.owner,
    session: info.session,
    ttl: info.ttl_ms,
    since,
    age: Math.max(Date.now() - since.getTime(), 0),
    address: info.address,
    metadata: info.metadata,
    waiters: info.waiters,
    expiresIn: info.expires_in_ms,
    weight: info.claim_weight ?? null,
    limit: "claim_limit" in info ? limitOf(info.claim_limit) : null,
  };
}

/** @internal @param {Record<string, any>} forcing @returns {import("./errors.js").Forcing} */
export function publicForcing({ token, owner, principal, address, reason, wall_us }) {
  return { token, owner, principal, address, reason, at: dateOf(wall_us) };
}
