// Generated from the JSDoc in src/ by `npm run types`. Do not edit.
/// <reference types="node" preserve="true" />
export type AcquireOptions = import("./client.js").AcquireOptions;
export type ClientOptions = import("./client.js").ClientOptions;
export type ListOptions = import("./client.js").ListOptions;
export type LockInfo = import("./client.js").LockInfo;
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
/** @typedef {import("./client.js").ClientOptions} ClientOptions */
/** @typedef {import("./client.js").ListOptions} ListOptions */
/** @typedef {import("./client.js").LockInfo} LockInfo */
export { Client } from "./client.js";
export { Clock } from "./clock.js";
export * from "./errors.js";
export { Lock } from "./lock.js";
