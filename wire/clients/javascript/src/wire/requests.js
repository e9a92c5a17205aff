/**
 * The tables of requests: what each element may be. A request is checked before it is sent, so that
 * a mistake is an
 * error at its caller, with the name of the field.
 */

import { encode } from "@msgpack/msgpack";
import { BadRequest } from "../errors.js";
import { Limits, ListBy, Op } from "./protocol.js";

/** @typedef {(value: unknown, field: string) => void} Check Throws BadRequest. */

/** @param {unknown} value */
export function shown(value) {
  return typeof value === "string" ? JSON.stringify(value.slice(0, 40)) : String(value);
}

/** @param {number} min @param {number} max @param {string} [unit] @returns {Check} */
export const int =
  (min, max, unit = "") =>
  (value, field) => {
    if (typeof value !== "number" || !Number.isSafeInteger(value) || value < min || value > max) {
      throw new BadRequest(field, `${shown(value)} is not an integer from ${min} to ${max}${unit}`);
    }
  };

/**
 * @param {number} min @param {number} max
 * @param {(value: unknown) => string} [say] what of a wrong one stands in the error
 * @returns {Check}
 */
const text =
  (min, max, say = shown) =>
  (value, field) => {
    const size = typeof value === "string" && value.isWellFormed() ? Buffer.byteLength(value) : -1;
    if (size < min || size > max) {
      throw new BadRequest(field, `${say(value)} is not a string of ${min} to ${max} UTF-8 bytes`);
    }
  };

/** @param {Check} check @returns {Check} */
const orNil = (check) => (value, field) => {
  if (value !== null) check(value, field);
};

/** @type {Check} */
export const bool = (value, field) => {
  if (typeof value !== "boolean") throw new BadRequest(field, `${shown(value)} is not a boolean`);
};

/** @type {Check} */
const nonce = (value, field) => {
  if (!(value instanceof Uint8Array) || value.length !== Limits.NONCE_SIZE) {
    throw new BadRequest(field, `not ${Limits.NONCE_SIZE} bytes`);
  }
};

/** @type {Check} */
const ttlOfAcquire = (value, field) => {
  if (value !== 0)
    int(
      Limits.TTL_MS_MIN,
      Limits.TTL_MS_MAX,
      " milliseconds (or 0, for a session lock)",
    )(value, field);
};

/** @type {Check} */
export const checkMetadata = (value, field) => {
  if (value === null) return;
  if (
    typeof value !== "object" ||
    ![Object.prototype, null].includes(Object.getPrototypeOf(value))
  ) {
    throw new BadRequest(field, `${shown(value)} is not a plain object of strings`);
  }
  const pairs = Object.entries(/** @type {object} */ (value));
  if (pairs.length > Limits.MAP_PAIRS_MAX) {
    throw new BadRequest(field, `has ${pairs.length} keys; the limit is ${Limits.MAP_PAIRS_MAX}`);
  }
  for (const [key, content] of pairs) {
    text(0, Limits.METADATA_SIZE_MAX)(key, field);
    text(0, Limits.METADATA_SIZE_MAX)(content, field);
  }
  const size = encode(value).length;
  if (size > Limits.METADATA_SIZE_MAX) {
    throw new BadRequest(field, `is ${size} bytes; the limit is ${Limits.METADATA_SIZE_MAX}`);
  }
};

const number = int(1, Limits.NUMBER_MAX);
export const resource = text(1, Limits.RESOURCE_SIZE_MAX);
const slot = int(0, Limits.SLOTS_MAX - 1);
const nodeId = int(1, Limits.NODE_ID_MAX);
const incarnation = text(1, Limits.INCARNATION_SIZE_MAX);
const address = text(1, Limits.ADDRESS_SIZE_MAX);
export const period = int(Limits.PERIOD_MS_MIN, Limits.PERIOD_MS_MAX, " milliseconds");
const reason = text(1, Limits.REASON_SIZE_MAX);

/** Requests whose last element may be left out. @type {number[]} */
const REASONED = [Op.ADD_MEMBER, Op.PROMOTE_MEMBER, Op.REMOVE_MEMBER];

/** @type {Check} */
const leases = (value, field) => {
  if (!Array.isArray(value) || value.length < 1 || value.length > Limits.RENEW_ITEMS_MAX) {
    throw new BadRequest(field, `not an array of 1 to ${Limits.RENEW_ITEMS_MAX} leases`);
  }
  for (const lease of value) {
    if (!Array.isArray(lease) || lease.length !== 2)
      throw new BadRequest(field, "a lease is [resource, token]");
    resource(lease[0], "resource");
    number(lease[1], "token");
  }
};

/**
 * @param {unknown} value @param {string} field @param {number} min @param {string[]} parts
 * @returns {any[][]} the claims or grants in `value`
 */
