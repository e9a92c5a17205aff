/**
 * A client's API key or JWT: text, a file or a function, and when to ask for a new one.
 *
 * The function may be slow, so it is not called on the way to another node while the last token is
 * good: a failover must not wait for an identity provider.
 */

import fs from "node:fs";
import path from "node:path";
import { BadRequest } from "../errors.js";
import { Limits } from "../wire/protocol.js";

/** The least time between calls while the function gives nothing that a node accepts. */
const ASK_PAUSE_MS = 500;
/** After this long, a connection is attempted with the previous token, while the call continues. */
const ASK_WAIT_MS = 1_000;
const ASK_TIMEOUT_MS = 30_000;
const SHAPE = `an API key or JWT is 1 to ${Limits.AUTH_SIZE_MAX} bytes`;

/** @typedef {() => string | Promise<string>} KeyFunction */

/** A key without what a file adds around it. @param {unknown} text @param {string} field */
export function checkedKey(text, field) {
  const key = typeof text === "string" ? text.trim() : "";
  if (key === "" || Buffer.byteLength(key) > Limits.AUTH_SIZE_MAX)
    throw new BadRequest(field, SHAPE);
  return key;
}

/**
 * A function that returns what a file holds now, or its previous key while it is being rewritten.
 *
 * @param {string | URL} file @param {string} field the option or variable that named it
 * @returns {KeyFunction}
 * @throws {BadRequest} if it cannot be used now
 */
export function keyFile(file, field) {
  if (typeof file !== "string" && !(file instanceof URL))
    throw new BadRequest(field, "must be a path");
  // Links stay unresolved, since Kubernetes replaces them.
  const place = typeof file === "string" ? path.resolve(file) : file;
  let text;
  try {
    text = fs.readFileSync(place, "utf8");
  } catch (error) {
    const isKey = /^(eyJ|raftlock_)/.test(String(file));
    throw new BadRequest(
      field,
      isKey ? "expected a path, not a key" : /** @type {Error} */ (error).message,
    );
  }
  let key = checkedKey(text, field);
  return async () => {
    try {
      // A pipe can be read only once.
      if ((await fs.promises.stat(place)).isFile())
        key = checkedKey(await fs.promises.readFile(place, "utf8"), field);
    } catch {
      // The node says so if the previous key is no longer good.
    }
    return key;
  };
}

/** The one of a client's two options that is given. @param {import("../client.js").ClientOptions} options */
export function accessKeyOf({ accessKey, accessKeyFile }) {
  if (accessKeyFile === undefined)
    return typeof accessKey === "string" ? accessKey.trim() : (accessKey ?? null);
  if (accessKey !== undefined)
    throw new BadRequest("accessKeyFile", "cannot be given together with accessKey");
  return keyFile(accessKeyFile, "accessKeyFile");
}

export class Credential {
  #source;
  #key;
  /** What the function last returned. @type {string | null} */
  #latest = null;
  #isAccepted = false;
  #goodUntil = Number.NEGATIVE_INFINITY;
  #askableAt = Number.NEGATIVE_INFINITY;
  /** @type {Promise<void> | undefined} */
  #asking;
  /** Why the function has given no key, for people. */
  lastError = "";

  /**
   * @param {string | KeyFunction | null} source @param {import("../clock.js").Clock} clock
   * @param {AbortSignal} closing
   */
  constructor(source, clock, closing) {
    this.#source = typeof source === "function" ? source : undefined;
    this.#key = typeof source === "function" ? null : source;
    this.clock = clock;
    this.closing = closing;
  }

  /** The key for a new connection. */
  get key() {
    return this.#key;
  }

  /** Whether there is a function, and `update` must be called before `key` is used. */
  get isStale() {
    return this.#source !== undefined && this.clock.now() >= this.#goodUntil;
  }

  /** Whether the key expires, and there is a function to replace it. */
  get canBeRefreshed() {
    return this.#source !== undefined && this.#goodUntil < Number.POSITIVE_INFINITY;
  }

  /** Replace a stale key. @returns {Promise<boolean>} whether there is any key to try */
  async update() {
    if (this.#isAccepted || this.clock.now() >= this.#askableAt) {
      this.#isAccepted = false;
      await this.clock.within(this.#ask(), ASK_WAIT_MS, this.closing);
    }
    this.#key = this.#latest;
    return this.#key !== null;
  }

  /**
   * Wait for a different token, asking whenever half of the remaining lifetime has passed.
   *
   * @param {AbortSignal} signal @returns {Promise<string | undefined>} undefined once it aborts
   */
  async successor(signal) {
    for (;;) {
      const pause = Math.max((this.#goodUntil - this.clock.now()) / 2, ASK_PAUSE_MS);
      await this.clock.sleep(pause, signal);
      if (!signal.aborted) await this.#ask();
      if (signal.aborted) return undefined;
      if (this.#latest !== null && this.#latest !== this.#key) return this.#latest;
    }
  }

  /** @param {string | null} key @param {number} lifetime milliseconds, by the node's clock */
  accepted(key, lifetime) {
    this.#key = key;
    this.#isAccepted = true;
    this.#goodUntil = this.clock.now() + lifetime;
  }

  /** A node has rejected a key. @param {string | null} key @returns {boolean} whether it may merely be out of date */
  rejected(key) {
    if (key !== this.#key) return true;
    this.#goodUntil = Number.NEGATIVE_INFINITY;
    return this.#source !== undefined && this.#isAccepted;
  }

  #ask() {
    this.#asking ??= this.clock.within(this.#call(), ASK_TIMEOUT_MS, this.closing).then(() => {
      this.#asking = undefined;
      this.#askableAt = this.clock.now() + ASK_PAUSE_MS;
    });
    return this.#asking;
  }

  async #call() {
    this.lastError ||= "the accessKey function has not returned yet";
    const source = /** @type {KeyFunction} */ (this.#source);
    try {
      this.#latest = checkedKey(await source(), "its result");
      this.lastError = "";
    } catch (error) {
      this.lastError = `the accessKey function failed: ${error}`;
    }
  }
}
