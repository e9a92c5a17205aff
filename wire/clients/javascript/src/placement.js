/** Which shard of a set a name belongs to ("Shards" in wire/PROTOCOL.md). */

import { BadRequest } from "./errors.js";
import { Limits } from "./wire/protocol.js";
import { int, resource } from "./wire/requests.js";

/**
 * The text between a name's first `{` and the next `}`, or the whole name if that is empty.
 *
 * @internal @param {string} name
 */
export function placementKey(name) {
  const open = name.indexOf("{");
  const close = name.indexOf("}", open);
  return open !== -1 && close > open + 1 ? name.slice(open + 1, close) : name;
}

/**
 * The number of the shard that a name belongs to, in a set of `count` shards.
 *
 * @param {string} name
 * @param {number} count
 * @returns {number}
 * @throws {BadRequest} The name or the count is invalid.
 */
export function shardOf(name, count) {
  resource(name, "name");
  int(1, Limits.SHARDS_MAX)(count, "count");
  // Loaded here, because a client of an unsharded cluster never needs it.
  const { crc32 } = process.getBuiltinModule("node:zlib");
  return Math.floor((crc32(placementKey(name)) * count) / 2 ** 32);
}

/**
 * Refuse names that a set cannot acquire together. It is not enough that they share a shard, since
 * another count would separate them.
 *
 * @internal @param {string[]} names @throws {BadRequest}
 */
export function checkOneKey(names) {
  const key = placementKey(names[0]);
  const other = names.find((name) => placementKey(name) !== key);
  if (other === undefined) return;
  throw new BadRequest(
    "names",
    `${JSON.stringify(names[0])} and ${JSON.stringify(other)} have different placement keys. ` +
      "Names that are acquired together on a sharded service need the same part in braces, " +
      "as in {order:1}:pay and {order:1}:ship",
  );
}
