// Tests how the client connects: to a name with several addresses, without DNS, and while nock intercepts HTTP.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import https from "node:https";
import net from "node:net";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { Client } from "jangbu";

import { clusterId, payment, startNode } from "./fake-node.js";

const SILENT_HOST = "127.0.0.2";

/** Starts a node with TLS. Resolves to its port, its requests, and a client that knows the node as `localhost`. */
async function startWithTls(t, intercept) {
  const directory = mkdtempSync(`${tmpdir()}/jangbu-`);
  t.after(() => rmSync(directory, { recursive: true }));
  const command = "req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout key -out cert";
  execFileSync("openssl", command.split(" "), { cwd: directory, stdio: "pipe" });
  const [key, cert] = ["key", "cert"].map((name) => readFileSync(`${directory}/${name}`));
  const { port, requests } = await startNode(t, intercept, https.createServer({ key, cert }));
  const client = new Client(`localhost:${port}`, { clusterId, ca: cert, attemptTimeoutMs: 10_000 });
  t.after(() => client.close());
  return { port, requests, client };
}

/** Makes Linux drop new connections to a port: its listener never accepts any, and its backlog is full. */
async function silence(t, port) {
  const program = `net.createServer().listen(${port}, "${SILENT_HOST}", 1, () => {
    fs.writeSync(1, "listening");
    fs.readSync(0, Buffer.alloc(1));
    process.exit();
  })`;
  const listener = spawn(process.execPath, ["--eval", program]);
  await once(listener.stdout, "data");
  const backlog = [net.connect(port, SILENT_HOST), net.connect(port, SILENT_HOST)];
  t.after(() => {
    for (const socket of backlog) socket.destroy();
    listener.kill();
  });
  await Promise.all(backlog.map((socket) => once(socket, "connect")));
}

test("a name's second address is reached when the first is silent", async (t) => {
  // The library must not depend on the application's default.
  net.setDefaultAutoSelectFamily(false);
  const { port, client } = await startWithTls(t);
  await silence(t, port);
  const addresses = [SILENT_HOST, "127.0.0.1"].map((address) => ({ address, family: 4 }));
  const lookup = t.mock.method(dns, "lookup", (name, { all }, done) => {
    setImmediate(done, null, all ? addresses : SILENT_HOST, 4);
  });
  assert.equal((await client.createTransfer(payment(7n))).status, "created");
  assert.equal(lookup.mock.callCount(), 1);
});

test("after a failure to connect, an address gets more time to answer", async (t) => {
  const { client } = await startWithTls(t);
  // The first connection is refused, because nothing listens at its address.
  const hosts = ["127.0.0.3", "127.0.0.1"];
  t.mock.method(dns, "lookup", (name, options, done) => {
    setImmediate(done, null, [{ address: hosts.shift() ?? "127.0.0.1", family: 4 }]);
  });
  const connect = t.mock.method(net.Socket.prototype, "connect");
  assert.equal((await client.createTransfer(payment(7n))).status, "created");
  const waitsMs = connect.mock.calls.map((call) => call.arguments[0].autoSelectFamilyAttemptTimeout);
  assert.deepEqual(waitsMs.slice(0, 2), [250, 1_000]);
});

test("TLS files must be usable when the client is made", () => {
  const refuses = (settings, field) => assert.throws(() => new Client("localhost:7403", settings), { field });
  const notPem = fileURLToPath(import.meta.url);
  refuses({ keyFile: `${notPem}.missing` }, "keyFile");
  refuses({ caFile: notPem, ca: "text" }, "caFile");
  refuses({ caFile: notPem }, "tls");
});

/** Resolves to a client that needs a new connection for each call, and to its lookups, which the test must finish. */
async function startWithManualDns(t, names) {
  const { port } = await startNode(t, (ids, response) => void response.setHeader("connection", "close"));
  const lookups = [];
  t.mock.method(dns, "lookup", (name, options, done) => {
    lookups.push({ name, fail: done, succeed: (address) => done(null, [{ address, family: 4 }]) });
  });
  const client = new Client(names.map((name) => `http://${name}:${port}`), { clusterId });
  t.after(() => client.close());
  return { client, lookups };
}

test("a first lookup outlives its call, and its addresses are used while later lookups hang or fail", async (t) => {
  const { client, lookups } = await startWithManualDns(t, ["seoul.test"]);
  await assert.rejects(client.createTransfer(payment(1n), { timeoutMs: 200 }), { name: "Unavailable" });
  lookups[0].succeed("127.0.0.1");
  for (const id of [1n, 2n, 3n]) await client.createTransfer(payment(id));
  assert.equal(lookups.length, 2);
  lookups[1].fail(new Error("the DNS server is down"));
  for (const id of [4n, 5n]) await client.createTransfer(payment(id));
});

test("all names are looked up before a failover", async (t) => {
  const { client, lookups } = await startWithManualDns(t, ["seoul.test", "busan.test"]);
  await assert.rejects(client.createTransfer(payment(1n), { timeoutMs: 200 }), { name: "Unavailable" });
  assert.deepEqual(lookups.map(({ name }) => name), ["seoul.test", "busan.test"]);
});

test("with nock loaded, calls reach nodes and mocks, and a write that was cut is in doubt", async (t) => {
  const { default: nock } = await import("nock");
  t.after(() => nock.restore());
  nock("https://127.0.0.3:7403").put("/v1/transfers/7").query(true).reply(200, { id: "7", status: "exists" });
  const mocked = new Client("127.0.0.3:7403", { clusterId });
  assert.equal((await mocked.createTransfer(payment(7n))).status, "exists");

  const { client, requests } = await startWithTls(t, ([id], response) => id === "9" && response.destroy());
  for (const id of [7n, 8n]) assert.equal((await client.createTransfer(payment(id))).status, "created");
  assert.equal(requests.length, 2);
  await assert.rejects(client.createTransfer(payment(9n)), { name: "OutcomeUnknown" });
});
