/** A client's options from the environment variables that the command line reads. */

import fs from "node:fs";
import os from "node:os";
import { checkedKey, keyFile } from "./net/credential.js";
import { BadRequest } from "./errors.js";

/** @type {Record<string, number>} */
const UNIT_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };
const TERM = /(\d+(?:\.\d+)?|\.\d+) *(ms|[smhdw]) */g;
const TIMEOUT_MS_MIN = 100;
const TIMEOUT_MS_MAX = 600_000;

/**
 * Read what `given` leaves open. RAFTLOCK_ENDPOINTS is the default of every client.
 *
 * @param {import("./client.js").ClientOptions} given
 * @returns {import("./client.js").ClientOptions}
 * @throws {BadRequest} with the name of the variable
 */
export function withEnvironment(given) {
  const { timeout = timeoutOf(), tls = tlsOf() } = given;
  const { accessKey = given.accessKeyFile === undefined ? keyOf() : undefined } = given;
  return { ...given, timeout, tls, accessKey };
}

/** An empty variable counts as unset. @param {string} name */
const variable = (name) => process.env[name]?.trim() || undefined;

/** @param {string} name */
const pathOf = (name) => variable(name)?.replace(/^~(?=$|\/)/, () => os.homedir());

/** The contents of the file that a variable names. @param {string} name */
function fileOf(name) {
  const path = pathOf(name);
  try {
    return path === undefined ? undefined : fs.readFileSync(path, "utf8");
  } catch (error) {
    throw new BadRequest(name, /** @type {Error} */ (error).message);
  }
}

function timeoutOf() {
  const given = variable("RAFTLOCK_TIMEOUT");
  if (given === undefined) return undefined;
  // A bare number is seconds. A capital M could be months as well as minutes.
  const text = given.replace(/[SHDW]/g, (unit) => unit.toLowerCase()).replace(/^[\d.]+$/, "$&s");
  const ms = text.matchAll(TERM).reduce((sum, [, count, unit]) => sum + +count * UNIT_MS[unit], 0);
  if (text.replace(TERM, "") === "" && ms >= TIMEOUT_MS_MIN && ms <= TIMEOUT_MS_MAX) return ms;
  const problem = `${JSON.stringify(given)} is not a duration from 100ms to 10m, such as 5s`;
  throw new BadRequest("RAFTLOCK_TIMEOUT", problem);
}

function tlsOf() {
  const [ca, cert, key] = ["CA", "CERT", "KEY"].map((part) => {
    const name = `RAFTLOCK_TLS_${part}`;
    const pem = fileOf(name);
    if (pem?.includes("-----BEGIN ") === false)
      throw new BadRequest(name, `${variable(name)} is not a PEM file`);
    return pem;
  });
  if (!ca && (cert || key))
    throw new BadRequest(
      "RAFTLOCK_TLS_CA",
      "is needed with a client certificate, to verify the nodes",
    );
  if (!cert !== !key) {
    const missing = cert ? "RAFTLOCK_TLS_KEY" : "RAFTLOCK_TLS_CERT";
    throw new BadRequest(missing, "a client certificate and its key must be given together");
  }
  return ca ? { ca, cert, key } : undefined;
}

function keyOf() {
  const path = pathOf("RAFTLOCK_ACCESS_KEY_FILE");
  if (path !== undefined) return keyFile(path, "RAFTLOCK_ACCESS_KEY_FILE");
  const key = variable("RAFTLOCK_ACCESS_KEY");
  return key === undefined ? undefined : checkedKey(key, "RAFTLOCK_ACCESS_KEY");
}
