/** Watches and elections, on a node that answers as the test says. */

import assert from "node:assert/strict";
import { Forbidden, LockLost, OutcomeUnknown } from "../src/index.js";
import { Event, Op, State, Status } from "../src/wire/protocol.js";
import { grantAll, ruled, settle, settled, thrown } from "./fake.js";

const { OK, HELD, NOT_HELD, ENDING, UNKNOWN, QUOTA_EXCEEDED } = Status;

function change(kind, token, { offer = false, value = "v", limit = 1, state = 0 } = {}) {
  return [kind, "x", token, "ann", "", { value }, 1, limit, state, offer, 1, 9, token];
}

/** Send an event to the latest watch. */
async function send(node, changes, { reset = "", synced = true, at = [10, 0] } = {}) {
  await settle();
  node.push(Event.WATCHED, node.asked(Op.WATCH).at(-1)[0], reset, synced, ...at, changes);
  await settle();
}

/** Read an iterator in the background. Its end or its error is the last element. */
function collect(iterator, show = ({ kind, token = "" }) => `${kind}${token}`) {
  const seen = [];
  (async () => {
    for await (const each of iterator) seen.push(show(each));
  })().then(
    () => seen.push("done"),
    (error) => seen.push(error),
  );
  return seen;
}

ruled("the holders are shown once they are complete, and then each change", async (it) => {
  const { node, client } = it;
  const seen = collect(client.watch({ prefix: "" }), ({ kind, token, cursor }) => [
    kind,
    token,
    cursor,
  ]);
  const start = { reset: "start", synced: false, at: [0, 0] };
  await send(node, [change("holder", 1), change("holder", 3)], start);
  const early = seen.length;
  await send(node, [change("ended", 1), change("granted", 2)]);
  await send(node, [change("ended", 2)]);

  assert.deepEqual([early, node.asked(Op.WATCH)], [0, [[1, true, "", null]]]);
  assert.deepEqual(seen, [
    ["reset", undefined, null],
    ["holder", 2, null],
    ["holder", 3, null],
    ["synced", undefined, "fake:10:0"],
    ["ended", 2, "fake:9:2"],
  ]);
});

for (const [how, fail] of Object.entries({
  "a lost connection": ({ node }) => node.drop(),
  "a node that is cut off": ({ node }) => node.push(Event.WATCH_ENDED, 1, "cut_off", "no leader"),
  "a silent node": ({ clock }) => clock.advance(12_000),
})) {
  ruled(`after ${how} a watch resumes from its cursor on a new connection`, async (it) => {
    const { node, clock, client } = it;
    const seen = collect(client.watch("x", { cursor: "fake:5:1" }));
    await send(node, [change("granted", 1)]);
    await send(node, [], { at: [20, 0] });
    const before = client.router.first.feeds.cluster.current;
    await fail(it);
    await settle();
    await clock.advance(100);
    node.push(Event.WATCHED, 1, "", true, 30, 0, [change("granted", 666)]);
    await send(node, [change("ended", 1)]);

    assert.deepEqual(
      node.asked(Op.WATCH).map((fields) => fields[3]),
      [
        ["fake", 5, 1],
        ["fake", 20, 0],
      ],
    );
    assert.notEqual(client.router.first.feeds.cluster.current, before);
    assert.deepEqual(seen, ["granted1", "ended1"]);
  });
}

ruled("holders that were cut short by a failure are not shown", async ({ node, clock, client }) => {
  const seen = collect(client.watch("x", { cursor: "fake:5:1" }));
  await send(node, [change("holder", 1)], { reset: "too_old", synced: false, at: [0, 0] });
  node.drop();
  await settle();
  await clock.advance(100);
  await send(node, [change("granted", 2)]);

  assert.deepEqual([seen, node.asked(Op.WATCH)[1][3]], [["granted2"], ["fake", 5, 1]]);
});

ruled(
  "a reader that has stopped asks for nothing, and nothing piles up",
  async ({ node, client }) => {
    const watch = client.watch("x", { cursor: "fake:5:1" });
    const first = watch.next();
    await send(node, [change("granted", 1), change("ended", 1)]);
    await first;
    for (let index = 11; index < 20; index += 1) await send(node, [], { at: [index, 0] });
    const stopped = [node.asked(Op.WATCH_ACK), client.router.first.feeds.feeds.get(1).events.length];
    await watch.next();
    watch.next();
    await settle();

    assert.deepEqual([stopped, node.asked(Op.WATCH_ACK)], [[[], 1], [[1, true]]]);
  },
);

