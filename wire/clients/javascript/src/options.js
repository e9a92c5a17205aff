/** The options of the calls, and what this process is called: what a caller may write, before it is a request. */

import { setMaxListeners } from "node:events";
import os from "node:os";
import { BadRequest } from "./errors.js";

export const CLIENT_OPTIONS = [
  "endpoints",
  "owner",
  "sessionTtl",
  "timeout",
  "clusterId",
  "accessKey",
  "accessKeyFile",
  "clock",
  "random",
  "tls",
  "connect",
];
export const KIND_OPTIONS = ["shared", "limit", "weight"];
export const CAMPAIGN_OPTIONS = ["ttl", "wait", "metadata", "signal"];
export const JOB_OPTIONS = CAMPAIGN_OPTIONS;
export const ACQUIRE_OPTIONS = [...CAMPAIGN_OPTIONS, ...KIND_OPTIONS, "minHold"];
export const TRY_OPTIONS = ACQUIRE_OPTIONS.filter((name) => name !== "wait");
export const BLOCK_OPTIONS = [...ACQUIRE_OPTIONS, "reentrant"];
export const GET_OPTIONS = ["stale", "maxEntries"];
export const LIST_OPTIONS = ["prefix", "owner", "session", "waiting", "stale", "pageSize"];
export const OBSERVE_OPTIONS = ["signal"];
export const WATCH_OPTIONS = ["prefix", "cursor", ...OBSERVE_OPTIONS];
export const FORCE_OPTIONS = ["reason", "now"];
export const CLOSE_OPTIONS = ["timeout"];

const TIMEOUT_MS_MAX = 600_000;

/**
 * Refuse an option that there is not: a slip of the pen would else leave the default in its place.
 *
 * @param {unknown} options @param {string[]} allowed @param {string} call
 * @throws {BadRequest}
 */
export function checkOptions(options, allowed, call) {
  if (typeof options !== "object" || options === null || Array.isArray(options))
    throw new BadRequest("options", `${call} takes an object with any of ${allowed.join(", ")}`);
  for (const name of Object.keys(options)) {
    if (!allowed.includes(name))
      throw new BadRequest(name, `${call} has no such option; it takes ${allowed.join(", ")}`);
  }
}

/**
 * @param {unknown} timeout milliseconds
 * @throws {BadRequest}
 */
export function checkTimeout(timeout) {
  if (typeof timeout !== "number" || !(timeout >= 0 && timeout <= TIMEOUT_MS_MAX))
    throw new BadRequest("timeout", `must be 0 to ${TIMEOUT_MS_MAX} milliseconds, not ${timeout}`);
}

/**
 * Check a signal, and let any number of calls listen to it: one may end hundreds of acquires, as
 * when a server stops, and Node warns of a leak above ten.
 *
 * @param {AbortSignal | undefined} signal
 * @throws {BadRequest}
 */
export function shareSignal(signal) {
  if (!signal) return;
  if (typeof signal.throwIfAborted !== "function")
    throw new BadRequest("signal", "must be an AbortSignal, such as controller.signal");
  setMaxListeners(Number.POSITIVE_INFINITY, signal);
}

/**
 * The distinct addresses in a string, or in several. Commas or white space separate them.
 *
 * @param {readonly string[] | string | undefined} endpoints
 * @returns {string[]}
 */
export function endpointList(endpoints) {
  // A variable that is set but empty, as compose makes one of what is not set, says nothing.
  const others = process.env.RAFTLOCK_ENDPOINTS || "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403";
  const given = endpoints ?? others;
  if (typeof given !== "string" && !Array.isArray(given))
    throw new BadRequest("endpoints", `must be a string or an array of host:port, not ${given}`);
  const split = (/** @type {string} */ each) =>
    typeof each === "string" ? (each.match(/[^\s,]+/g) ?? []) : [each];
  return [...new Set([given].flat().flatMap(split))];
}

/** A token as a number: database drivers return a BIGINT column as a bigint. @param {number | bigint} token */
export function tokenOf(token) {
  return typeof token === "bigint" ? Number(token) : token;
}

/** `user@host:pid`, as the command line and the Python client are called. */
export function defaultOwner() {
  return `${userName()}@${os.hostname()}:${process.pid}`;
}

function userName() {
  const { LOGNAME, USER, LNAME, USERNAME } = process.env;
  const named = LOGNAME || USER || LNAME || USERNAME;
  if (named) return named;
  try {
    return os.userInfo().username;
  } catch {
    // A container's user id may have no name.
    return process.getuid ? `uid-${process.getuid()}` : "unknown";
  }
}
