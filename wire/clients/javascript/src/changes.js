/** What a watch shows its caller: changes and cursors. */

import { BadRequest } from "./errors.js";
import { dateOf, limitOf, stateOf } from "./infos.js";
import { Limits } from "./wire/protocol.js";
import { shown } from "./wire/requests.js";

/**
 * @typedef {object} GrantChange What happened to a grant on one name, and the grant as it is afterwards.
 * @property {"holder" | "granted" | "offered" | "taken_up" | "metadata" | "ending" | "ended"} kind `holder`: it held the name at the time of a `reset`.
 * @property {string} name The resource.
 * @property {number} token The fencing token.
 * @property {string} owner The holder's label.
 * @property {"released" | "expired" | "session_ended" | "cancelled" | "forced" | null} cause Why it ended, for `ended`.
 * @property {Record<string, string> | null} metadata
 * @property {number} weight The claim's weight.
 * @property {number} limit The claim's limit: 1 for an exclusive lock, `Infinity` for a shared one.
 * @property {import("./infos.js").LockInfo["state"]} state
 * @property {boolean} offer The grant is an offer that has not been taken up.
 * @property {Date} since When it was granted, by the leader's wall clock.
 * @property {string | null} cursor Resumes a watch after this change. `null` for a `holder`.
 */

/**
 * @typedef {object} Reset Forget all holders: the current ones follow, and then `synced`.
 * @property {"reset"} kind
 * @property {"start" | "too_old" | "unknown" | "slow" | "snapshot"} cause Unless it is `start`, changes were missed.
 * @property {null} cursor
 */

/**
 * @typedef {object} Synced All holders have been reported, and changes follow.
 * @property {"synced"} kind
 * @property {string} cursor Resumes a watch from here.
 */

/** @typedef {GrantChange | Reset | Synced} Change */

/**
 * A cursor has a place in the log of each shard that is watched, separated by commas.
 *
 * @internal @param {unknown} text @returns {[string, number, number][]} @throws {BadRequest}
 */
export function parseCursor(text) {
  const places = typeof text === "string" ? text.trim().split(",") : [""];
  return places.map((place, at) => {
    const match = /^(.+):(\d+):(\d+)$/.exec(place);
    const [index, position] = [Number(match?.[2]), Number(match?.[3])];
    const fits =
      match && Buffer.byteLength(match[1]) <= Limits.CLUSTER_ID_SIZE_MAX && at < Limits.SHARDS_MAX;
    if (!fits || index < 1 || ![index, position].every(Number.isSafeInteger))
      throw new BadRequest("cursor", `${shown(text)} is not CLUSTER:INDEX:POSITION`);
    return [match[1], index, position];
  });
}

/**
 * @internal
 * @param {Record<string, any>} change @param {string | null} cursor
 * @param {GrantChange["kind"]} kind @returns {GrantChange}
 */
export function publicChange(change, cursor, kind = change.kind) {
  const { token, owner, metadata, weight, offer } = change;
  return {
    kind,
    name: change.resource,
    token,
    owner,
    cause: change.cause || null,
    metadata,
    weight,
    limit: limitOf(change.limit),
    state: stateOf(change.state),
    offer,
    since: dateOf(change.since_us),
    cursor,
  };
}
