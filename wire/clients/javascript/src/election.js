/** Elections: an exclusive lock whose metadata has the leader's value, and a watch on it. */

import { BadRequest, ClientClosed, OutcomeUnknown, Unavailable } from "./errors.js";
import { Lock } from "./lock.js";
import { CAMPAIGN_OPTIONS, checkOptions, OBSERVE_OPTIONS } from "./options.js";
import { Op, State, Status } from "./wire/protocol.js";
import { ask, readName } from "./queries.js";
import { checkMetadata, shown } from "./wire/requests.js";

/**
 * @typedef {object} Leader
 * @property {string} value What it campaigned with or last proclaimed. Empty if it took the name as a plain lock.
 * @property {string} owner Its label.
 * @property {number} token The fencing token of its term.
 */

/**
 * @typedef {object} CampaignOptions
 * @property {number | undefined} [ttl] As for `acquire`. A leader that dies is replaced after this long.
 * @property {number | undefined} [wait] Milliseconds to wait to be elected. Default: `Infinity`.
 * @property {Readonly<Record<string, string>> | undefined} [metadata] Published beside the value, whose key is `value`.
 * @property {AbortSignal | undefined} [signal] Withdraws from the election, until the call has resolved.
 */

/**
 * The leader that a grant makes, if any. An offer's candidate may be gone.
 *
 * @param {{token: number, owner: string, metadata: Record<string, string> | null, limit: number, offer: boolean}} grant
 * @returns {Leader | null}
 */
function leaderOf({ token, owner, metadata, limit, offer }) {
  return limit === 1 && !offer ? { value: metadata?.value ?? "", owner, token } : null;
}

/** @param {Readonly<Record<string, string>> | null} metadata @param {string} value */
function withValue(metadata, value) {
  if (typeof value !== "string") throw new BadRequest("value", `${shown(value)} is not a string`);
  const all = { ...metadata, value };
  checkMetadata(all, "value");
  return all;
}

/** The leadership of an election, which is a lock. Release it to resign. */
export class Term extends Lock {
  /** @internal @type {Readonly<Record<string, string>> | null} */
  metadata = null;
  /** Numbers the changes, so that a delayed duplicate undoes none. @internal */
  serial = 0;

  /**
   * Publish a new value without giving up the leadership. Of concurrent calls, the last one made wins.
   *
   * @param {string} value
   * @returns {Promise<void>}
   * @throws {import("./errors.js").LockLost} The term is over, or is being ended by an administrator.
   * @throws {OutcomeUnknown} No node responded in time, and the value may have been published.
   */
  async proclaim(value) {
    const { lease } = this;
    const metadata = withValue(this.metadata, value);
    for (;;) {
      if (!lease.held) throw this.signal.reason;
      const serial = (this.serial += 1);
      const answer = await this.#change(serial, metadata);
      if (answer.status === Status.NOT_HELD) lease.gone(answer.forcing);
      else if (answer.status === Status.ENDING) throw lease.refusedAsEnding();
      else if (answer.status === Status.OK || serial < this.serial) return;
      // Another process that knows the token has used this number.
      else this.serial = answer.serial;
    }
  }

  /** @param {number} serial @param {Record<string, string>} metadata */
  async #change(serial, metadata) {
    try {
      return await ask(this.client, Op.CHANGE_METADATA, [this.name, this.token, serial, metadata]);
    } catch (cause) {
      if (!(cause instanceof Unavailable || cause instanceof ClientClosed)) throw cause;
      const message = `${this.name}: the value may or may not be published: ${cause.message}`;
      throw new OutcomeUnknown(message, { cause });
    }
  }
}

/** An election, as returned by `Client.election`. Candidates are elected in the order in which they came. */
export class Election {
  /** The name of its lock. @readonly */
  name;
  /** @internal */
  client;

  /** @internal @param {import("./client.js").Client} client @param {string} name */
  constructor(client, name) {
    this.client = client;
    this.name = name;
  }

  /**
   * Wait until elected. Stop acting as the leader when `term.signal` aborts. Throws what `acquire` throws.
   *
   *     await using term = await election.campaign("http://10.0.0.5:8080");
   *
   * @param {string} value What others see, such as this process's address.
   * @param {CampaignOptions} [options]
   * @returns {Promise<Term>}
   */
  async campaign(value, options = {}) {
    checkOptions(options, CAMPAIGN_OPTIONS, "campaign");
    const { wait = Number.POSITIVE_INFINITY, metadata: others = null } = options;
    checkMetadata(others, "metadata");
    const metadata = withValue(others, value);
    const { lease } = await this.client.acquire(this.name, { ...options, wait, metadata });
    return Object.assign(new Term(lease, this.client), { metadata });
  }

  /**
   * The current leader, or `null`. The read is linearizable.
   *
   * @returns {Promise<Leader | null>}
   */
  async leader() {
    const [info] = (await readName(this.client, this.name, { maxEntries: 1 })).infos;
    if (!info || info.state === State.WAITING) return null;
    const { info_token: token, owner, metadata, claim_limit: limit, offer } = info;
    return leaderOf({ token, owner, metadata, limit, offer });
  }

  /**
   * Yield the current leader or `null`, and then each change of the leader or its value. Like a
   * watch, it shows the past, and ends when the client is closed.
   *
   * @param {{signal?: AbortSignal | undefined}} [options]
   * @returns {AsyncGenerator<Leader | null, void, void>}
   */
  async *observe(options = {}) {
    checkOptions(options, OBSERVE_OPTIONS, "observe");
    /** @type {Leader | null} */
    let leader = null;
    /** @type {Leader | null | undefined} */
    let told;
    for await (const change of this.client.watch(this.name, options)) {
      // An exclusive grant is the name's only one, so any change of a grant tells who leads.
      if (change.kind === "reset" || change.kind === "ended") leader = null;
      else if (change.kind !== "synced") leader = leaderOf(change);
      if (change.kind === "reset" || change.kind === "holder") continue;
      if (told !== undefined && told?.token === leader?.token && told?.value === leader?.value)
        continue;
      told = leader;
      yield leader && { ...leader };
    }
  }
}
