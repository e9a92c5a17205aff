/**
 * The numbers and tables of `wire/PROTOCOL.md`: codes, statuses, limits, and the names of the
 * elements of answers and
 * events. It knows neither bytes nor connections.
 */

import { Forbidden, Unauthenticated } from "../errors.js";

export const VERSION = 1;

/** Request codes ("Requests"). */
export const Op = Object.freeze({
  HELLO: 1,
  OPEN_SESSION: 2,
  ATTACH: 3,
  KEEP_ALIVE: 4,
  CLOSE_SESSION: 5,
  ACQUIRE: 6,
  CANCEL: 7,
  RENEW: 8,
  CHANGE_TTL: 9,
  RELEASE: 10,
  CHECK: 11,
  GET: 12,
  LIST: 13,
  FORCE_RELEASE: 14,
  NODE_STATUS: 15,
  MEMBERS: 16,
  ADD_MEMBER: 17,
  PROMOTE_MEMBER: 18,
  REMOVE_MEMBER: 19,
  AUDIT_READ: 20,
  SETTINGS: 21,
  CHANGE_SETTING: 22,
  SHORTEN_RECOVERY_WAIT: 23,
  ACQUIRE_CLAIMS: 24,
  CHANGE_METADATA: 25,
  DESCRIBE: 26,
  WATCH: 27,
  WATCH_ACK: 28,
  TRANSFER_LEADER: 29,
  IDENTIFY_NODE: 30,
  BACKUP: 31,
  REPLACE_SHARD: 60,
  CONFIRM_SHARD: 61,
  LINK: 63,
  NODE_DETAILS: 64,
  TOP: 66,
  BEGIN_RUN: 67,
  FINISH_RUN: 68,
});

/** Element 1 of an answer ("Statuses"). */
export const Status = Object.freeze({
  OK: 0,
  OFFERED: 1,
  QUEUED: 2,
  HELD: 3,
  NOT_HELD: 4,
  ENDING: 5,
  SESSION_EXPIRED: 6,
  TIMEOUT: 7,
  CANCELLED: 8,
  NO_QUORUM: 9,
  UNKNOWN: 10,
  OVERLOADED: 11,
  QUOTA_EXCEEDED: 12,
  UNAUTHENTICATED: 13,
  FORBIDDEN: 14,
  BAD_REQUEST: 15,
  TOO_LARGE: 16,
  UNSUPPORTED_VERSION: 17,
  REFUSED: 18,
  DEADLOCK: 19,
});

/** Event codes ("Events"). */
export const Event = Object.freeze({
  OFFERED: 1,
  TIMEOUT: 2,
  LOST: 3,
  CUT: 4,
  ROUTES_LOST: 5,
  SESSION_ENDED: 6,
  GOODBYE: 7,
  DEADLOCK: 8,
  WATCHED: 9,
  WATCH_ENDED: 10,
});

/** Element 2 of a LIST. */
export const ListBy = Object.freeze({
  PREFIX: 0,
  OWNER: 1,
  SESSION: 2,
  HOLDERS_BY_PREFIX: 10,
  HOLDERS_BY_OWNER: 11,
  WAITERS_BY_OWNER: 12,
  HOLDERS_BY_PRINCIPAL: 13,
  WAITERS_BY_PRINCIPAL: 14,
});

/** Element 1 of an info. */
export const State = Object.freeze({ HELD: 0, OFFERED: 1, ENDING: 2, WAITING: 3 });

/** "Limits", and those of a client that "The client" names. */
export const Limits = Object.freeze({
  FRAME_HEADER_SIZE: 4,
  FRAME_SIZE_MAX: 1_048_576,
  ANSWER_FRAME_SIZE_MAX: 16_777_216,
  FRAME_MESSAGES_MAX: 4_096,
  MAP_PAIRS_MAX: 64,
  NESTING_MAX: 500,
  NUMBER_MAX: Number.MAX_SAFE_INTEGER,
  VERSION_MAX: 65_535,
  RESOURCE_SIZE_MAX: 512,
  OWNER_SIZE_MAX: 256,
  METADATA_SIZE_MAX: 1_024,
  REASON_SIZE_MAX: 1_024,
  CURSOR_SIZE_MAX: 1_024,
  CLUSTER_ID_SIZE_MAX: 64,
  NODE_ID_MAX: 65_535,
  INCARNATION_SIZE_MAX: 64,
  ADDRESS_SIZE_MAX: 261,
  AUTH_SIZE_MAX: 8_192,
  NONCE_SIZE: 16,
  TTL_MS_MIN: 100,
  TTL_MS_MAX: 86_400_000,
  SESSION_TTL_MS_MIN: 1_000,
  SESSION_TTL_MS_MAX: 300_000,
  WAIT_MS_MAX: 86_400_000,
  PERIOD_MS_MIN: 1_000,
  PERIOD_MS_MAX: 2_419_200_000,
  RENEW_ITEMS_MAX: 1_000,
  LIST_PAGE_MAX: 1_000,
  AUDIT_PAGE_MAX: 1_000,
  OPERATION_SIZE_MAX: 32,
  SETTING_SIZE_MAX: 64,
  SLOTS_MAX: 4_096,
  CLAIMS_MAX: 64,
  SHARDS_MAX: 64,
  CLAIM_LIMIT_MAX: 1_000_000_000,
  REQUESTS_PER_CONNECTION_MAX: 8_192,
});

