// The errors for refusals that name a quota.

import { QuotaExceeded } from "./errors.js";
import { Status } from "./wire/protocol.js";

const OF_PRINCIPAL = "principal_";
/** This quota is a reason of OVERLOADED, so a request is retried until its timeout. */
const RATE = "principal_requests_per_second";

/**
 * The error for an answer that names a quota, or undefined.
 *
 * @param {import("./wire/frames.js").Answer | undefined} answer @param {string} [what] was refused
 */
export function quotaError(answer, what) {
  const isRate = answer?.status === Status.OVERLOADED && answer.reason === RATE;
  if (!isRate && answer?.status !== Status.QUOTA_EXCEEDED) return undefined;
  const [quota, limit] = isRate ? [RATE, answer.rate_max] : [answer.quota, answer.quota_max];
  const why = quota?.startsWith(OF_PRINCIPAL)
    ? `the request exceeds this principal's quota ${quota.slice(OF_PRINCIPAL.length)} = ${limit}`
    : `the ${quota} quota of ${limit} is used up`;
  return new QuotaExceeded(what ? `${what}: ${why}` : why, { quota, limit });
}
