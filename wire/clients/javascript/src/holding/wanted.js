/** The arguments of an acquire, checked and with their defaults. */

import { claimsOf } from "./claims.js";
import { BadRequest } from "../errors.js";
import { shareSignal } from "../options.js";
import { Limits, Op } from "../wire/protocol.js";
import { bool, checkRequest, int } from "../wire/requests.js";

const TTL_MS_DEFAULT = 10_000;

/**
 * @typedef {object} Wanted
 * @property {import("./claims.js").CheckedClaim[]} claims
 * @property {number} ttl
 * @property {number} wait may be Infinity
 * @property {number} minHold
 * @property {boolean} reentrant
 * @property {Record<string, string> | null} metadata
 * @property {AbortSignal | undefined} signal
 */

/**
 * @param {unknown} names @param {import("../client.js").BlockOptions} options
 * @returns {Wanted}
 * @throws {BadRequest}
 */
export function wantedOf(names, options) {
  const { ttl = TTL_MS_DEFAULT, wait = 0, minHold = 0, reentrant = false } = options;
  const { metadata = null, signal } = options;
  const claims = claimsOf(names, options);
  checkRequest([Op.ACQUIRE, 1, 1, 0, 1, "name", "owner", ttl, 0, metadata], { ttl_ms: "ttl" });
  if (wait !== Number.POSITIVE_INFINITY)
    int(0, Limits.WAIT_MS_MAX, " milliseconds (or Infinity)")(wait, "wait");
  int(0, Limits.TTL_MS_MAX, " milliseconds")(minHold, "minHold");
  if (minHold > 0 && ttl === 0) {
    const range = `${Limits.TTL_MS_MIN} to ${Limits.TTL_MS_MAX} milliseconds`;
    throw new BadRequest("ttl", `must be ${range} with minHold, which outlasts the session`);
  }
  bool(reentrant, "reentrant");
  shareSignal(signal);
  // A copy: a repeated acquire must be the same, also if the caller changes its object meanwhile.
  return { claims, ttl, wait, minHold, reentrant, metadata: metadata && { ...metadata }, signal };
}
