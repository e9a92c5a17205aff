/** Which calls are inside a `withLock` block: deadlocks, re-entry, and wrapped functions. */

import assert from "node:assert/strict";
import { Deadlock, LockLost, NotAcquired } from "../src/index.js";
import { Event, Op, Status } from "../src/wire/protocol.js";
import { grantAll, ruled, settle, settled, thrown } from "./fake.js";

const WAIT = { wait: 60_000 };
const AGAIN = { ...WAIT, reentrant: true };
const CYCLE = [
  ["y", "me", "bob", 9],
  ["", "", "", 0],
  ["z", "cy", "di", 0],
  ["x", "di", "me", 50],
];
const tokenOf = (lock) => lock.token;
const holdings = (node) => node.asked(Op.ACQUIRE_CLAIMS).map((fields) => fields.at(-1));

/** A test whose node grants everything, and whose clock runs until `run` has finished. */
function granted(name, run) {
  ruled(name, async (it) => {
    grantAll(it.node);
    const outcome = await settled(
      it.clock,
      run(it).then(() => "passed"),
      1,
    );
    if (outcome !== "passed") throw outcome;
  });
}

granted("a wait names the grants of the blocks that await it", async ({ node, client }) => {
  await using _handle = await client.acquire("handle");
  const helper = async () => await client.acquire("z", WAIT).then(tokenOf);
  await client.withLock("x", {}, () => client.withLock("y", {}, () => Promise.all([helper()])));

  assert.deepEqual(holdings(node), [
    [
      ["y", 52],
      ["x", 51],
    ],
  ]);
});

for (const [where, start] of Object.entries({
  "a promise that the block does not await": (call) => call(),
  "a timer": (call) => new Promise((resolve) => setImmediate(() => resolve(call()))),
})) {
  granted(
    `${where} neither deadlocks with the block nor re-enters it`,
    async ({ node, client }) => {
      const calls = [];
      await client.withLock("x", {}, async () => {
        for (const options of [WAIT, AGAIN]) {
          calls.push(start(() => client.withLock("x", options, tokenOf)));
          await settle();
        }
      });

      assert.deepEqual([await Promise.all(calls), holdings(node)], [[51, 52], []]);
    },
  );
}

granted("a branch of Promise.any is not waited for", async ({ node, client }) => {
  const token = await client.withLock("x", {}, () =>
    Promise.any([client.withLock("x", WAIT, tokenOf)]),
  );

  assert.deepEqual([token, holdings(node)], [51, []]);
});

granted("a callback that outlives its block acquires anew", async ({ client }) => {
  const later = Promise.withResolvers();
  let call;
  await client.withLock("x", {}, () => {
    call = later.promise.then(() => client.withLock("x", AGAIN, tokenOf));
  });
  later.resolve();

  assert.equal(await call, 51);
});

granted("a claim blocked by the caller's own locks throws Deadlock at once", async (it) => {
  const { node, client } = it;
  const nested = (outer, inner) =>
    thrown(() => client.withLock("x", outer, () => client.withLock("x", inner, tokenOf)));
  const errors = [
    await nested({}, WAIT),
    await nested({}, { shared: true }),
    await nested({ shared: true }, AGAIN),
    await nested({ limit: 3, weight: 2 }, { limit: 3, weight: 2 }),
    await nested({ limit: 3 }, { limit: 3, weight: 3, reentrant: true }),
  ];
  const sent = node.asked(Op.ACQUIRE).length + node.asked(Op.ACQUIRE_CLAIMS).length;

  assert.deepEqual([errors.every((error) => error instanceof Deadlock), sent], [true, 5]);
  assert.equal(errors[0].message, 'x was not acquired: deadlock: me waits for "x", which me holds');
  assert.equal(await nested({ shared: true }, { shared: true }), undefined);
  assert.equal(await nested({ limit: 3, weight: 2 }, { limit: 3 }), undefined);
  assert.equal(await client.withLock("x", {}, () => client.tryAcquire("x")), null);
});

