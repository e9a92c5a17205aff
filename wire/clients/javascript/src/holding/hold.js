/** A minimum hold: a lease that begins as long as the hold, and is brought down to its TTL. */

import { Backoff } from "../clock.js";
import { Op, Status } from "../wire/protocol.js";

/**
 * Leave a long lease alone until it is about to end, then shorten it to `ttl`. Renewing it instead
 * would restart the whole hold.
 *
 * The client's deadline is 1% early, which for a long hold is more than `ttl`. So a change never
 * asks for less than the rest of the hold, and it can take several to reach `ttl`.
 *
 * @param {import("../net/cluster.js").Cluster} cluster @param {import("./lease.js").Lease} lease
 * @param {number} ttl @param {number} holdUntil
 * @returns {Promise<boolean>} whether the lease has that TTL now, and is to be renewed as usual
 */
export async function bringDown(cluster, lease, ttl, holdUntil) {
  const { clock } = cluster;
  const { signal } = lease;
  let pauses = new Backoff(cluster.random);
  let least = 0;
  while (lease.ttl > ttl) {
    const due = lease.deadline - (ttl * 2) / 3;
    await clock.sleep(Math.max(due - clock.now(), least), signal);
    if (!lease.held || lease.frozen) return false;
    const next = Math.max(ttl, Math.ceil(holdUntil - clock.now()));
    lease.shorten(next);
    const fields = [lease.name, lease.token, next, lease.rev];
    const how = { until: lease.deadline, signals: [signal] };
    const { answer, sent } = await cluster.attempt(Op.CHANGE_TTL, fields, how);
    if (answer?.status === Status.OK) pauses = new Backoff(cluster.random);
    // HELD: an earlier attempt took effect, at an unknown time. The next one restarts the lease.
    if (answer?.status === Status.HELD) lease.rev = answer.rev;
    else if (answer?.status === Status.ENDING) await learnWhoEnds(cluster, lease);
    else lease.renewed(answer, sent);
    least = Math.max(pauses.next(), answer?.retry_after_ms ?? 0);
  }
  return lease.held && !lease.frozen;
}

/**
 * Only the answer to a renewal says who is ending a lease. It extends nothing now.
 *
 * @param {import("../net/cluster.js").Cluster} cluster @param {import("./lease.js").Lease} lease
 */
async function learnWhoEnds(cluster, lease) {
  lease.freeze();
  const how = { until: lease.deadline, signals: [lease.signal] };
  const { answer, sent } = await cluster.ask(Op.RENEW, [[[lease.name, lease.token]]], how);
  lease.renewed(answer?.items?.[0], sent);
}