ruled(
  "a watch ends by break, signal, close or the access rules",
  async ({ node, clock, client }) => {
    const caller = new AbortController();
    const aborted = collect(client.watch("a", { signal: caller.signal }));
    const forbidden = collect(client.watch("b"));
    const closed = collect(client.watch("c"));
    const left = client.watch("d");
    const first = left.next();
    await send(node, [], { reset: "start" });
    await first;
    await left.return();
    caller.abort("enough");
    node.push(Event.WATCH_ENDED, 2, "forbidden", "not for you");
    await settle();
    const stopped = node.asked(Op.WATCH_ACK).sort();
    await settled(
      clock,
      client.close().then(() => true),
    );

    assert.deepEqual(
      [aborted, forbidden, closed],
      [["enough"], [new Forbidden("not for you")], ["done"]],
    );
    assert.deepEqual(stopped, [
      [1, false],
      [2, false],
      [4, false],
    ]);
    assert.deepEqual([node.sockets.size, client.router.first.feeds.feeds.size], [0, 0]);
  },
);

ruled("a watch that no node accepts fails with the reason", async ({ node, clock, client }) => {
  node.script[Op.WATCH] = () => [QUOTA_EXCEEDED, false, "watches", 50_000];
  const error = await settled(clock, client.watch("x").next(), 200);

  assert.match(String(error), /^QuotaExceeded: cannot open a watch: the watches quota of 50000/);
  assert.deepEqual([clock.now() >= 5_000, client.router.first.feeds.cluster], [true, undefined]);
});

ruled("bad arguments of watches and elections are named", async ({ node, client }) => {
  const calls = [
    ["prefix", () => client.watch({}).next()],
    ["prefix", () => client.watch("x", { prefix: "x" }).next()],
    ["prefix", () => client.watch({ prefix: 5 }).next()],
    ["name", () => client.watch("").next()],
    ["cursor", () => client.watch("x", { cursor: "fake:0:1" }).next()],
    ["name", () => client.election("")],
    ["value", () => client.election("x").campaign(5)],
    ["value", () => client.election("x").campaign("v".repeat(1_020))],
    ["shared", () => client.election("x").campaign("v", { shared: true })],
  ];
  for (const [field, call] of calls) assert.equal((await thrown(call))?.field, field);
  assert.deepEqual(node.requests, []);
});

ruled(
  "an observer sees each leader and value once, and never an offer",
  async ({ node, client }) => {
    const seen = collect(
      client.election("x").observe(),
      (leader) => leader && leader.token + leader.value,
    );
    const offer = { offer: true, state: State.OFFERED };
    await send(node, [change("holder", 1, offer)], { reset: "start" });
    await send(node, [
      change("ending", 1, { offer: true, state: State.ENDING }),
      change("ended", 1, offer),
      change("offered", 2, offer),
      change("taken_up", 2),
      change("metadata", 2, { value: "w" }),
      change("ending", 2, { value: "w", state: State.ENDING }),
    ]);
    await send(node, [change("holder", 2, { value: "w" })], { reset: "slow" });
    await send(node, [], { reset: "slow" });
    await send(node, [change("granted", 3, { limit: 0 })]);

    assert.deepEqual(seen, [null, "2v", "2w", null]);
  },
);

ruled(
  "leader is null for an offer, also one that is being ended",
  async ({ node, clock, client }) => {
    const leaders = [];
    for (const offer of [true, false]) {
      const info = [
        "x",
        State.ENDING,
        5,
        4,
        "ann",
        7,
        0,
        1,
        0,
        1,
        "",
        "",
        null,
        0,
        null,
        1,
        1,
        1,
        offer,
      ];
      node.script[Op.DESCRIBE] = () => [OK, true, 0, 1, 1, 1, 0, [info], "", []];
      leaders.push(
        await settled(
          clock,
          client
            .election("x")
            .leader()
            .then((leader) => [leader]),
        ),
      );
    }

    assert.deepEqual(leaders.flat(), [null, { value: "", owner: "ann", token: 5 }]);
  },
);

ruled("proclaim numbers its changes, and keeps the other metadata", async (it) => {
  const { node, clock, client } = it;
  grantAll(node);
  const term = await settled(
    clock,
    client.election("x").campaign("a", { metadata: { zone: "1" } }),
  );
  const answers = [
    [UNKNOWN, false],
    [HELD, true, 5],
    [OK, true, 6],
  ];
  node.script[Op.CHANGE_METADATA] = () => answers.shift();

  assert.equal(await settled(clock, term.proclaim("b")), undefined);
  assert.deepEqual(
    node.asked(Op.CHANGE_METADATA),
    [1, 1, 6].map((serial) => ["x", 50, serial, { zone: "1", value: "b" }]),
  );
});

for (const [answer, Kind, held] of [
  [[NOT_HELD, true, 0], LockLost, false],
  [[ENDING, true], LockLost, true],
  [[UNKNOWN, false], OutcomeUnknown, true],
]) {
  ruled(`proclaim answered with status ${answer[0]} throws ${Kind.name}`, async (it) => {
    const { node, clock, client } = it;
    grantAll(node);
    node.script[Op.CHANGE_METADATA] = () => answer;
    const term = await settled(clock, client.election("x").campaign("a"));
    const error = await settled(clock, term.proclaim("b"), 500);

    assert.deepEqual([error.constructor, term.held], [Kind, held]);
  });
}
