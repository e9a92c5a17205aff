/**
 * One TCP connection: HELLO, requests by id, answers, events. It retries nothing and knows no other
 * node.
 */

import { afterReading } from "../clock.js";
import { Dialer } from "./dialer.js";
import { ProtocolError, RaftlockError, Unauthenticated } from "../errors.js";
import { decodeFrame, encodeFrames, FrameReader, namedAnswer, namedEvent } from "../wire/frames.js";
import { Event, Limits, Op, Status, VERSION } from "../wire/protocol.js";
import { checkRequest } from "../wire/requests.js";

/**
 * @typedef {import("../wire/frames.js").Answer} Answer
 * @typedef {import("../wire/frames.js").ServerEvent} ServerEvent
 * @typedef {{op: number, resolve: (answer: Answer | undefined) => void}} Waiting
 * @typedef {object} Listener
 * @property {(event: ServerEvent) => void} onEvent
 * @property {(leaderId: number, connection: Connection) => void} onLeader
 * @property {(connection: Connection) => void} onClose
 */

export class Connection {
  /**
   * @param {string} address @param {import("../clock.js").Clock} clock @param {Listener} listener
   * @param {(address: string) => import("node:stream").Duplex} [connect]
   */
  constructor(address, clock, listener, connect = (to) => new Dialer().connect(to)) {
    this.address = address;
    this.clock = clock;
    this.listener = listener;
    this.closed = false;
    this.nodeId = 0;
    this.clusterId = "";
    /** @type {[number, string][]} */
    this.nodes = [];
    /** Of a sharded cluster. @type {import("../wire/frames.js").ShardMap | undefined} */
    this.set = undefined;
    /** The node refused HELLO because it belongs to another cluster. */
    this.foreign = false;
    this.requestsMax = Limits.REQUESTS_PER_CONNECTION_MAX;
    this.slotsMax = Limits.SLOTS_MAX;
    /** How long the node will accept the token of its HELLO, in milliseconds. */
    this.lifetime = Number.POSITIVE_INFINITY;
    /** Why it ended, for people. */
    this.why = "";
    /**
     * Sessions attached here, or on their way to it.
     *
     * @type {Map<number, Answer | Promise<Answer | undefined>>}
     */
    this.attached = new Map();
    /** @type {Map<number, Waiting>} */
    this.waiting = new Map();
    /** @type {unknown[][]} */
    this.outbox = [];
    this.lastId = 0;
    this.reader = new FrameReader();
    this.socket = connect(address);
    this.socket.on("data", (chunk) => this.#read(chunk));
    this.socket.on("error", (error) => {
      this.why ||= error.message;
    });
    this.socket.on("close", () => this.close("the connection was lost"));
  }

  /**
   * Say HELLO, and learn the version, the cluster and its nodes.
   *
   * @param {{clusterId: string | null, accessKey?: string | null, name: string, ms: number}} how
   * @throws {RaftlockError} if this node does not serve; the connection is closed then. Unauthenticated: it does not know the access key
   */
  async hello({ clusterId, accessKey = null, name, ms }) {
    const fields = [VERSION, VERSION, clusterId, accessKey, name];
    const answer = await this.request(Op.HELLO, fields, ms);
    if (answer?.status === Status.OK) {
      this.nodeId = answer.node_id;
      this.clusterId = answer.cluster_id;
      this.nodes = answer.nodes;
      this.set = answer.shards;
      this.requestsMax = answer.bounds?.requests_max ?? this.requestsMax;
      this.slotsMax = answer.bounds?.slots_max ?? this.slotsMax;
      this.lifetime = answer.bounds?.token_expires_in_ms ?? this.lifetime;
      return;
    }
    this.foreign = answer?.status === Status.BAD_REQUEST && answer.field === "cluster_id";
    if (answer?.status === Status.UNSUPPORTED_VERSION) {
      this.close(
        `the node supports protocol versions ${answer.version_min} to ${answer.version_max}, but this client uses ${VERSION}`,
      );
    } else {
      this.close(answer?.problem ?? answer?.why ?? "no response to the handshake");
    }
    const Kind = answer?.status === Status.UNAUTHENTICATED ? Unauthenticated : RaftlockError;
    throw new Kind(`${this.address}: ${this.why}`);
  }

  /**
   * Send a request and wait for its answer. Requests of one turn of the event loop leave in one
   * frame.
   *
   * @param {number} op @param {unknown[]} fields @param {number} ms
   * @param {() => Promise<unknown>} [overdue] is called after `ms`, and the wait lasts until it resolves
   * @returns {Promise<Answer | undefined>} undefined: no answer came; the request may or may not have its effect
   * @throws {BadRequest} if a field is not what the protocol allows
   */
  async request(op, fields, ms, overdue = async () => {}) {
    const id = this.lastId + 1;
    const request = [op, id, ...fields];
    checkRequest(request);
    if (this.closed || this.waiting.size >= this.requestsMax) return undefined;
    this.lastId = id;
    /** @type {PromiseWithResolvers<Answer | undefined>} */
    const { promise: answered, resolve } = Promise.withResolvers();
    this.waiting.set(id, { op, resolve });
    if (this.outbox.push(request) === 1) setImmediate(() => this.#flush());
    const cancel = afterReading(this.clock, ms, () => overdue().then(() => resolve(undefined)));
    const answer = await answered;
    cancel();
    this.waiting.delete(id);
    return answer;
  }

  /** @param {string} why */
  close(why) {
    if (this.closed) return;
    this.closed = true;
    this.why ||= why;
    this.socket.destroy();
    for (const { resolve } of this.waiting.values()) resolve(undefined);
    this.waiting.clear();
    this.listener.onClose(this);
  }

  #flush() {
    const requests = this.outbox;
    this.outbox = [];
    if (!this.closed) this.socket.write(encodeFrames(requests));
  }

  /** @param {Buffer} chunk */
  #read(chunk) {
    if (this.closed) return;
    try {
      for (const payload of this.reader.feed(chunk)) {
        const { leaderId, messages } = decodeFrame(payload);
        for (const message of messages) this.#take(message);
        if (leaderId !== 0 && !this.closed) this.listener.onLeader(leaderId, this);
      }
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error;
      // A port for HTTP says "HTTP", which would be the size of a frame.
      this.close(this.nodeId === 0 ? "this is not a raftlock client port" : error.message);
    }
  }

  /** @param {any[]} message */
  #take(message) {
    const id = message[0];
    const waiting = this.waiting.get(id);
    if (waiting) return waiting.resolve(namedAnswer(waiting.op, message));
    if (id !== 0) return undefined; // An answer to an attempt that was given up.
    const event = namedEvent(message);
    if (event?.code === Event.GOODBYE) return this.close(`${event.goodbye}: ${event.why}`);
    if (event) return this.listener.onEvent(event);
    // An answer under id 0. Before HELLO is answered it is the answer to HELLO, which alone was
    // sent.
    const hello = this.waiting.get(1);
    if (hello?.op === Op.HELLO && message[1] === Status.BAD_REQUEST)
      hello.resolve(namedAnswer(Op.HELLO, message));
    return undefined;
  }
}
