/** When a client asks for a new token, and what it does with a bad one. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { Op, Status } from "../src/wire/protocol.js";
import { FakeClock, FakeNode, settled } from "./fake.js";

/** A client whose function gives these tokens in turn, and a node that accepts all but "bad". */
function clientWith(t, tokens) {
  const [node, clock] = [new FakeNode(), new FakeClock()];
  node.script[Op.HELLO] = (...[, , , key]) =>
    key === "bad"
      ? [Status.UNAUTHENTICATED, false, "the token has expired"]
      : [Status.OK, true, 1, "fake", 1, [[1, "fake:1"]], { token_expires_in_ms: 80_000 }];
  const accessKey = t.mock.fn(async () => {
    const token = tokens.length > 1 ? tokens.shift() : tokens[0];
    if (token instanceof Error) throw token;
    return token;
  });
  const connect = () => node.connect();
  const client = new Client({ endpoints: "fake:1", clock, accessKey, connect });
  t.after(() => client.router.first.cluster.close("the test is over"));
  const sent = () => node.asked(Op.HELLO).map((fields) => fields[3]);
  return { node, clock, client, accessKey, sent };
}

test("a connection is left only for one that the node has accepted", async (t) => {
  const { clock, client, sent } = clientWith(t, ["one", new Error("down"), "bad", "two\n"]);
  await settled(clock, client.get("x"));
  const first = client.router.first.cluster.current;

  await clock.advance(65_000);
  assert.deepEqual([sent(), client.router.first.cluster.current], [["one", "bad"], first]);
  await clock.advance(10_000);
  assert.deepEqual([sent(), first.closed], [["one", "bad", "two"], true]);
});

test("reconnecting does not wait for the function", async (t) => {
  const { node, clock, client, accessKey, sent } = clientWith(t, ["one", "two"]);
  await settled(clock, client.get("x"));
  node.drop();
  await settled(clock, client.get("x"));

  assert.deepEqual([sent(), accessKey.mock.callCount()], [["one", "one"], 1]);
});

test("callers are told of a refused token and of a function that fails", async (t) => {
  for (const [token, message] of [
    ["bad", /Unauthenticated.*has expired/],
    [new Error("down"), /accessKey function failed: Error: down/],
  ]) {
    const { clock, client } = clientWith(t, [token]);
    assert.match(String(await settled(clock, client.get("x"), 100)), message);
  }
});
