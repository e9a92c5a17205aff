/** Runs a job to success once in each period. The cluster decides whether it is due (P8). */

import { Block } from "./holding/blocks.js";
import { Unavailable } from "./errors.js";
import { ask } from "./queries.js";
import { Op, Status } from "./wire/protocol.js";

/** @typedef {import("./lock.js").Lock} Lock */

/**
 * Call `work` if the job of a held lock is due, and record how it ended.
 *
 * @param {Lock} lock @param {number} period
 * @param {number} since when the caller asked, on the client's clock
 * @param {(lock: Lock) => unknown} work
 * @returns {Promise<boolean>} whether `work` was called
 */
export async function runIfDue(lock, period, since, work) {
  const waited = Math.round(lock.client.clock.now() - since);
  if (!(await askAsHolder(lock, Op.BEGIN_RUN, period, waited)).due) return false;
  try {
    await new Block(lock).run(work);
  } catch (error) {
    // Only the audit log needs it, and the job's own failure matters more.
    await askAsHolder(lock, Op.FINISH_RUN, period, 1).catch(() => {});
    throw error;
  }
  for (;;) {
    try {
      await askAsHolder(lock, Op.FINISH_RUN, period, 0);
      return true;
    } catch (error) {
      if (!(error instanceof Unavailable)) throw error;
    }
  }
}

/** @param {Lock} lock @param {number} op @param {number[]} fields */
async function askAsHolder(lock, op, ...fields) {
  const { lease } = lock;
  if (!lease.held) throw lock.signal.reason;
  const answer = await ask(lock.client, op, [lock.name, lock.token, ...fields]);
  if (answer.status === Status.ENDING) throw lease.refusedAsEnding();
  if (answer.status === Status.OK) return answer;
  lease.gone(answer.forcing);
  throw lock.signal.reason;
}
