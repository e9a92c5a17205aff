/** Frames: a length and a payload, in both directions, and what the messages in them are called. */

import { Encoder } from "@msgpack/msgpack";
import { decode } from "./decode.js";
import { ProtocolError } from "../errors.js";
import {
  answerFields,
  CHANGE_FIELDS,
  EVENT_FIELDS,
  FORCING_FIELDS,
  INFO_FIELDS,
  ITEM_FIELDS,
  Limits,
  OPTIONAL_FIELDS,
  ROUTE_FIELDS,
  SET_FIELDS,
  STEP_FIELDS,
} from "./protocol.js";

/**
 * @typedef {{status: number, final: boolean, [field: string]: any}} Answer
 * @typedef {{code: number, [field: string]: any}} ServerEvent
 * @typedef {{cluster_id: string, generation: number, addresses: string[]}} ShardRoute
 * @typedef {{set_id: string, shard: number, routes: ShardRoute[]}} ShardMap
 */

/** One for all requests, because each has a buffer of its own. */
const encoder = new Encoder();

/** @param {number} count */
function arrayHead(count) {
  return count < 16 ? Buffer.from([0x90 | count]) : Buffer.from([0xdc, count >> 8, count & 0xff]);
}

/**
 * Put requests into frames, as few as the limits allow.
 *
 * @param {unknown[][]} requests `[code, id, …fields]` each, checked @returns {Buffer}
 */
export function encodeFrames(requests) {
  /** @type {Uint8Array[]} */
  const frames = [];
  /** @type {Uint8Array[]} */
  let parts = [];
  let size = 0;
  const close = () => {
    const head = arrayHead(parts.length);
    const length = Buffer.alloc(Limits.FRAME_HEADER_SIZE);
    length.writeUInt32BE(head.length + size);
    frames.push(length, head, ...parts);
    parts = [];
    size = 0;
  };
  for (const request of requests) {
    const part = encoder.encode(request);
    // 3 bytes are the longest head of an array of so many messages.
    const full =
      parts.length === Limits.FRAME_MESSAGES_MAX || 3 + size + part.length > Limits.FRAME_SIZE_MAX;
    if (parts.length > 0 && full) close();
    parts.push(part);
    size += part.length;
  }
  if (parts.length > 0) close();
  return Buffer.concat(frames);
}

/** Cuts a stream into payloads. */
export class FrameReader {
  /** @param {number} sizeMax */
  constructor(sizeMax = Limits.ANSWER_FRAME_SIZE_MAX) {
    this.sizeMax = sizeMax;
    /** @type {Buffer[]} */
    this.chunks = [];
    this.size = 0;
  }

  /**
   * Take what arrived and return the payloads that are complete now.
   *
   * @param {Buffer} chunk @returns {Buffer[]} @throws {ProtocolError} for a frame above the limit
   */
  feed(chunk) {
    this.chunks.push(chunk);
    this.size += chunk.length;
    const payloads = [];
    for (
      let length = this.#length();
      length !== null && this.size >= 4 + length;
      length = this.#length()
    ) {
      const all = this.#joined();
      payloads.push(all.subarray(4, 4 + length));
      this.chunks = [all.subarray(4 + length)];
      this.size = this.chunks[0].length;
    }
    return payloads;
  }

  #joined() {
    if (this.chunks.length > 1) this.chunks = [Buffer.concat(this.chunks)];
    return this.chunks[0];
  }

  /** @returns {number | null} */
  #length() {
    if (this.size < Limits.FRAME_HEADER_SIZE) return null;
    if (this.chunks[0].length < Limits.FRAME_HEADER_SIZE) this.#joined();
    const length = this.chunks[0].readUInt32BE(0);
    if (length > this.sizeMax)
      throw new ProtocolError(`frame of ${length} bytes exceeds ${this.sizeMax}`);
    return length;
  }
}

/**
 * Decode a frame of the server.
 *
 * @param {Uint8Array} payload
 * @returns {{leaderId: number, messages: unknown[][]}} @throws {ProtocolError}
 */
