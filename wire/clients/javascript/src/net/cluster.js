/**
 * The way to the cluster: which node to talk to, following the leader, and asking until there is an
 * answer.
 */

import { setMaxListeners } from "node:events";
import { Backoff } from "../clock.js";
import { Connection } from "./connection.js";
import { Credential } from "./credential.js";
import { parseAddress } from "./dialer.js";
import { BadRequest, RaftlockError, Unauthenticated } from "../errors.js";
import { Op, Status } from "../wire/protocol.js";

const ANSWER_MS = 2_000;
const ANSWER_MS_MAX = 16_000;
const MOVE_MS_MIN = 1_000;
const MOVE_MS_MAX = 30_000;
/** After this many connections that led to no final answer, a shard may have moved or been replaced. */
const DIALS_BEFORE_REFETCH = 3;
const OTHER_SHARD = "other shard";
const NOT_FORMED = "its set of shards has not formed yet; every shard must be running";
/** Explanations of reasons of OVERLOADED. */
const OVERLOADS = new Map([
  ["version", "the cluster does not support this yet: upgrade all of its nodes"],
  [
    "unconfirmed",
    "all its nodes have restarted, and no other shard has confirmed that it was not replaced meanwhile. " +
      "Start the other shards, or see `raftlock shards confirm`",
  ],
]);

/**
 * @typedef {import("../wire/frames.js").Answer} Answer
 * @typedef {{id: number, nonce: Uint8Array, met?: (count: number) => void}} Attachable
 *
 * @typedef {object} Asked How an `ask` ended.
 * @property {Answer | undefined} answer what ended it: final, or a refusal that repeating does not change; else undefined
 * @property {Answer | undefined} last the answer to the last attempt
 * @property {number} sent when the attempt that was answered was sent
 * @property {number} [first] when the first attempt was sent; only of an `ask` that was answered
 * @property {number} attempts how many were sent
 * @property {Connection | undefined} connection
 *
 * @typedef {object} How
 * @property {number} until ask no longer than this
 * @property {Attachable} [session] attached first
 * @property {AbortSignal[]} [signals] end it
 * @property {(answer: Answer) => boolean} [settles] what else ends it
 */

/** Not final, and the same if repeated. @type {Set<number>} */
const REFUSED_AGAIN = new Set([
  Status.BAD_REQUEST,
  Status.QUOTA_EXCEEDED,
  Status.UNAUTHENTICATED,
  Status.FORBIDDEN,
]);

/** @param {Answer | undefined} answer */
const isUnattached = (answer) =>
  answer?.status === Status.BAD_REQUEST && !answer.final && answer.field === "session";

/** An AbortController whose signal any number of calls may listen to. */
export function sharedController() {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}

/**
 * @typedef {object} ClusterOptions
 * @property {import("./routes.js").Routes} routes
 * @property {import("./routes.js").Route} route the only cluster to talk to, once it is known
 * @property {import("../clock.js").Clock} clock
 * @property {() => number} random
 * @property {string} name
 * @property {string | import("./credential.js").KeyFunction | null} accessKey
 * @property {Pick<import("./dialer.js").Dialer, "connect" | "addressCount">} dialer
 * @property {(event: import("../wire/frames.js").ServerEvent) => void} onEvent
 * @property {() => void} onChange the connection is a new one, or was lost
 * @property {() => void} [onGone] no node of the cluster answers, and an endpoint leads to another
 * @property {boolean} [follows] whether to move to the leader
 */