const { OK, OFFERED, QUEUED, HELD, NOT_HELD, ENDING, SESSION_EXPIRED, TIMEOUT, CANCELLED } = Status;
const { QUOTA_EXCEEDED, UNSUPPORTED_VERSION, REFUSED } = Status;

/** What any request may be answered with. @type {Record<number, string[]>} */
const ANY_ANSWER = {
  [Status.NO_QUORUM]: ["why"],
  [Status.UNKNOWN]: [],
  [Status.OVERLOADED]: ["retry_after_ms", "reason", "rate_max"],
  [Status.BAD_REQUEST]: ["field", "problem"],
  [Status.UNAUTHENTICATED]: ["why"],
  [Status.FORBIDDEN]: ["why"],
};

const GREETED = {
  [OK]: ["version", "cluster_id", "node_id", "nodes", "bounds", "shards"],
  [UNSUPPORTED_VERSION]: ["version_min", "version_max"],
};
const QUOTA = { [QUOTA_EXCEEDED]: ["quota", "quota_max"] };
const NOT_THE_HOLDER = { [NOT_HELD]: ["holder_token", "forcing"] };
const ACQUIRED = {
  [OK]: ["count", "token", "rev"],
  [OFFERED]: ["count", "token", "rev"],
  [QUEUED]: ["count", "place"],
  [HELD]: ["count", "owner", "holder_token", "since_us"],
  [NOT_HELD]: ["count", "holder_token"],
  [ENDING]: ["count", "token"],
  [SESSION_EXPIRED]: [],
  [TIMEOUT]: ["count"],
  [CANCELLED]: ["count"],
  [Status.DEADLOCK]: ["count", "cycle"],
  ...QUOTA,
};

/** Elements that a message may lack. They come after all others. */
export const OPTIONAL_FIELDS = new Set([
  "forcing",
  "claim_weight",
  "claim_limit",
  "names",
  "offer",
  "held",
  "rate_max",
  "shards",
]);

/**
 * The elements of answers from 3 on, by request and status.
 *
 * @type {Record<number, Record<number, string[]>>}
 */
const ANSWERS = {
  [Op.HELLO]: GREETED,
  [Op.LINK]: GREETED,
  [Op.OPEN_SESSION]: { [OK]: ["session", "ttl_ms", "count"], ...QUOTA },
  [Op.ATTACH]: {
    [OK]: ["session", "ttl_ms", "count"],
    [SESSION_EXPIRED]: [],
    ...QUOTA,
  },
  [Op.KEEP_ALIVE]: { [OK]: ["count"], [SESSION_EXPIRED]: [] },
  [Op.CLOSE_SESSION]: { [OK]: [], [SESSION_EXPIRED]: [] },
  [Op.ACQUIRE]: ACQUIRED,
  [Op.CANCEL]: { [CANCELLED]: ["count", "withdrawn", "holder_token"], [SESSION_EXPIRED]: [] },
  [Op.RENEW]: { [OK]: ["items"] },
  [Op.CHANGE_TTL]: {
    [OK]: ["rev", "ttl_ms"],
    [HELD]: ["rev", "ttl_ms"],
    ...NOT_THE_HOLDER,
    [ENDING]: [],
    ...QUOTA,
  },
  [Op.RELEASE]: { [OK]: [], ...NOT_THE_HOLDER },
  [Op.CHECK]: { [OK]: ["rev"], [OFFERED]: ["rev"], ...NOT_THE_HOLDER },
  [Op.GET]: { [OK]: ["age_ms", "info"] },
  [Op.LIST]: { [OK]: ["age_ms", "infos", "cursor"] },
  [Op.FORCE_RELEASE]: { [OK]: ["now"], ...NOT_THE_HOLDER },
  [Op.NODE_STATUS]: { [OK]: ["values"] },
  [Op.NODE_DETAILS]: { [OK]: ["summaries", "sampled", "samples", "peers"] },
  [Op.TOP]: { [OK]: ["age_ms", "rankings"] },
  [Op.MEMBERS]: { [OK]: ["cluster_id", "settled", "members"] },
  [Op.IDENTIFY_NODE]: { [OK]: ["values"], [REFUSED]: ["cause", "why"] },
  [Op.ADD_MEMBER]: { [OK]: [], [REFUSED]: ["cause", "why"] },
  [Op.PROMOTE_MEMBER]: { [OK]: [], [REFUSED]: ["cause", "why"] },
  [Op.REMOVE_MEMBER]: { [OK]: [], [REFUSED]: ["cause", "why"] },
  [Op.AUDIT_READ]: {
    [OK]: ["applied_index", "spans", "next_index", "next_position", "complete", "records"],
    [REFUSED]: ["cause", "why"],
  },
  [Op.SETTINGS]: { [OK]: ["values"] },
  [Op.TRANSFER_LEADER]: { [OK]: ["node_id"], [REFUSED]: ["cause", "why"] },
  [Op.SHORTEN_RECOVERY_WAIT]: { [OK]: ["refuses_ms"], [REFUSED]: ["cause", "why"] },
  [Op.CHANGE_SETTING]: { [OK]: [], [REFUSED]: ["cause", "why"] },
  [Op.CONFIRM_SHARD]: { [OK]: [], [REFUSED]: ["cause", "why"] },
  [Op.REPLACE_SHARD]: { [OK]: [], [REFUSED]: ["cause", "why"] },
  [Op.ACQUIRE_CLAIMS]: { ...ACQUIRED, [HELD]: [...ACQUIRED[HELD], "resource"] },
  [Op.CHANGE_METADATA]: {
    [OK]: ["serial"],
    [HELD]: ["serial"],
    ...NOT_THE_HOLDER,
    [ENDING]: [],
    ...QUOTA,
  },
  [Op.BEGIN_RUN]: { [OK]: ["due", "start_us"], ...NOT_THE_HOLDER, [ENDING]: [], ...QUOTA },
  [Op.FINISH_RUN]: { [OK]: [], ...NOT_THE_HOLDER },
  [Op.DESCRIBE]: {
    [OK]: ["age_ms", "holders", "weight", "limit", "waiters", "infos", "cursor", "forcings"],
  },
  [Op.WATCH]: { [OK]: [], ...QUOTA },
  [Op.WATCH_ACK]: { [OK]: [] },
  [Op.BACKUP]: {
    [OK]: ["values", "settings", "keys", "done", "total", "cursor"],
    [REFUSED]: ["cause", "why"],
  },
};

