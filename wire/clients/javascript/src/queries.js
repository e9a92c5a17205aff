/** Requests that need no session: asking once, and reading pages of holders and waiters. */

import { BadRequest, ClientClosed, Unavailable } from "./errors.js";
import { limitOf, publicForcing, publicInfo } from "./infos.js";
import { forbidden, isForbidden, Limits, ListBy, Op, Status } from "./wire/protocol.js";
import { quotaError } from "./quotas.js";
import { bool, checkRequest, int } from "./wire/requests.js";

/**
 * @typedef {import("./client.js").Client} Client
 * @typedef {import("./wire/frames.js").Answer} Answer
 */

/** What a caller calls the fields of a request. */
const TYPED = { resource: "name" };
const LISTS = {
  prefix: ListBy.HOLDERS_BY_PREFIX,
  owner: ListBy.HOLDERS_BY_OWNER,
  session: ListBy.SESSION,
};

/**
 * The error for an answer that refuses any kind of request, or undefined.
 *
 * @param {Answer | undefined} answer
 */
export function refusalOf(answer) {
  if (!answer) return undefined;
  if (answer.status === Status.BAD_REQUEST) return new BadRequest(answer.field, answer.problem);
  if (answer.status === Status.QUOTA_EXCEEDED) return quotaError(answer);
  return isForbidden(answer) ? forbidden(answer) : undefined;
}

/** @param {Client} client @returns {import("./router.js").Patience} */
export function patienceOf({ clock, timeout }) {
  return { until: clock.now() + timeout, failure: `the request timed out after ${timeout} ms` };
}

/**
 * Ask until the answer is final, for at most the client's `timeout`.
 *
 * @param {Client} client @param {number} op @param {unknown[]} fields
 * @param {object} [how]
 * @param {Record<string, string>} [how.typed] what the caller calls the fields
 * @param {() => number} [how.where] the shard; by default that of the name in the first field
 * @param {import("./router.js").Patience} [how.patience]
 * @returns {Promise<Answer>}
 */
export async function ask(client, op, fields, how = {}) {
  const { router, only } = client;
  const { typed = TYPED, patience = patienceOf(client) } = how;
  const { where = () => router.numberOf(/** @type {string} */ (fields[0]), only) } = how;
  checkRequest([op, 1, ...fields], typed);
  return await router.on(where, patience, ({ cluster }) =>
    askCluster(router, cluster, op, fields, patience),
  );
}

/**
 * @param {import("./router.js").Router} router @param {import("./net/cluster.js").Cluster} cluster
 * @param {number} op @param {unknown[]} fields @param {import("./router.js").Patience} patience
 */
async function askCluster(router, cluster, op, fields, { until, failure }) {
  const { rejected } = cluster;
  const { answer, last, attempts } = await cluster.ask(op, fields, { until, signals: [rejected] });
  // One that was sent before may have had its effect.
  if (rejected.aborted && attempts === 0) throw rejected.reason;
  const refusal = refusalOf(answer);
  if (refusal) throw refusal;
  if (answer?.final) return answer;
  if (router.closed) throw new ClientClosed("the client was closed during the call");
  throw quotaError(last) ?? new Unavailable(`${failure}: ${cluster.why(last)}`);
}

/**
 * The first holders and waiters of a name, with the totals of the first page.
 *
 * @param {Client} client @param {string} name @param {import("./client.js").GetOptions} options
 * @returns {Promise<{totals: Record<string, any>, infos: Record<string, any>[], complete: boolean}>}
 */