for (const how of ["an event", "a retry"]) {
  granted(`a deadlock from ${how} describes its cycle`, async ({ node, client }) => {
    node.script[Op.ACQUIRE_CLAIMS] = (session, slot, n) => {
      if (how === "a retry") return [Status.DEADLOCK, true, 1, CYCLE];
      node.push(Event.DEADLOCK, session, 1, slot, n, CYCLE);
      return [Status.QUEUED, false, 0, 1];
    };
    const error = await thrown(() => client.withLock("x", {}, () => client.acquire("y", WAIT)));

    assert.ok(error instanceof Deadlock && error instanceof NotAcquired);
    assert.equal(
      error.reason,
      'deadlock: me waits for "y", which bob holds; someone waits for a lock that this client may ' +
        'not read; cy waits for "z" behind di; di waits for "x", which me holds',
    );
    assert.deepEqual(error.cycle[0], { resource: "y", owner: "me", other: "bob", token: 9 });
  });
}

granted("a cycle through a block that has stopped waiting is not reported", async (it) => {
  const { node, client } = it;
  const [queued, moved] = [Promise.withResolvers(), Promise.withResolvers()];
  node.script[Op.ACQUIRE_CLAIMS] = async () => {
    queued.resolve();
    await moved.promise;
    return [Status.DEADLOCK, true, 1, CYCLE];
  };
  const inner = Promise.withResolvers();
  const call = async () => inner.resolve(await client.acquire("y", WAIT).then(tokenOf, String));
  await client.withLock("x", {}, async () => {
    await Promise.race([call(), queued.promise]);
    moved.resolve();
    while (node.asked(Op.ACQUIRE).length < 2) await settle();
  });

  assert.deepEqual([await inner.promise, holdings(node)], [51, [[["x", 50]]]]);
});

granted("re-entry gives the same grant, and the outermost block releases it", async (it) => {
  const { node, client } = it;
  const seen = await client.withLock(["x", "y"], {}, async (outer) => [
    await client.withLock("y", AGAIN, () =>
      client.withLock("x", { ...AGAIN, shared: true }, tokenOf),
    ),
    outer.held,
    node.asked(Op.RELEASE).length,
  ]);

  assert.deepEqual([seen, node.asked(Op.RELEASE)], [[50, true, 0], [["x", 50]]]);
});

for (const [shared, expected] of [
  [false, "<><><>"],
  [true, "<<<>>>"],
]) {
  granted(`concurrent re-entries take turns unless shared: ${shared}`, async ({ client }) => {
    let trace = "";
    const branch = () =>
      client.withLock("x", { ...AGAIN, shared }, async () => {
        trace += "<";
        await settle();
        trace += ">";
      });
    await client.withLock("x", { shared }, () => Promise.all([branch(), branch(), branch()]));

    assert.equal(trace, expected);
  });
}

granted(
  "a branch that outlives its block keeps the lock, and the next acquires anew",
  async (it) => {
    const { client } = it;
    const [entered, next] = [Promise.withResolvers(), Promise.withResolvers()];
    let heldToTheEnd;
    const first = async (lock) => {
      entered.resolve();
      await settle();
      await settle();
      heldToTheEnd = lock.held;
    };
    const error = await thrown(() =>
      client.withLock("x", {}, () =>
        Promise.all([
          client.withLock("x", AGAIN, first),
          client.withLock("x", AGAIN, (lock) => next.resolve(lock.token)),
          client.withLock("x", { reentrant: true }, tokenOf),
        ]),
      ),
    );

    assert.equal(error.reason, "another branch of the enclosing block has re-entered it");
    assert.deepEqual([heldToTheEnd, await next.promise], [true, 51]);
  },
);