function rows(value, field, min, parts) {
  if (!Array.isArray(value)) throw new BadRequest(field, `${shown(value)} is not an array`);
  if (value.length < min || value.length > Limits.CLAIMS_MAX)
    throw new BadRequest(
      field,
      `${value.length} given, but must be ${min} to ${Limits.CLAIMS_MAX}`,
    );
  if (!value.every((row) => Array.isArray(row) && row.length === parts.length))
    throw new BadRequest(field, `each must be [${parts.join(", ")}]`);
  return value;
}

/** @type {Check} */
export const checkClaims = (value, field) => {
  const seen = new Set();
  for (const [name, weight, limit] of rows(value, field, 1, ["resource", "weight", "limit"])) {
    resource(name, "resource");
    int(0, Limits.CLAIM_LIMIT_MAX)(limit, "limit");
    int(1, limit || 1, `, the limit of ${shown(name)}`)(weight, "weight");
    if (seen.has(name))
      throw new BadRequest(field, `${shown(name)} is named twice, but names must be distinct`);
    seen.add(name);
  }
};

/** @type {Check} */
const holding = (value, field) => {
  for (const [name, token] of rows(value, field, 0, ["resource", "token"])) {
    resource(name, "resource");
    number(token, "token");
  }
};

/** @type {Check} */
const after = (value, field) => {
  if (!Array.isArray(value) || value.length !== 3)
    throw new BadRequest(field, "not [cluster_id, index, position]");
  text(1, Limits.CLUSTER_ID_SIZE_MAX)(value[0], field);
  number(value[1], field);
  int(0, Limits.NUMBER_MAX)(value[2], field);
};

/** @type {Check} */
const resources = (value, field) => {
  if (!Array.isArray(value) || value.length > Limits.CLAIMS_MAX)
    throw new BadRequest(field, `not a list of at most ${Limits.CLAIMS_MAX} resources`);
  for (const name of value) resource(name, field);
};

/** @type {Check} */
const listBy = (value, field) => {
  const kinds = Object.values(ListBy);
  if (!kinds.some((kind) => kind === value))
    throw new BadRequest(field, `${shown(value)} is not one of ${kinds.join(", ")}`);
};

/** @type {[string, Check][]} */
const KEY = [
  ["session", number],
  ["slot", slot],
  ["n", number],
];

/** @type {[string, Check][]} */
const TERMS = [
  ["owner", text(1, Limits.OWNER_SIZE_MAX)],
  ["ttl_ms", ttlOfAcquire],
  ["wait_ms", int(0, Limits.WAIT_MS_MAX, " milliseconds")],
  ["metadata", checkMetadata],
];

/** @type {[string, Check][]} */
const PAGE = [
  ["cursor", text(0, Limits.CURSOR_SIZE_MAX)],
  ["limit", int(1, Limits.LIST_PAGE_MAX)],
  ["stale", bool],
];

/** @type {[string, Check][]} */
const HELLO = [
  ["version_min", int(1, Limits.VERSION_MAX)],
  ["version_max", int(1, Limits.VERSION_MAX)],
  ["cluster_id", orNil(text(1, Limits.CLUSTER_ID_SIZE_MAX))],
  // A key that was read from a file is bytes until it is decoded, and a key all the same.
  ["auth", orNil(text(1, Limits.AUTH_SIZE_MAX, () => "the key"))],
  ["client_name", text(0, 256)],
];

