// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/** Which shard of a set a name belongs to ("Shards" in wire/PROTOCOL.md). */
/**
 * The number of the shard that a name belongs to, in a set of `count` shards.
 *
 * @param {string} name
 * @param {number} count
 * @returns {number}
 * @throws {BadRequest} The name or the count is invalid.
 */
export declare function shardOf(name: string, count: number): number;
