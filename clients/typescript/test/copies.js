// Loads the library twice, as a bundler may, and passes objects from one copy to the other.

import assert from "node:assert/strict";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { after, test } from "node:test";

import { clusterId, payment, startNode } from "./fake-node.js";

const directory = mkdtempSync(join(tmpdir(), "jangbu-"));
after(() => rmSync(directory, { recursive: true }));
cpSync(new URL("../dist/cjs", import.meta.url), directory, { recursive: true });

const require = createRequire(import.meta.url);
const first = require("jangbu");
const second = require(join(directory, "index.js"));

test("instanceof gives the same result with the classes of either copy", () => {
  assert.notEqual(first.Client, second.Client);
  const classNames = Object.keys(first).filter((name) => /^[A-Z][a-z]/.test(name));
  for (const instanceName of classNames) {
    const instance = Object.create(first[instanceName].prototype);
    for (const name of classNames) {
      const expected = Object.prototype.isPrototypeOf.call(first[name].prototype, instance);
      assert.equal(instance instanceof first[name], expected, `${instanceName} instanceof ${name}`);
      assert.equal(instance instanceof second[name], expected, `${instanceName} instanceof the other ${name}`);
    }
  }
});

test("other values and an application's subclasses keep the usual meaning of instanceof", () => {
  for (const value of [undefined, null, "JangbuError", new Error("no"), { name: "JangbuError" }]) {
    assert.equal(value instanceof first.JangbuError, false);
  }
  class Outage extends first.Unavailable {}
  assert.equal(new first.Unavailable("down") instanceof Outage, false);
  assert.ok(new Outage("down") instanceof Outage);
  assert.ok(new Outage("down") instanceof second.Unavailable);
});

test("a client sends the steps of the other copy, which recognizes the client's refusal", async (t) => {
  const node = createServer(async (request, response) => {
    const { steps } = await json(request);
    const results = steps.map((step) => ({ ...step, status: "exceeds_credits", booked: false, items: [] }));
    response.end(JSON.stringify({ results }));
  });
  await once(node.listen(0, "127.0.0.1"), "listening");
  const client = new first.Client(`http://127.0.0.1:${node.address().port}`, { clusterId });
  t.after(() => (client.close(), node.close()));

  const steps = new second.Steps(700);
  await assert.rejects(client.together([steps.void("a"), steps.void("b")]), second.StepRefused);
  await assert.rejects(client.together([{ ...steps.void("a") }]), { field: "steps[0]" });
});

test("a record that one copy has returned can be sent by the other", async (t) => {
  const { url } = await startNode(t);
  const clients = [first, second].map(({ Client }) => new Client(url, { clusterId }));
  t.after(() => clients.forEach((client) => client.close()));

  const record = Object.assign(await clients[0].createTransfer(payment(1n)), payment(2n), { status: undefined });
  assert.equal((await clients[1].createTransfer(record)).id, 2n);
});
