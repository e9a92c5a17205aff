/** `oncePer`, on a node that answers as the test says. */

import assert from "node:assert/strict";
import { BadRequest, LockLost } from "../src/index.js";
import { Op, Status } from "../src/wire/protocol.js";
import { grantAll, ruled, settled } from "./fake.js";

const { OK, NOT_HELD, UNKNOWN } = Status;
const HOUR = 3_600_000;

/** Return the outcome of a job, the exit codes that were sent, and the number of releases. */
async function attempt({ node, clock, client }, due, work, finished = [[OK, true]]) {
  grantAll(node);
  node.script[Op.BEGIN_RUN] = () => [OK, true, due, 0];
  node.script[Op.FINISH_RUN] = () => finished.shift();
  const outcome = await settled(clock, client.oncePer("x", HOUR, {}, work));
  return [outcome, node.asked(Op.FINISH_RUN).map((sent) => sent[3]), node.asked(Op.RELEASE).length];
}

ruled("a job that is due runs, and its success is sent until it is confirmed", async (it) => {
  const answers = [
    [UNKNOWN, false],
    [OK, true],
  ];
  assert.deepEqual(await attempt(it, true, () => {}, answers), [true, [0, 0], 1]);
  assert.equal(it.node.asked(Op.ACQUIRE)[0][6], HOUR);
});

ruled("a job whose period is done is skipped", async (it) => {
  assert.deepEqual(await attempt(it, false, assert.fail), [false, [], 1]);
});

ruled("a job that throws is reported as failed", async (it) => {
  const error = new Error("no report");
  assert.deepEqual(await attempt(it, true, () => Promise.reject(error)), [error, [1], 1]);
});

ruled("a generator has not done its work, so it is no success", async (it) => {
  const [error, codes] = await attempt(it, true, function* () {});
  assert.deepEqual([error.constructor, codes], [BadRequest, [1]]);
});

ruled("a success that comes after the lock has ended throws LockLost", async (it) => {
  const [error] = await attempt(it, true, () => {}, [[NOT_HELD, true, 0]]);
  assert.equal(error.constructor, LockLost);
});