export function decodeFrame(payload) {
  const value = decode(payload, 1 + Limits.FRAME_MESSAGES_MAX);
  if (!Array.isArray(value) || !Number.isSafeInteger(value[0]) || value[0] < 0) {
    throw new ProtocolError("malformed frame: expected [leader_id, message, …]");
  }
  const [leaderId, ...messages] = value;
  if (!messages.every((message) => Array.isArray(message) && Number.isSafeInteger(message[0]))) {
    throw new ProtocolError("malformed message: expected an array that starts with an ID");
  }
  return { leaderId, messages };
}

/**
 * What else would be a TypeError, which ends the process: nobody could catch it while a frame is read.
 *
 * @param {unknown} value
 * @param {string} what
 * @returns {any[]}
 */
function listed(value, what) {
  if (!Array.isArray(value)) throw new ProtocolError(`expected an array for ${what}`);
  return value;
}

/** @param {string[]} names @param {string} what @returns {(values: any) => unknown} */
const one = (names, what) => (values) => named(names, values, what);

/** @param {(values: any) => unknown} read @param {string} what @returns {(values: any) => unknown} */
const each = (read, what) => (values) => listed(values, what).map(read);

const namedInfo = one(INFO_FIELDS, "an info");
const namedForcing = one(FORCING_FIELDS, "a forcing");

/** How to read the elements that have elements of their own. @type {Map<string, (values: any) => unknown>} */
const NESTED = new Map(
  Object.entries({
    info: (/** @type {unknown} */ info) => (info === null ? null : namedInfo(info)),
    infos: each(namedInfo, "infos"),
    items: each(namedItem, "items"),
    nodes: each((node) => listed(node, "a node"), "nodes"),
    shards: namedSet,
    routes: each(one(ROUTE_FIELDS, "a shard"), "routes"),
    addresses: each(String, "addresses"),
    forcing: namedForcing,
    forcings: each(namedForcing, "forcings"),
    cycle: each(one(STEP_FIELDS, "a step"), "cycle"),
    changes: each(one(CHANGE_FIELDS, "a change"), "changes"),
  }),
);

/**
 * Name elements. Those that this client does not know are left out.
 *
 * @param {string[]} names
 * @param {unknown[]} values
 * @param {string} what
 * @returns {Record<string, any>}
 */
function named(names, values, what) {
  /** @type {Record<string, any>} */
  const record = {};
  const { length } = listed(values, what);
  if (length < names.length && !OPTIONAL_FIELDS.has(names[length])) {
    throw new ProtocolError(
      `${what} has ${values.length} fields, not ${names.length} (${names.join(", ")})`,
    );
  }
  for (let index = 0; index < length && index < names.length; index += 1) {
    const nested = NESTED.get(names[index]);
    record[names[index]] = nested ? nested(values[index]) : values[index];
  }
  return record;
}

/**
 * Name the elements of an answer, `[id, status, final, …]`.
 *
 * @param {number} op of the request @param {any[]} message @returns {Answer}
 */
export function namedAnswer(op, message) {
  const [, status, final, ...fields] = message;
  if (!Number.isSafeInteger(status) || typeof final !== "boolean") {
    throw new ProtocolError("malformed response: expected [id, status, final, …]");
  }
  return {
    status,
    final,
    ...named(answerFields(op, status), fields, `a response to request ${op}`),
  };
}

/** @param {any[]} values */
function namedSet(values) {
  const set = named(SET_FIELDS, values, "a set");
  if (!Number.isInteger(set.shard) || !set.routes[set.shard] || set.routes.length > Limits.SHARDS_MAX)
    throw new ProtocolError(`malformed set: shard ${set.shard} of ${set.routes.length}`);
  return set;
}

/** @param {any[]} item @returns {{status: number, [field: string]: any}} */
function namedItem(item) {
  const [status, ...fields] = listed(item, "an item");
  return { status, ...named(ITEM_FIELDS[status] ?? [], fields, "an item") };
}

/**
 * Name the elements of an event, `[0, code, …]`; null for one that this client does not know.
 *
 * @param {any[]} message @returns {ServerEvent | null}
 */
export function namedEvent([, code, ...fields]) {
  const names = EVENT_FIELDS[code];
  return names ? { code, ...named(names, fields, `event ${code}`) } : null;
}