/**
 * The elements of an item of a RENEW's answer from 1 on, by its status.
 *
 * @type {Record<number, string[]>}
 */
export const ITEM_FIELDS = {
  [OK]: ["item_count", "rev", "ttl_ms", "expires_in_ms"],
  [ENDING]: ["item_count", "rev", "ttl_ms", "expires_in_ms", "forcing"],
  ...NOT_THE_HOLDER,
};

/** The elements of an info. */
export const INFO_FIELDS = [
  "resource",
  "state",
  "info_token",
  "info_rev",
  "owner",
  "session",
  "slot",
  "n",
  "ttl_ms",
  "since_us",
  "principal",
  "address",
  "metadata",
  "waiters",
  "expires_in_ms",
  "claim_weight",
  "claim_limit",
  "names",
  "offer",
];

/** The elements of the set in the answer to HELLO, and of each of its shards. */
export const SET_FIELDS = ["set_id", "shard", "routes"];
export const ROUTE_FIELDS = ["cluster_id", "generation", "addresses"];

/** The elements of a forcing: who force-released a grant, and why. */
export const FORCING_FIELDS = ["token", "owner", "principal", "address", "reason", "wall_us"];

/** The elements of one step of a deadlock's cycle. */
export const STEP_FIELDS = ["resource", "owner", "other", "token"];

/** The elements of a change in a WATCHED event. */
export const CHANGE_FIELDS = [
  "kind",
  "resource",
  "token",
  "owner",
  "cause",
  "metadata",
  "weight",
  "limit",
  "state",
  "offer",
  "since_us",
  "index",
  "position",
];

/** The elements of events from 2 on. @type {Record<number, string[]>} */
export const EVENT_FIELDS = {
  [Event.OFFERED]: ["session", "count", "slot", "n", "resource", "token", "rev", "held"],
  [Event.TIMEOUT]: ["session", "count", "slot", "n"],
  [Event.LOST]: ["session", "count", "resource", "token", "forcing"],
  [Event.CUT]: ["session", "count", "resource", "token", "forcing"],
  [Event.ROUTES_LOST]: [],
  [Event.SESSION_ENDED]: ["session", "count"],
  [Event.GOODBYE]: ["goodbye", "why"],
  [Event.DEADLOCK]: ["session", "count", "slot", "n", "cycle"],
  [Event.WATCHED]: ["watch", "reset", "synced", "index", "position", "changes"],
  [Event.WATCH_ENDED]: ["watch", "cause", "why"],
};

/**
 * Name the elements of an answer from 3 on. A status that is not in the tables has none: `final`
 * alone counts then.
 *
 * @param {number} op @param {number} status @returns {string[]}
 */
export function answerFields(op, status) {
  return ANSWERS[op]?.[status] ?? ANY_ANSWER[status] ?? [];
}

/**
 * Is it one of the two answers that say who may not ask something?
 *
 * @param {{status: number}} answer
 */
export function isForbidden({ status }) {
  return status === Status.FORBIDDEN || status === Status.UNAUTHENTICATED;
}

/**
 * The error for an answer of which `isForbidden` is true.
 *
 * @param {{status: number, why?: string}} answer
 */
export function forbidden({ status, why = "" }) {
  return status === Status.UNAUTHENTICATED ? new Unauthenticated(why) : new Forbidden(why);
}

/**
 * Say the name of a code, for people.
 *
 * @param {Record<string, number>} names @param {number} code
 */
export function nameOf(names, code) {
  return Object.keys(names).find((name) => names[name] === code) ?? String(code);
}
