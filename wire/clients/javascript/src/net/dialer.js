/** Sockets to nodes, over TCP or TLS. The addresses of a name take turns. */

import dns from "node:dns";
import net from "node:net";
import tls from "node:tls";
import { BadRequest } from "../errors.js";

/** @param {string} address `host:port`, or `[v6]:port` */
export function parseAddress(address) {
  const match = /^(?:\[([^\]]+)\]|([\p{L}\p{N}_.-]+)):(\d{1,5})$/u.exec(address);
  const port = Number(match?.[3]);
  if (!match || port < 1 || port > 65_535 || (match[1] && !net.isIPv6(match[1]))) {
    const hint = net.isIPv6(address)
      ? "write an IPv6 address in brackets, such as [::1]:7401"
      : "write it without http://, and with the client port (7401 by default)";
    throw new BadRequest(
      "endpoints",
      `${JSON.stringify(address)} is not host:port, such as 10.0.0.1:7401; ${hint}`,
    );
  }
  return { host: match[1] ?? match[2], port };
}

export class Dialer {
  /** By endpoint: how many addresses it had, and which came first. @type {Map<string, {count: number, first: string}>} */
  #last = new Map();
  #tls;

  /**
   * @param {import("node:tls").ConnectionOptions} [options] the nodes' `ca`; `cert` and `key` where clients must show one
   * @throws {BadRequest} for a certificate or a key that is none
   */
  constructor(options) {
    this.#tls = options && { ...options, secureContext: secureContextOf(options) };
  }

  /** @param {string} endpoint @returns {import("node:stream").Duplex} */
  connect(endpoint) {
    const to = { lookup: this.#lookup(endpoint), ...this.#tls, ...parseAddress(endpoint) };
    return (this.#tls ? tls.connect(to) : net.connect(to)).setNoDelay();
  }

  /** How many addresses an endpoint had when it was last resolved. @param {string} endpoint */
  addressCount(endpoint) {
    return this.#last.get(endpoint)?.count ?? 1;
  }

  /**
   * Node takes the first address that accepts the connection, and the kernel accepts connections for
   * a frozen process. So each attempt begins one address further on.
   *
   * @param {string} endpoint @returns {import("node:net").LookupFunction}
   */
  #lookup(endpoint) {
    return (host, options, done) =>
      dns.lookup(host, { ...options, all: true }, (error, found) => {
        if (error) return done(error, []);
        const before = this.#last.get(endpoint)?.first;
        const next = found.findIndex(({ address }) => address === before) + 1;
        const inTurn = [...found.slice(next), ...found.slice(0, next)];
        const [{ address, family }] = inTurn;
        this.#last.set(endpoint, { count: found.length, first: address });
        return options.all ? done(null, inTurn) : done(null, address, family);
      });
  }
}

/**
 * Read certificates and key once, before anything connects: there nobody would catch what is wrong with them.
 *
 * @param {import("node:tls").ConnectionOptions} options
 */
function secureContextOf(options) {
  // Node ignores a `ca` that is not PEM, and then distrusts every node.
  if ([options.ca ?? []].flat().some((ca) => !Buffer.from(ca).includes("-----BEGIN ")))
    throw new BadRequest("tls", "ca must be the contents of a PEM file, not its path");
  try {
    // Let an intermediate CA be a trust anchor. Requiring its root would also admit every other CA under that root.
    return options.secureContext ?? tls.createSecureContext({ allowPartialTrustChain: true, ...options });
  } catch (error) {
    throw new BadRequest("tls", /** @type {Error} */ (error).message);
  }
}
