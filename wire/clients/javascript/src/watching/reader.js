/** How the events of a watch become its changes and cursors (rule P7). */

import { publicChange } from "../changes.js";

/**
 * @typedef {import("../changes.js").Change} Change
 * @typedef {import("../changes.js").Reset["cause"]} Cause
 * @typedef {Map<string, import("../changes.js").GrantChange>} Holders
 * @typedef {[string, number, number]} Place A cluster's ID, an index and a position.
 *
 * @typedef {object} Progress What has been read from one shard.
 * @property {Place | null} place
 * @property {{holders: Holders, cause: Cause} | undefined} [partial] between its reset and the event that is synced
 * @property {Holders | undefined} [holders] complete and up to date, while those of other shards are not
 */

/** @param {Holders} holders @param {Record<string, any>[]} changes */
function apply(holders, changes) {
  for (const change of changes) {
    const key = `${change.token}:${change.resource}`;
    if (change.kind === "ended") holders.delete(key);
    else holders.set(key, publicChange(change, null, "holder"));
  }
}

/**
 * A `reset` tells the caller to forget all holders. So when one shard resets, the others are read
 * again from their holders too, and the caller gets a single reset with all of them.
 */
export class ChangeReader {
  /** @type {Progress[]} */
  #shards;
  /** Of the reset for which holders are being collected. @type {Cause | undefined} */
  #cause;

  /** @param {number} count of shards @param {Place[] | null} places the caller's cursor */
  constructor(count, places) {
    const fits = places?.length === count;
    this.#shards = Array.from({ length: count }, (_, at) => ({ place: fits ? places[at] : null }));
    if (places && !fits) this.#cause = "unknown";
  }

  /** Start an attempt on one shard, and return the field `after` of its WATCH. @param {number} at */
  resume(at) {
    this.#shards[at].partial = undefined;
    return this.#shards[at].place;
  }

  /**
   * An event's changes, or `reset`, all holders and `synced` once they are complete.
   *
   * @param {number} at @param {Record<string, any>} event @param {string} clusterId
   * @returns {{changes: Change[], restart: number[]}} `restart`: the shards that need a new WATCH
   */
  read(at, event, clusterId) {
    const shard = this.#shards[at];
    /** @type {Record<string, any>[]} */
    const changes = event.changes;
    if (event.synced) shard.place = [clusterId, event.index, event.position];
    if (event.reset) shard.partial = { holders: new Map(), cause: event.reset };
    const holders = shard.partial?.holders ?? shard.holders;
    if (!holders) {
      const places = this.#places();
      const cursorOf = (/** @type {Record<string, any>} */ { index, position }) =>
        places.with(at, `${clusterId}:${index}:${position}`).join();
      return { changes: changes.map((each) => publicChange(each, cursorOf(each))), restart: [] };
    }
    apply(holders, changes);
    if (!shard.partial || !event.synced) return { changes: [], restart: [] };
    this.#cause ??= shard.partial.cause;
    [shard.holders, shard.partial] = [holders, undefined];
    const restart = this.#shards.flatMap((each, n) => (each.place && !each.holders ? [n] : []));
    for (const other of restart) this.#shards[other] = { place: null };
    return { changes: this.#shards.every((each) => each.holders) ? this.#reset() : [], restart };
  }

  #places() {
    return this.#shards.map(({ place }) => place?.join(":"));
  }

  /** @returns {Change[]} */
  #reset() {
    const cause = /** @type {Cause} */ (this.#cause);
    const holders = this.#shards.flatMap((shard) => [...(shard.holders?.values() ?? [])]);
    this.#cause = undefined;
    for (const shard of this.#shards) shard.holders = undefined;
    return [
      { kind: "reset", cause, cursor: null },
      ...holders.sort((x, y) => +(x.name > y.name) - +(x.name < y.name) || x.token - y.token),
      { kind: "synced", cursor: this.#places().join() },
    ];
  }
}
