/**
 * `withLock` blocks: which of them enclose a call, and re-entry.
 *
 * A call is inside a block if it was started by the block's function and that function is awaiting
 * it. Anything else is like another task: the block can end without it, so its wait is no deadlock,
 * and it must not share the block's grant.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { awaiters } from "./awaiters.js";
import { covers, fit, isShared, labelOf } from "./claims.js";
import { BadRequest, Deadlock, NotAcquired } from "../errors.js";
import { Limits } from "../wire/protocol.js";

/**
 * @typedef {import("../client.js").Client} Client
 * @typedef {import("../lock.js").Lock} Lock
 * @typedef {import("./wanted.js").Wanted} Wanted
 */

/** The blocks in which the running code was started, innermost first. @type {AsyncLocalStorage<Block[]>} */
const started = new AsyncLocalStorage();
let lastBlock = 0;
/** Results whose code runs only when they are iterated. */
const LAZY = new Set(
  ["Generator", "AsyncGenerator", "Iterator Helper"].map((tag) => `[object ${tag}]`),
);

const openBlocks = () => started.getStore()?.filter((block) => block.open) ?? [];

/** `client.shard(n)` is the same client. @param {Client} client @param {Lock} lock */
const isOf = (client, lock) => lock.client.router === client.router;

export class Block {
  /** @param {Lock} lock */
  constructor(lock) {
    this.lock = lock;
    /** What the block is called in stack traces. */
    this.frame = `withLock#${(lastBlock += 1)}`;
    this.open = true;
    /** Settles for each block that has re-entered this one and is running. @type {Set<Promise<void>>} */
    this.inner = new Set();
  }

  /**
   * Call `work`. Return when it and all blocks that re-entered this one have finished.
   *
   * @template T
   * @param {(lock: Lock) => PromiseLike<T> | T} work @returns {Promise<T>}
   * @throws {import("../errors.js").LockLost}
   */
  async run(work) {
    const { lock, frame } = this;
    const named = { [frame]: async () => await started.run([this, ...openBlocks()], work, lock) };
    if (lock.lost) throw lock.signal.reason;
    lock.lease.inUse = true;
    let result;
    try {
      result = await named[frame]();
    } finally {
      this.open = false;
      // A branch outlives its block if a sibling in Promise.all rejects. It still needs the lock.
      if (this.inner.size > 0) await Promise.all(this.inner);
    }
    if (lock.lost) throw lock.signal.reason;
    if (LAZY.has(Object.prototype.toString.call(result))) {
      const problem = "it returned a generator, whose code would run after the lock is released";
      throw new BadRequest("work", `${problem}: iterate it in \`work\`, or put \`await using\` in it`);
    }
    return result;
  }

  /** Whether this block's grant gives all that is wanted. @param {Wanted} wanted */
  covers({ claims }) {
    const { lease } = this.lock;
    return (
      lease.state !== "released" &&
      claims.every((asked) => lease.claims.some((held) => covers(held, asked)))
    );
  }

  /**
   * Call `work` with this block's grant. Concurrent branches take turns, unless the grant is shared.
   *
   * @template T
   * @param {Wanted} wanted @param {(lock: Lock) => PromiseLike<T> | T} work
   * @returns {Promise<{result: T} | {waited: number}>} `waited`: the block ended before it was this call's turn
   */
  async reenter({ claims, wait, signal }, work) {
    const { lease } = this.lock;
    const { clock } = lease;
    const begun = clock.now();
    const takesTurns = !lease.claims.every(isShared);
    while (takesTurns && this.inner.size > 0 && this.open) {
      const left = begun + wait - clock.now();
      if (left <= 0) {
        const reason = "another branch of the enclosing block has re-entered it";
        throw new NotAcquired(labelOf(claims), { reason });
      }
      const [turn] = this.inner;
      await clock.within(turn, left, ...(signal ? [signal] : []));
      signal?.throwIfAborted();
    }
    signal?.throwIfAborted();
    if (!this.open) return { waited: clock.now() - begun };
    if (!lease.held) throw this.lock.signal.reason;
    /** @type {PromiseWithResolvers<void>} */
    const { promise: done, resolve } = Promise.withResolvers();
    this.inner.add(done);
    lease.reentries += 1;
    try {
      return { result: await new Block(this.lock).run(work) };
    } finally {
      lease.reentries -= 1;
      this.inner.delete(done);
      resolve();
    }
  }
}

/**
 * Whether enclosing blocks can make a difference to an acquire. Finding them takes a stack trace.
 *
 * @param {Client} client @param {Wanted} wanted
 */
export function mayBeNested(client, { claims, wait }) {
  const overlaps = (/** @type {Lock} */ lock) =>
    claims.some(({ name }) => lock.names.includes(name));
  return openBlocks().some(({ lock }) => isOf(client, lock) && (wait > 0 || overlaps(lock)));
}

/** The blocks of a client that enclose the caller, innermost first. @param {Client} client */
export async function enclosing(client) {
  const frames = await awaiters();
  return openBlocks().filter(({ lock, frame }) => isOf(client, lock) && frames.includes(frame));
}

/**
 * The leases that stay held for as long as the blocks wait. One that is being forced out ends anyway.
 *
 * @param {Block[]} blocks
 */
export function keptBy(blocks) {
  const leases = new Set(blocks.map((block) => block.lock.lease));
  return [...leases].filter((lease) => lease.held && !lease.frozen);
}

/** @param {import("./lease.js").Lease[]} kept @returns {[string, number][]} an acquire's `holding` */
export function holdingOf(kept) {
  return kept.slice(0, Limits.CLAIMS_MAX).map((lease) => [lease.name, lease.token]);
}

/**
 * Refuse claims that the caller's own locks keep from ever fitting.
 *
 * @param {import("./lease.js").Lease[]} kept @param {Wanted} wanted @param {string} owner
 * @throws {Deadlock}
 */
export function refuseSelfDeadlock(kept, { claims }, owner) {
  for (const asked of claims) {
    const onName = (/** @type {{name: string}} */ claim) => claim.name === asked.name;
    const own = kept.filter((lease) => lease.claims.some(onName));
    if (fit([asked, ...own.flatMap((lease) => lease.claims.filter(onName))])) continue;
    const step = { resource: asked.name, owner, other: owner, token: own[0].token };
    throw new Deadlock(labelOf(claims), [step]);
  }
}