export class Cluster {
  /** @param {ClusterOptions} options */
  constructor(options) {
    const { routes, route, clock, random, name, accessKey } = options;
    const { endpoints } = routes;
    const { dialer, onEvent, onChange, onGone = () => {}, follows = true } = options;
    if (endpoints.length === 0)
      throw new BadRequest("endpoints", "at least one host:port is required");
    endpoints.forEach(parseAddress);
    this.endpoints = endpoints;
    this.clock = clock;
    this.random = random;
    this.name = name;
    this.routes = routes;
    this.route = route;
    this.follows = follows;
    this.accessKey = accessKey;
    this.dialer = dialer;
    this.onEvent = onEvent;
    this.onChange = onChange;
    this.onGone = onGone;
    this.closing = sharedController();
    this.credential = new Credential(accessKey, clock, this.closing.signal);
    /** Ends the wait for a new token when the connection is no longer the current one. */
    this.refreshing = new AbortController();
    const reported = this.#reported.length;
    /** The address that was tried last. */
    this.turn = Math.floor(random() * (reported || endpoints.length)) - Math.sign(reported);
    /** Attempts to connect since the last final answer. */
    this.dials = 0;
    /** @type {Map<number, string>} */
    this.nodes = new Map();
    /** @type {Connection | undefined} */
    this.current = undefined;
    /**
     * All that are open: the current one, and those that still wait for answers.
     *
     * @type {Set<Connection>}
     */
    this.open = new Set();
    /** @type {Promise<Connection | undefined> | undefined} */
    this.connecting = undefined;
    /** Between connections that come to nothing. */
    this.pauses = new Backoff(random);
    this.dialAt = 0;
    /** Since when the current connection, or the last one, is used. */
    this.usedAt = 0;
    this.moveAt = 0;
    this.movePause = MOVE_MS_MIN;
    /** The last reason why a node could not be used, for people. */
    this.lastError = "";
    this.rejecting = sharedController();
  }

  /**
   * Aborts, with Unauthenticated as its reason, when the nodes next reject the access key. The client
   * goes on connecting, since the key may become valid: after that this is another signal.
   *
   * @returns {AbortSignal}
   */
  get rejected() {
    return this.rejecting.signal;
  }

