/**
 * Which async functions are awaiting the running one.
 *
 * AsyncLocalStorage tells where a call was started, but timers, event handlers and promises that
 * nobody awaits inherit it too. Only V8's async stack trace tells who is waiting for the result. It
 * ends wherever that is in doubt, such as at a promise with two consumers.
 */

import { setImmediate } from "node:timers/promises";

const FRAMES_MAX = 256;

/**
 * The names of the async functions that await this call, directly or not, innermost first.
 *
 * @returns {Promise<(string | null)[]>}
 */
export async function awaiters() {
  // The callers reach their `await` only after this function has returned its promise.
  await setImmediate();
  const names = callSites()
    .filter((site) => site.isAsync())
    // Promise.any does not need this branch to finish.
    .map((site) => (isPromiseAny(site) ? undefined : site.getFunctionName()));
  const end = names.indexOf(undefined);
  return /** @type {(string | null)[]} */ (end === -1 ? names : names.slice(0, end));
}

/** @param {NodeJS.CallSite} site */
const isPromiseAny = (site) => site.getPromiseIndex() !== null && site.getFunctionName() === "any";

/** @returns {NodeJS.CallSite[]} */
function callSites() {
  const { prepareStackTrace, stackTraceLimit } = Error;
  // Reflect.set does not throw under --frozen-intrinsics. The trace is text then, and shows nobody.
  Reflect.set(
    Error,
    "prepareStackTrace",
    (/** @type {Error} */ _, /** @type {unknown} */ sites) => sites,
  );
  Reflect.set(Error, "stackTraceLimit", FRAMES_MAX);
  try {
    const { stack } = new Error();
    return Array.isArray(stack) ? stack : [];
  } finally {
    Reflect.set(Error, "prepareStackTrace", prepareStackTrace);
    Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  }
}