export async function readName(client, name, { stale = false, maxEntries = Limits.LIST_PAGE_MAX }) {
  if (maxEntries !== Number.POSITIVE_INFINITY)
    int(1, Limits.NUMBER_MAX, " (or Infinity)")(maxEntries, "maxEntries");
  /** By the acquire's key, because a waiter can be on two pages. */
  const infos = new Map();
  let totals;
  let cursor = "";
  do {
    const size = Math.min(maxEntries - infos.size, Limits.LIST_PAGE_MAX);
    const page = await ask(client, Op.DESCRIBE, [name, cursor, size, stale]);
    totals ??= page;
    for (const info of page.infos) infos.set(`${info.session}:${info.slot}:${info.n}`, info);
    ({ cursor } = page);
  } while (cursor !== "" && infos.size < maxEntries);
  return { totals, infos: [...infos.values()], complete: cursor === "" };
}

/**
 * @param {Client} client @param {string} name @param {import("./client.js").GetOptions} options
 * @returns {Promise<import("./client.js").Description>}
 */
export async function describe(client, name, options) {
  const { totals, infos, complete } = await readName(client, name, options);
  const all = infos.map(publicInfo);
  return {
    name,
    holders: all.filter((info) => info.state !== "waiting"),
    queue: all.filter((info) => info.state === "waiting"),
    complete,
    holderCount: totals.holders,
    waiters: totals.waiters,
    totalWeight: totals.weight,
    smallestLimit: limitOf(totals.limit),
    forcings: totals.forcings.map(publicForcing),
  };
}

/**
 * @param {Client} client @param {import("./client.js").ListOptions} options
 * @returns {AsyncGenerator<import("./infos.js").LockInfo, void, void>}
 */
export async function* list(client, options) {
  const { prefix, owner, session, waiting = false, stale = false } = options;
  const { pageSize = Limits.LIST_PAGE_MAX } = options;
  const given = Object.entries({ prefix, owner, session }).filter(([, what]) => what !== undefined);
  if (given.length > 1) throw new BadRequest("by", "pass at most one of prefix, owner and session");
  const [filter, what] = /** @type {[keyof typeof LISTS, unknown]} */ (given[0] ?? ["prefix", ""]);
  bool(waiting, "waiting");
  if (waiting && filter !== "owner")
    throw new BadRequest("waiting", "needs owner; get shows the waiters of a name");

  const by = waiting ? ListBy.WAITERS_BY_OWNER : LISTS[filter];
  const typed = { what: filter, limit: "pageSize" };
  checkRequest([Op.LIST, 1, by, what, "", pageSize, stale], typed);
  const { router, only } = client;
  const first = patienceOf(client);
  await router.discover(first);
  const numbers = router.numbersOf(prefix ?? "", only);
  if (filter === "session" && numbers.length > 1)
    throw new BadRequest("session", "each shard numbers its own sessions; use shard(n).list");

  const listOf = async function* (/** @type {number} */ number) {
    let cursor = "";
    do {
      const patience = cursor === "" ? first : patienceOf(client);
      const fields = [by, what, cursor, pageSize, stale];
      const answer = await ask(client, Op.LIST, fields, { typed, patience, where: () => number });
      for (const info of answer.infos) yield publicInfo(info);
      ({ cursor } = answer);
    } while (cursor !== "");
  };
  yield* byName(numbers.map(listOf));
}

/**
 * Merge lists in the order of the names' UTF-8 bytes, as a node sorts them. It yields nothing until
 * every list has begun, so a shard that is down fails the call at its start.
 *
 * @template {{name: string}} T
 * @param {AsyncGenerator<T, void, void>[]} lists @returns {AsyncGenerator<T, void, void>}
 */
async function* byName(lists) {
  const headOf = async (/** @type {AsyncGenerator<T, void, void>} */ rest) => {
    const { value } = await rest.next();
    return value ? [{ value, key: Buffer.from(value.name), rest }] : [];
  };
  const heads = (await Promise.all(lists.map(headOf))).flat();
  while (heads.length > 1) {
    const [{ value, rest }] = heads.sort((x, y) => x.key.compare(y.key));
    yield value;
    heads.splice(0, 1, ...(await headOf(rest)));
  }
  for (const { value, rest } of heads) {
    yield value;
    yield* rest;
  }
}