/** Elements from 2 on, in order. @type {Record<number, [string, Check][]>} */
const TABLES = {
  [Op.HELLO]: HELLO,
  [Op.LINK]: [...HELLO, ["authenticates", bool]],
  [Op.OPEN_SESSION]: [
    ["nonce", nonce],
    ["ttl_ms", int(Limits.SESSION_TTL_MS_MIN, Limits.SESSION_TTL_MS_MAX, " milliseconds")],
  ],
  [Op.ATTACH]: [
    ["session", number],
    ["nonce", nonce],
  ],
  [Op.KEEP_ALIVE]: [["session", number]],
  [Op.CLOSE_SESSION]: [["session", number]],
  [Op.ACQUIRE]: [...KEY, ["resource", resource], ...TERMS],
  [Op.CANCEL]: KEY,
  [Op.RENEW]: [["leases", leases]],
  [Op.CHANGE_TTL]: [
    ["resource", resource],
    ["token", number],
    ["ttl_ms", int(Limits.TTL_MS_MIN, Limits.TTL_MS_MAX)],
    ["rev", number],
  ],
  [Op.RELEASE]: [
    ["resource", resource],
    ["token", number],
  ],
  [Op.CHECK]: [
    ["resource", resource],
    ["token", number],
  ],
  [Op.GET]: [
    ["resource", resource],
    ["stale", bool],
  ],
  [Op.LIST]: [["by", listBy], ["what", () => {}], ...PAGE],
  [Op.FORCE_RELEASE]: [
    ["resource", resource],
    ["token", number],
    ["reason", text(1, Limits.REASON_SIZE_MAX)],
    ["now", bool],
  ],
  [Op.NODE_STATUS]: [],
  [Op.NODE_DETAILS]: [["resources", resources]],
  [Op.TOP]: [["prefixes", resources]],
  [Op.MEMBERS]: [],
  [Op.IDENTIFY_NODE]: [["peer_address", address]],
  [Op.ADD_MEMBER]: [
    ["node_id", nodeId],
    ["incarnation", incarnation],
    ["peer_address", address],
    ["client_address", address],
    ["reason", reason],
  ],
  [Op.PROMOTE_MEMBER]: [
    ["node_id", nodeId],
    ["incarnation", incarnation],
    ["reason", reason],
  ],
  [Op.REMOVE_MEMBER]: [
    ["node_id", nodeId],
    ["incarnation", incarnation],
    ["reason", reason],
  ],
  [Op.AUDIT_READ]: [
    ["from_index", number],
    ["from_position", int(0, Limits.NUMBER_MAX)],
    ["resource", orNil(resource)],
    ["prefix", orNil(resource)],
    ["owner", orNil(text(1, Limits.OWNER_SIZE_MAX))],
    ["token", orNil(number)],
    ["operation", orNil(text(1, Limits.OPERATION_SIZE_MAX))],
    ["since_us", orNil(int(0, Limits.NUMBER_MAX))],
    ["until_us", orNil(int(0, Limits.NUMBER_MAX))],
    ["limit", int(1, Limits.AUDIT_PAGE_MAX)],
  ],
  [Op.SETTINGS]: [],
  [Op.BACKUP]: [["cursor", text(0, Limits.CURSOR_SIZE_MAX)]],
  [Op.CHANGE_SETTING]: [
    ["setting", text(1, Limits.SETTING_SIZE_MAX)],
    ["value", text(1, Limits.SETTING_SIZE_MAX)],
    ["reason", reason],
  ],
  [Op.TRANSFER_LEADER]: [
    ["node_id", int(0, 65_535)],
    ["leader_id", int(0, 65_535)],
    ["reason", reason],
  ],
  [Op.SHORTEN_RECOVERY_WAIT]: [
    ["remaining_ms", int(0, Limits.TTL_MS_MAX)],
    ["reason", reason],
  ],
  [Op.REPLACE_SHARD]: [
    ["shard", int(0, Limits.SHARDS_MAX - 1)],
    ["old_cluster_id", text(1, Limits.CLUSTER_ID_SIZE_MAX)],
    ["new_cluster_id", text(1, Limits.CLUSTER_ID_SIZE_MAX)],
    ["reason", reason],
  ],
  [Op.CONFIRM_SHARD]: [["reason", reason]],
  [Op.ACQUIRE_CLAIMS]: [...KEY, ["claims", checkClaims], ...TERMS, ["holding", holding]],
  [Op.CHANGE_METADATA]: [
    ["resource", resource],
    ["token", number],
    ["serial", number],
    ["metadata", checkMetadata],
  ],
  [Op.BEGIN_RUN]: [
    ["resource", resource],
    ["token", number],
    ["period_ms", period],
    ["waited_ms", int(0, Limits.NUMBER_MAX)],
  ],
  [Op.FINISH_RUN]: [
    ["resource", resource],
    ["token", number],
    ["period_ms", period],
    ["exit_code", int(-255, 2 ** 32 - 1)],
  ],
  [Op.DESCRIBE]: [["resource", resource], ...PAGE],
  [Op.WATCH]: [
    ["watch", number],
    ["prefix", bool],
    ["name", text(0, Limits.RESOURCE_SIZE_MAX)],
    ["after", orNil(after)],
  ],
  [Op.WATCH_ACK]: [
    ["watch", number],
    ["more", bool],
  ],
};

/**
 * Check a request against the tables.
 *
 * @param {unknown} request `[code, id, …fields]`
 * @param {Record<string, string>} [typed] what the caller calls fields, if not as the protocol does
 * @throws {BadRequest} with the name of the field that is wrong
 */
export function checkRequest(request, typed = {}) {
  if (!Array.isArray(request) || request.length < 2)
    throw new BadRequest("request", "not [code, id, …fields]");
  const [op, id, ...fields] = request;
  number(id, "request_id");
  let table = typeof op === "number" ? TABLES[op] : undefined;
  if (!table) throw new BadRequest("code", `${shown(op)} is not a known request`);
  if (REASONED.includes(op) && fields.length === table.length - 1) table = table.slice(0, -1);
  if (fields.length !== table.length) {
    throw new BadRequest("request", `${request.length} elements, not ${table.length + 2}`);
  }
  table.forEach(([field, check], index) => check(fields[index], typed[field] ?? field));
  if (op === Op.LIST)
    (fields[0] === ListBy.SESSION ? number : text(0, Limits.RESOURCE_SIZE_MAX))(
      fields[1],
      typed.what ?? "what",
    );
  if (op === Op.WATCH && !fields[1]) resource(fields[2], "name");
  if ((op === Op.HELLO || op === Op.LINK) && fields[1] < fields[0]) {
    throw new BadRequest("version_max", `${fields[1]} is below version_min ${fields[0]}`);
  }
}
