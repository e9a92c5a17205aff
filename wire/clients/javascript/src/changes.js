/** What a watch shows its caller: changes, cursors, and how events become them (rule P7). */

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

/** @internal @param {unknown} text @returns {[string, number, number]} @throws {BadRequest} */
export function parseCursor(text) {
  const match = typeof text === "string" ? /^(.+):(\d+):(\d+)$/.exec(text) : null;
  const [index, position] = [Number(match?.[2]), Number(match?.[3])];
  const fits = match && Buffer.byteLength(match[1]) <= Limits.CLUSTER_ID_SIZE_MAX;
  if (!fits || index < 1 || ![index, position].every(Number.isSafeInteger))
    throw new BadRequest("cursor", `${shown(text)} is not CLUSTER:INDEX:POSITION`);
  return [match[1], index, position];
}

/**
 * @param {Record<string, any>} change @param {string | null} cursor
 * @param {GrantChange["kind"]} kind @returns {GrantChange}
 */
function publicChange(change, cursor, kind = change.kind) {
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

/** Turns the events of one watch, over any number of connections, into changes. @internal */
export class ChangeReader {
  /** The holders so far, between a reset and the event that is synced. @type {Map<string, GrantChange> | undefined} */
  #holders;
  /** @type {Reset["cause"]} */
  #cause = "start";
  /** @type {[string, number, number] | null} */
  #cursor;

  /** @param {[string, number, number] | null} cursor */
  constructor(cursor) {
    this.#cursor = cursor;
  }

  /** Start an attempt, and return the field `after` of its WATCH. */
  resume() {
    this.#holders = undefined;
    return this.#cursor;
  }

  /**
   * An event's changes, or `reset`, all holders and `synced` once they are complete.
   *
   * @param {Record<string, any>} event @param {string} clusterId @returns {Change[]}
   */
  read(event, clusterId) {
    const cursorOf = (/** @type {Record<string, any>} */ at) =>
      `${clusterId}:${at.index}:${at.position}`;
    /** @type {Record<string, any>[]} */
    const changes = event.changes;
    if (event.synced) this.#cursor = [clusterId, event.index, event.position];
    if (event.reset) [this.#holders, this.#cause] = [new Map(), event.reset];
    const holders = this.#holders;
    if (!holders) return changes.map((change) => publicChange(change, cursorOf(change)));
    for (const change of changes) {
      const key = `${change.token}:${change.resource}`;
      if (change.kind === "ended") holders.delete(key);
      else holders.set(key, publicChange(change, null, "holder"));
    }
    if (!event.synced) return [];
    this.#holders = undefined;
    return [
      { kind: "reset", cause: this.#cause, cursor: null },
      ...[...holders.values()].sort(
        (x, y) => +(x.name > y.name) - +(x.name < y.name) || x.token - y.token,
      ),
      { kind: "synced", cursor: cursorOf(event) },
    ];
  }
}