  /** The addresses to try before the endpoints, which in a set are mostly those of other shards. */
  get #reported() {
    return this.routes.isSharded ? this.route.addresses : [];
  }

  get closed() {
    return this.closing.signal.aborted;
  }

  /**
   * Why a request has no final answer, for people. In a set, it names the shard.
   *
   * @param {Answer} [last] the last answer @param {string} [known] a better reason than the last connection's
   */
  why(last, known) {
    const unformed = this.route.clusterId === "" || last?.reason === "shards";
    const better = OVERLOADS.get(last?.reason) ?? known;
    const why = unformed ? NOT_FORMED : (better ?? (this.lastError || "no response"));
    return this.routes.isSharded ? `shard ${this.route.number}: ${why}` : why;
  }

  /**
   * A second way to the same cluster, which stays on whichever node it reaches.
   *
   * @param {Pick<Cluster, "onEvent" | "onChange">} listener @returns {Cluster}
   */
  another(listener) {
    const { routes, route, clock, random, name, accessKey, dialer } = this;
    const options = { routes, route, clock, random, name, accessKey, dialer, follows: false };
    return new Cluster({ ...options, ...listener });
  }

  /** @param {string} why */
  close(why) {
    this.closing.abort();
    this.refreshing.abort();
    for (const connection of [...this.open]) connection.close(why);
  }

  /**
   * Repeat a request, on any node, until an answer ends it, or a time, or a signal.
   *
   * @param {number} op @param {unknown[]} fields @param {How} how @returns {Promise<Asked>}
   */
  async ask(op, fields, { until, session, signals = [], settles = () => false }) {
    const pauses = new Backoff(this.random);
    let attempts = 0;
    let first = 0;
    for (;;) {
      const asked = await this.attempt(op, fields, { until, session, signals });
      if (attempts === 0) first = asked.sent;
      attempts += asked.attempts;
      const { answer } = asked;
      const again =
        !answer || isUnattached(answer) || !(answer.final || REFUSED_AGAIN.has(answer.status));
      if (answer && (!again || settles(answer))) return { ...asked, last: answer, first, attempts };
      const pause = Math.max(pauses.next(), answer?.retry_after_ms ?? 0);
      const left = until - this.clock.now();
      if (left > 0) await this.clock.sleep(Math.min(pause, left), this.closing.signal, ...signals);
      if (this.closed || this.clock.now() >= until || signals.some((signal) => signal.aborted)) {
        return { ...asked, answer: undefined, last: answer, attempts };
      }
    }
  }

  /**
   * Send a request once, over the connection of now or the next one.
   *
   * @param {number} op @param {unknown[]} fields @param {How} how @returns {Promise<Asked>}
   */
  async attempt(op, fields, { until, session, signals = [] }) {
    const none = {
      answer: undefined,
      last: undefined,
      sent: this.clock.now(),
      attempts: 0,
      connection: undefined,
    };
    const inTime = (/** @type {Promise<any>} */ promise) =>
      this.clock.within(promise, until - this.clock.now(), this.closing.signal, ...signals);
    const connection = this.current ?? (await inTime(this.connected()));
    if (!connection) return none;
    if (session) {
      const known = this.#attach(connection, session);
      const attached = known instanceof Promise ? await inTime(known) : known;
      // Of an attach that failed for good the request is told that there is no session: rules R9,
      // L11.
      if (attached?.status === Status.SESSION_EXPIRED || attached?.status === Status.FORBIDDEN) {
        return { ...none, answer: { status: Status.SESSION_EXPIRED, final: true }, connection };
      }
      if (attached?.status === Status.OVERLOADED) return { ...none, answer: attached };
      if (attached?.status !== Status.OK) return none;
      session.met?.(attached.count);
    }
    if (connection.closed || signals.some((signal) => signal.aborted)) return none;
    const sent = this.clock.now();
    const request = this.#request(connection, op, fields, until);
    // Once overdue, a request watches `until` by itself. It also ends when the client closes.
    const left = until - sent > this.#answerMs ? Number.POSITIVE_INFINITY : until - sent;
    const answer = await this.clock.within(request, left, ...signals);
    if (session && isUnattached(answer)) connection.attached.delete(session.id);
    if (answer && op === Op.OPEN_SESSION && answer.status === Status.OK) {
      connection.attached.set(answer.session, answer);
    }
    return { answer, last: answer, sent, attempts: 1, connection };
  }

  /**
   * Send a request, and leave a node that knows no leader, or that does not answer, also if its
   * caller was less patient. A silent node may only be slow, so it is used again if it answers
   * before any other does.
   *
   * @param {Connection} connection @param {number} op @param {unknown[]} fields @param {number} until
   */
  async #request(connection, op, fields, until) {
    let isLate = false;
    const [sent, ms] = [this.clock.now(), this.#answerMs];
    const answer = await connection.request(op, fields, ms, () => {
      isLate = true;
      if (op === Op.RENEW || op === Op.KEEP_ALIVE) this.#expectDelay(ms);
      this.abandon(connection, "no response");
      return this.clock.within(this.connected(), until - this.clock.now(), this.closing.signal);
    });
    if (answer && op !== Op.ATTACH) this.#expectDelay(this.clock.now() - sent);
    if (answer?.final) this.dials = 0;
    if (answer?.status === Status.NO_QUORUM) this.abandon(connection, answer.why ?? "no response");
    else if (answer && isLate && !this.current && !connection.closed) this.#use(connection);
    return answer;
  }

  /** It grows while answers are slow. Otherwise the client would abandon every renewal. */
  #answerMs = ANSWER_MS;

  /** @param {number} ms */
  #expectDelay(ms) {
    this.#answerMs = Math.min(Math.max(2 * ms, ANSWER_MS), ANSWER_MS_MAX);
  }

  /** Go on to another node, unless that has happened. @param {Connection} connection @param {string} why */
  abandon(connection, why) {
    if (this.current !== connection) return;
    this.lastError = `${connection.address}: ${why}`;
    this.#retire(connection);
  }

  /**
   * @param {Connection} connection
   * @param {Attachable} session
   * @returns {Answer | Promise<Answer | undefined>}
   */
  #attach(connection, session) {
    const known = connection.attached.get(session.id);
    if (known) return known;
    const fields = [session.id, session.nonce];
    const attach = this.#request(connection, Op.ATTACH, fields, Infinity).then((answer) => {
      if (answer?.status === Status.OK) connection.attached.set(session.id, answer);
      else connection.attached.delete(session.id);
      return answer;
    });
    connection.attached.set(session.id, attach);
    return attach;
  }

  /** @returns {Promise<Connection | undefined>} undefined once the client is closed */
  connected() {
    if (this.current) return Promise.resolve(this.current);
    this.connecting ??= this.#connect().finally(() => {
      this.connecting = undefined;
    });
    return this.connecting;
  }

  async #connect() {
    const early = this.dialAt - this.clock.now();
    if (early > 0) await this.clock.sleep(early, this.closing.signal);
    /** @type {Unauthenticated | undefined} */
    let rejection;
    let failed = 0;
    let tried = 0;
    const { credential } = this;
    while (!this.closed && !this.current) {
      if (credential.isStale && !(await credential.update())) {
        this.lastError = credential.lastError;
        await this.clock.sleep(this.pauses.next(), this.closing.signal);
        continue;
      }
      if (this.closed) break;
      const { route } = this;
      if ((this.dials += 1) > DIALS_BEFORE_REFETCH || route.clusterId === "")
        this.routes.refetch(route, this.#probe);
      if (route.clusterId === "") {
        await this.clock.sleep(this.pauses.next(), this.closing.signal);
        continue;
      }
      const addresses = [...new Set([...this.#reported, ...this.endpoints, ...route.addresses])];
      this.turn = (this.turn + 1) % addresses.length;
      const dialed = await this.#dial(addresses[this.turn]);
      if (dialed instanceof Connection) {
        if (this.current) dialed.close("the previous node has answered");
        else this.#use(dialed);
      }
      if (dialed instanceof Connection || this.current) break;
      // Every address is tried first, since one wrong endpoint does not mean that the cluster is gone.
      if ((tried += 1) >= addresses.length && this.routes.leadsElsewhere) this.onGone();
      if (dialed === OTHER_SHARD) {
        // Most endpoints of a large set are those of other shards, so one pause serves a whole round.
        if (this.turn === 0) await this.clock.sleep(this.pauses.next(), this.closing.signal);
        continue;
      }
      rejection = dialed ?? rejection;
      if (rejection) {
        // Every address is tried first: the access file of one node may lag behind.
        failed += 1;
        const count = addresses.reduce((sum, each) => sum + this.dialer.addressCount(each), 0);
        if (failed === count || (failed > count && dialed)) this.#reject(rejection);
      }
      await this.clock.sleep(this.pauses.next(), this.closing.signal);
    }
    return this.current;
  }

  /** @param {Unauthenticated} error */
  #reject(error) {
    const { rejecting } = this;
    this.rejecting = sharedController();
    rejecting.abort(error);
  }

  /** A connection only for the map in its HELLO. @type {import("./routes.js").Dial} */
  #probe = async (address, clusterId) => {
    const connection = this.#openTo(address);
    if (connection instanceof Error) return undefined;
    const how = { clusterId, accessKey: this.credential.key, name: this.name, ms: ANSWER_MS };
    return await connection.hello(how).then(
      () => connection,
      () => undefined,
    );
  };

  /** @param {string} address @returns {Connection | Error} */
  #openTo(address) {
    const listener = {
      onEvent: this.onEvent,
      onLeader: (/** @type {number} */ leaderId, /** @type {Connection} */ from) =>
        this.#follow(leaderId, from),
      onClose: (/** @type {Connection} */ ended) => {
        this.open.delete(ended);
        if (this.current !== ended) return;
        this.lastError = `${ended.address}: ${ended.why}`;
        this.#leave();
      },
    };
    let connection;
    try {
      connection = new Connection(address, this.clock, listener, (to) => this.dialer.connect(to));
    } catch (error) {
      // The caller's own `connect` threw. Nobody waits here who could catch it: the process would end.
      return /** @type {Error} */ (error);
    }
    this.open.add(connection);
    return connection;
  }

  /**
   * @param {string} address @param {string | null} accessKey
   * @returns {Promise<Connection | Unauthenticated | typeof OTHER_SHARD | undefined>}
   */
  async #dial(address, accessKey = this.credential.key) {
    const connection = this.#openTo(address);
    if (connection instanceof Error) {
      this.lastError = `${address}: ${connection.message}`;
      return undefined;
    }
    try {
      const { route, name } = this;
      await connection.hello({ clusterId: route.clusterId, accessKey, name, ms: ANSWER_MS });
      this.credential.accepted(accessKey, connection.lifetime);
      if (!this.routes.admit(route, connection)) connection.close("it is of another cluster");
      return this.closed || connection.closed ? undefined : connection;
    } catch (error) {
      if (!(error instanceof RaftlockError)) throw error;
      if (connection.foreign && this.routes.isSharded) {
        this.lastError ||= error.message;
        return OTHER_SHARD;
      }
      this.lastError = error.message;
      this.routes.leadsElsewhere ||= connection.foreign && this.endpoints.includes(address);
      if (!(error instanceof Unauthenticated) || this.credential.rejected(accessKey))
        return undefined;
      const { lastError } = this.credential;
      return lastError ? new Unauthenticated(`${error.message}; ${lastError}`) : error;
    }
  }

  /** @param {Connection} connection */
  #use(connection) {
    this.nodes = new Map(connection.nodes);
    const before = this.current;
    this.current = connection;
    this.usedAt = this.clock.now();
    if (before) this.#retire(before);
    this.refreshing.abort();
    if (this.credential.canBeRefreshed) this.#refresh(connection);
    this.onChange();
    return connection;
  }

  /**
   * Replace a connection before its token expires, but only with one that the node has accepted.
   *
   * @param {Connection} old
   */
  async #refresh(old) {
    this.refreshing = new AbortController();
    const { signal } = this.refreshing;
    for (let key; (key = await this.credential.successor(signal));) {
      const dialed = await this.#dial(old.address, key);
      if (!(dialed instanceof Connection)) continue;
      if (signal.aborted) dialed.close("switched to another node");
      else this.#use(dialed);
      return;
    }
  }

  /**
   * Send nothing more over a connection, and close it when what it carries is answered or given up.
   *
   * @param {Connection} connection
   */
  #retire(connection) {
    if (this.current === connection) this.#leave();
    this.clock
      .sleep(ANSWER_MS, this.closing.signal)
      .then(() => this.connecting)
      .then(() => this.current === connection || connection.close("switched to another node"));
  }

  /**
   * Without a connection no event arrives: who waits for one needs the next connection now, not at
   * its next request.
   */
  #leave() {
    const now = this.clock.now();
    // What served for a while is replaced at once. Nodes without a leader are left with their first
    // answer: without a pause each request that is repeated would open a connection.
    if (now >= this.usedAt + MOVE_MS_MIN) this.pauses = new Backoff(this.random);
    else this.dialAt = now + this.pauses.next();
    this.current = undefined;
    this.refreshing.abort();
    if (!this.closed) this.onChange();
  }

  /** @param {number} leaderId @param {Connection} from */
  #follow(leaderId, from) {
    if (!this.follows) return;
    const address = this.nodes.get(leaderId);
    const now = this.clock.now();
    if (from !== this.current || leaderId === from.nodeId || !address || now < this.moveAt) return;
    // An address that cannot be reached from here is tried more and more rarely; the follower
    // passes requests on.
    this.moveAt = now + this.movePause;
    this.#dial(address).then((dialed) => {
      const connection = dialed instanceof Connection ? dialed : undefined;
      this.movePause = connection ? MOVE_MS_MIN : Math.min(this.movePause * 2, MOVE_MS_MAX);
      if (connection && from === this.current) this.#use(connection);
      else connection?.close("switched to another node");
    });
  }
}
