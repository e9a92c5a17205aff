/** Claims: what an acquire asks of each name, and whether claims fit together (rule P1). */

import { BadRequest } from "../errors.js";
import { checkOptions, KIND_OPTIONS } from "../options.js";
import { Limits } from "../wire/protocol.js";
import { bool, checkClaims, int, resource } from "../wire/requests.js";

/**
 * @typedef {{name: string, weight: number, limit: number}} CheckedClaim A limit of 0 is none.
 * @typedef {{shared?: boolean | undefined, limit?: number | undefined, weight?: number | undefined}} Kind
 */

const CLAIM_FIELDS = ["name", ...KIND_OPTIONS];

/**
 * Read a name, a claim or an array of them.
 *
 * @param {unknown} names @param {Kind} kind applies to plain names
 * @returns {CheckedClaim[]}
 * @throws {BadRequest}
 */
export function claimsOf(names, kind) {
  const claims = Array.from(Array.isArray(names) ? names : [names], (each) => {
    if (typeof each !== "object" || each === null) return claimOf(each, kind);
    checkOptions(each, CLAIM_FIELDS, "a claim");
    const stray = KIND_OPTIONS.find(
      (option) => kind[/** @type {keyof Kind} */ (option)] !== undefined,
    );
    if (stray) throw new BadRequest(stray, "applies only to plain names; set it in each claim");
    return claimOf(each.name, each);
  });
  checkClaims(wireClaims(claims), "names");
  return claims;
}

/** @param {any} name @param {Kind} kind @returns {CheckedClaim} */
function claimOf(name, { shared = false, limit, weight }) {
  resource(name, "name");
  bool(shared, "shared");
  if (limit === undefined) {
    if (weight !== undefined && weight !== 1)
      throw new BadRequest("weight", "must be 1 without a limit; only a semaphore has weights");
    return { name, weight: 1, limit: shared ? 0 : 1 };
  }
  if (shared) throw new BadRequest("limit", "a shared lock has no limit; pass shared or limit");
  int(1, Limits.CLAIM_LIMIT_MAX)(limit, "limit");
  return { name, weight: weight ?? 1, limit };
}

/** @param {CheckedClaim[]} claims */
export const wireClaims = (claims) =>
  claims.map(({ name, weight, limit }) => [name, weight, limit]);

/** The names, for messages. @param {CheckedClaim[]} claims */
export const labelOf = (claims) => claims.map((claim) => claim.name).join(", ");

/** @param {CheckedClaim} claim */
export const isExclusive = (claim) => claim.limit === 1;

/** @param {CheckedClaim} claim */
export const isShared = (claim) => claim.limit === 0;

/** Whether claims on one name can all be held at once. @param {CheckedClaim[]} claims */
export function fit(claims) {
  const total = claims.reduce((sum, claim) => sum + claim.weight, 0);
  return claims.every((claim) => isShared(claim) || total <= claim.limit);
}

/**
 * Whether holding one claim gives all that another asks for: it keeps out at least the same others.
 *
 * @param {CheckedClaim} held @param {CheckedClaim} asked
 */
export function covers(held, asked) {
  if (held.name !== asked.name) return false;
  if (held.weight === held.limit || isShared(asked)) return true;
  return !isShared(held) && held.limit <= asked.limit && held.weight >= asked.weight;
}