granted("a lost lock is not re-entered", async ({ node, client }) => {
  let entered = false;
  let inner;
  const outer = await thrown(() =>
    client.withLock("x", {}, async () => {
      node.push(Event.LOST, 7, 1, "x", 50);
      await settle();
      inner = await thrown(() => client.withLock("x", AGAIN, () => (entered = true)));
    }),
  );

  assert.deepEqual([entered, inner instanceof LockLost, outer === inner], [false, true, true]);
});

granted("looking for the enclosing blocks leaves stack traces as they were", async ({ client }) => {
  const before = [Error.prepareStackTrace, Error.stackTraceLimit];
  await client.withLock("x", {}, () => client.withLock("x", AGAIN, tokenOf));

  assert.deepEqual([Error.prepareStackTrace, Error.stackTraceLimit], before);
});

granted("each call of a locked function takes the lock", async ({ node, client }) => {
  const shop = {
    city: "Oslo",
    ship: client.locked(
      (id) => `order:${id}`,
      {},
      function (lock, id) {
        return [this.city, lock.name, id];
      },
    ),
  };
  const countdown = client.locked("x", AGAIN, (lock, n) => (n ? countdown(n - 1) : lock.token));

  assert.deepEqual([await shop.ship(1), await countdown(5)], [["Oslo", "order:1", 1], 51]);
  assert.deepEqual(node.asked(Op.RELEASE), [
    ["order:1", 50],
    ["x", 51],
  ]);
  assert.throws(() => client.locked("x", { ttl: 1 }, tokenOf), { field: "ttl" });
});

granted("a lock is not released while it is re-entered", async ({ node, client }) => {
  await client.withLock("x", {}, async (outer) => {
    await client.withLock("x", AGAIN, async (inner) => {
      for (const lock of [outer, inner]) await assert.rejects(lock.release(), /is re-entered/);
      assert.deepEqual([inner.held, node.asked(Op.RELEASE)], [true, []]);
    });
    assert.equal(await outer.release(), true);
  });
});

granted("work that would run after the release is refused", async ({ node, client }) => {
  const ran = [];
  function* steps() {
    yield ran.push("step");
  }
  async function* asyncSteps() {
    yield* steps();
  }
  const lazy = [steps, asyncSteps, async () => asyncSteps(), () => steps().map(String)];
  for (const work of lazy) await assert.rejects(client.locked("x", {}, work)(), /a generator/);

  assert.deepEqual([ran, node.asked(Op.RELEASE).length], [[], lazy.length]);
  assert.deepEqual(await client.withLock("x", {}, () => [...steps()]), [1]);
});

const BLOCKS = {
  withLock: (client, options, work) => thrown(() => client.withLock("in use", options, work)),
  async "await using"(client, options, work) {
    await using lock = await client.acquire("in use", options);
    await work(lock);
  },
};
for (const [kind, run] of Object.entries(BLOCKS)) {
  for (const [ttl, ms] of [[0, 500], [0, 5_000], [10_000, 500], [10_000, 5_000]]) {
    const name = `close frees no lock under ${kind} that runs for ${ms} ms, with a ttl of ${ttl}`;
    ruled(name, async ({ node, clock, client }) => {
      const freed = () => [
        ...node.asked(Op.RELEASE).map(([released]) => released),
        ...node.asked(Op.CLOSE_SESSION).map(() => "session"),
      ];
      grantAll(node);
      await settled(clock, client.acquire("idle", { ttl }));
      let atItsEnd;
      const block = run(client, { ttl }, async (lock) => {
        client.close();
        await clock.sleep(ms);
        atItsEnd = [lock.signal.aborted, freed().filter((each) => !ttl || each !== "session")];
      });
      await settled(clock, block, 100);
      await settled(clock, client.close(), 100);

      assert.deepEqual(atItsEnd, [true, ["idle"]]);
      if (ms < 2_000) assert.deepEqual(freed(), ["idle", "in use", "session"]);
    });
  }
}
