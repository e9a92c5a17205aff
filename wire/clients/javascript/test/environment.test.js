/** `Client.fromEnv` reads the variables of the command line. */

import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, test } from "node:test";
import { Client } from "../src/index.js";

const home = fs.mkdtempDisposableSync(path.join(os.tmpdir(), "raftlock-env-"));
after(() => home.remove());
for (const [name, text] of Object.entries({ key: "\ufefffiled\n", empty: "", pem: "-----BEGIN X" }))
  fs.writeFileSync(path.join(home.path, name), text);

/** A client made with only these variables. It never connects. */
function fromEnv(variables, options) {
  for (const name of Object.keys(process.env))
    if (name.startsWith("RAFTLOCK_")) delete process.env[name];
  process.env.HOME = home.path;
  for (const [name, value] of Object.entries(variables)) process.env[`RAFTLOCK_${name}`] = value;
  return Client.fromEnv(options);
}

test("a key file wins over a key, and an option over both", async () => {
  const variables = { ENDPOINTS: "a:1, b:2", ACCESS_KEY: " plain\n", TLS_CA: " " };
  const filed = { ...variables, ACCESS_KEY_FILE: "~/key" };
  const clients = [
    fromEnv(variables),
    fromEnv(filed),
    fromEnv(filed, { accessKey: "own" }),
    fromEnv({}),
  ];

  assert.deepEqual(
    await Promise.all(
      clients
        .map(({ router }) => router.first.cluster.accessKey)
        .map((accessKey) => (accessKey?.call ? accessKey() : accessKey)),
    ),
    ["plain", "filed", "own", null],
  );
  assert.deepEqual(clients[0].router.first.cluster.endpoints, ["a:1", "b:2"]);
});

test("the timeout is a duration as on the command line", () => {
  const timeouts = ["2", "1.5s", "250ms", "1m 30S", ""].map(
    (TIMEOUT) => fromEnv({ TIMEOUT }).timeout,
  );

  assert.deepEqual(timeouts, [2_000, 1_500, 250, 90_000, 5_000]);
});

test("an error names its variable", () => {
  for (const [name, variables] of [
    ["TIMEOUT", { TIMEOUT: "5s later" }],
    ["TIMEOUT", { TIMEOUT: "11m" }],
    ["TIMEOUT", { TIMEOUT: "1M" }],
    ["ACCESS_KEY_FILE", { ACCESS_KEY_FILE: "~/missing" }],
    ["ACCESS_KEY_FILE", { ACCESS_KEY_FILE: "~/empty" }],
    ["TLS_CA", { TLS_CA: "~/empty" }],
    ["TLS_CA", { TLS_CERT: "~/pem", TLS_KEY: "~/pem" }],
    ["TLS_KEY", { TLS_CA: "~/pem", TLS_CERT: "~/pem" }],
  ])
    assert.throws(() => fromEnv(variables), { name: "BadRequest", field: `RAFTLOCK_${name}` });
});
