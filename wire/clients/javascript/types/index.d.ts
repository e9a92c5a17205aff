// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/// <reference types="node" preserve="true" />
export type AcquireOptions = import("./client.js").AcquireOptions;
export type BlockOptions = import("./client.js").BlockOptions;
export type CampaignOptions = import("./election.js").CampaignOptions;
export type Change = import("./changes.js").Change;
export type Claim = import("./client.js").Claim;
export type ClientOptions = import("./client.js").ClientOptions;
export type Description = import("./client.js").Description;
export type GetOptions = import("./client.js").GetOptions;
export type GrantChange = import("./changes.js").GrantChange;
export type Leader = import("./election.js").Leader;
export type ListOptions = import("./client.js").ListOptions;
export type LockInfo = import("./infos.js").LockInfo;
export type Names = import("./client.js").Names;
export type Shards = import("./client.js").Shards;
export type WatchOptions = import("./client.js").WatchOptions;
/**
 * The raftlock client for Node.js.
 *
 *     import { Client } from "raftlock-client";
 *
 *     const client = new Client({ endpoints: ["127.0.0.1:7401"] });
 *     await client.withLock("order:1", { ttl: 10_000, wait: 5_000 }, async (lock) => {
 *       await charge(order, { fencingToken: lock.token, signal: lock.signal });
 *     });
 *     await client.close();
 */
/** @typedef {import("./client.js").AcquireOptions} AcquireOptions */
/** @typedef {import("./client.js").BlockOptions} BlockOptions */
/** @typedef {import("./election.js").CampaignOptions} CampaignOptions */
/** @typedef {import("./changes.js").Change} Change */
/** @typedef {import("./client.js").Claim} Claim */
/** @typedef {import("./client.js").ClientOptions} ClientOptions */
/** @typedef {import("./client.js").Description} Description */
/** @typedef {import("./client.js").GetOptions} GetOptions */
/** @typedef {import("./changes.js").GrantChange} GrantChange */
/** @typedef {import("./election.js").Leader} Leader */
/** @typedef {import("./client.js").ListOptions} ListOptions */
/** @typedef {import("./infos.js").LockInfo} LockInfo */
/** @typedef {import("./client.js").Names} Names */
/** @typedef {import("./client.js").Shards} Shards */
/** @typedef {import("./client.js").WatchOptions} WatchOptions */
export { Client } from "./client.js";
export { Clock } from "./clock.js";
export { Election, Term } from "./election.js";
export * from "./errors.js";
export { Lock } from "./lock.js";
export { shardOf } from "./placement.js";
