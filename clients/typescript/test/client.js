// What the conformance scripts don't cover: signals, `close`, and the checks of arguments.
//
//     ./build.sh && npm test

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { inspect } from "node:util";

import { refusal } from "#internal/errors";
import { ALL, AlreadyBooked, Client, OutcomeUnknown, Refused, StepRefused, Steps } from "jangbu";
import { Queue } from "#internal/queue";
import { toJson } from "#internal/records";

import { clusterId, payment } from "./fake-node.js";

const logged = (value) => JSON.parse(JSON.stringify(value));

/** A client of one node. `next` resolves to the node's next request, which waits until the test calls `create`. */
async function start(t, settings) {
  const node = createServer().listen(0, "127.0.0.1");
  await once(node, "listening");
  const client = new Client(`http://127.0.0.1:${node.address().port}`, { clusterId, ...settings });
  t.after(() => (client.close(), node.close()));
  const next = async () => {
    const [request, response] = await once(node, "request");
    const body = request.method === "GET" ? undefined : await json(request);
    const results = body?.transfers?.map(({ id }) => ({ id, status: "created" }));
    const id = /^\/v1\/\w+\/(\d+)/.exec(request.url)?.[1];
    const respond = (answer) => response.end(JSON.stringify({ id, ...answer }));
    const create = () => respond(results ? { results } : { status: "created" });
    const overload = (problem) => {
      response.writeHead(429, { "Content-Type": "application/problem+json" });
      respond({ reason: "OVERLOADED", done: "no", ...problem });
    };
    const absent = (problem) => {
      response.writeHead(404, { "Content-Type": "application/problem+json" });
      respond({ reason: "NOT_FOUND", done: "no", read_at: {}, ...problem });
    };
    const { url, headers } = request;
    return { url, headers, body, ids: results?.map(({ id }) => id), create, respond, overload, absent };
  };
  return { client, next };
}

test("an aborted call leaves the queue, or is in doubt if its batch was sent; its neighbours go on", async (t) => {
  const { client, next } = await start(t, { batchesMax: 1 });
  const [early, late] = [new AbortController(), new AbortController()];
  const first = client.createTransfer(payment(1n));
  const dropped = client.createTransfer(payment(2n), { signal: early.signal });
  const inDoubt = client.createTransfer(payment(3n), { signal: late.signal });
  const neighbour = client.createTransfer(payment(4n));
  early.abort(new Error("early"));
  await assert.rejects(dropped, { message: "early" });
  (await next()).create();
  const batch = await next();
  assert.deepEqual(batch.ids, ["3", "4"]);
  late.abort("late");
  await assert.rejects(inDoubt, { name: "OutcomeUnknown", ids: [3n], cause: "late" });
  batch.create();
  assert.deepEqual([(await first).id, (await neighbour).id], [1n, 4n]);
});

test("close ends a write that was sent in doubt, and a waiting or later call as unavailable", async (t) => {
  const { client, next } = await start(t, { connectionsMax: 1 });
  const calls = [client.createTransfer(payment(1n)), client.createTransfer(payment(2n))];
  await next();
  client.close();
  const outcomes = await Promise.allSettled([...calls, client.getAccount(1n)]);
  assert.deepEqual(outcomes.map(({ reason }) => reason.name), ["OutcomeUnknown", "Unavailable", "Unavailable"]);
});

test("a pausing call holds no place, counts as waiting, and ends at abort or close", { timeout: 3_000 }, async (t) => {
  const { client, next } = await start(t, { connectionsMax: 1, batchesMax: 1, queueMax: 2 });
  const abort = new AbortController();
  const calls = [];
  for (const options of [{ signal: abort.signal }, {}, {}]) {
    calls.push(client.createTransfer(payment(7n), options).catch((error) => error));
    (await next()).overload({ retry_after_ms: 4_000 });
  }
  await assert.rejects(client.getAccount(1n), { name: "Overloaded", message: /queueMax/ });
  abort.abort("stop");
  assert.equal(await calls[0], "stop");
  client.close();
  assert.equal((await calls[1]).name, "Unavailable");
});

test("a retry waits for a place, and ends with the node's error if it gets none", { timeout: 3_000 }, async (t) => {
  const { client, next } = await start(t, { connectionsMax: 1 });
  const late = client.createTransfer(payment(1n), { timeoutMs: 600 });
  const retried = client.createTransfer(payment(2n));
  (await next()).overload({ retry_after_ms: 150 });
  const second = await next();
  const other = client.createTransfer(payment(3n));
  second.overload({ retry_after_ms: 20 });
  const held = await next();
  await assert.rejects(late, { name: "Overloaded", retryAfterMs: 150 });
  held.create();
  (await next()).create();
  await Promise.all([retried, other]);
});

test("calls sent again singly take half of the connections, also when they retry", async () => {
  const sent = [];
  const send = ({ request: { id } }, { isBatch, signal, pause }) => isBatch
    ? { error: new Error("forbidden"), status: 403 }
    : new Promise((resolve) => sent.push({ id, resolve, pause: () => pause(1, signal) }));
  const queue = new Queue({ send }, { connectionsMax: 2, batchesMax: 1, queueMax: 9, batching: true });
  const kind = { eventsMax: 10, request: () => ({}) };
  const call = (id) => queue.call({ request: { id }, batching: { kind, events: [id] } }, 1_000).catch(() => {});
  for (const id of [1, 2, 3, 4]) call(id);
  sent[0].resolve({});
  await new Promise(setImmediate);
  sent[1].pause();
  await new Promise((resolve) => setTimeout(resolve, 1)); // fires after the pause's timer
  call(5);
  assert.deepEqual(sent.map(({ id }) => id), [1, 2, 3, 5]);
});

test("a time of another type or unit is refused with the advice to pass a Date", async (t) => {
  const { client } = await start(t);
  for (const at of [Date.now(), BigInt(Date.now()), "2026-02-01T00:00:00Z"]) {
    await assert.rejects(client.getBalanceAt(1n, at), { field: "at", message: /must be a Date, or .* nanoseconds/ });
  }
});

test("a refusal has its status and its advice once", () => {
  const message = (status, more = "") => refusal(status, `the ledger refused the request: ${status}${more}`).message;
  assert.match(message("exceeds_refundable_amount", "; see `refunded`"), /\): [a-z ]+; the amount exceeds[^;]+$/);
  assert.match(message("exceeds_credits"), /\): [a-z ]+; .*a new limit/);
});

test("a long poll takes no connection from payments", async (t) => {
  const { client, next } = await start(t, { connectionsMax: 1, timeoutMs: 1_000 });
  client.events().next().catch(() => {});
  await next();
  await Promise.all([client.createTransfer(payment(1n)), next().then(({ create }) => create())]);
});

test("a waiting call is sent as it was when it was made", async (t) => {
  const { client, next } = await start(t, { batchesMax: 1 });
  const hold = { ...payment(2n), flags: ["pending"] };
  const calls = [client.createTransfer(payment(1n)), client.createTransfer(hold)];
  hold.flags.pop();
  (await next()).create();
  const { body, create } = await next();
  create();
  await Promise.all(calls);
  assert.deepEqual(body.flags, ["pending"]);
});

test("chain links all transfers but the last", async (t) => {
  const { client, next } = await start(t);
  const call = client.chain([payment(1n), payment(2n)]);
  const { body, create } = await next();
  create();
  await call;
  assert.deepEqual(body.transfers.map(({ flags }) => flags), [["linked"], undefined]);
});

test("a bad address or setting is refused", () => {
  for (const address of ["seoul", "seoul:0", "seoul:74030", "se oul:7403", "ftp://seoul:7403", "seoul:7403/v1", 7403]) {
    assert.throws(() => new Client(address), { name: "InvalidRequest", field: "nodes" });
  }
  for (const [field, value] of Object.entries({ batching: "no", batchesMax: 0, queueMax: 1.5, timeoutMs: 2 ** 31 })) {
    assert.throws(() => new Client("seoul:7403", { [field]: value }), { name: "InvalidRequest", field });
  }
  for (const clusterId of ["unknown", "A1".repeat(16), `${"a1".repeat(16)}\n`, 7]) {
    assert.throws(() => new Client("seoul:7403", { clusterId }), { name: "InvalidRequest", field: "clusterId" });
  }
});

test("a token file must have a token at the start", () => {
  for (const tokenFile of ["missing", process.argv[1]]) {
    assert.throws(() => new Client("a:1", { tokenFile }), { field: "tokenFile" });
  }
});

test("an error about a credential file doesn't repeat the setting, which may be a secret", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "s3cret-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const empty = join(directory, "empty");
  writeFileSync(empty, "");
  const pem = `-----BEGIN PRIVATE KEY-----\n${"s3cret".repeat(99)}\n-----END PRIVATE KEY-----\n`;
  for (const field of ["tokenFile", "readTokenFile", "caFile", "certificateFile", "keyFile"]) {
    for (const value of ["s3cret", "s3cret\0", pem, Buffer.from(pem), directory, empty]) {
      const isSafe = (error) => error.field === field && !inspect(error).includes("s3cret");
      assert.throws(() => new Client("a:1", { [field]: value }), isSafe);
    }
  }
  assert.throws(() => new Client("a:1", { keyFile: "missing" }), { message: /keyFile: .* no such file/ });
});

test("the cluster id comes from the settings, or else from the environment", async (t) => {
  t.after(() => delete process.env.JANGBU_CLUSTER_ID);
  process.env.JANGBU_CLUSTER_ID = "b2".repeat(16);
  for (const [setting, expected] of [[clusterId, clusterId], [undefined, "b2".repeat(16)]]) {
    const { client, next } = await start(t, { clusterId: setting });
    const call = client.createTransfer(payment(1n));
    const { headers, create } = await next();
    create();
    await call;
    assert.equal(headers["jangbu-cluster-id"], expected);
  }

  process.env.JANGBU_CLUSTER_ID = "";
  const { client } = await start(t, { clusterId: undefined });
  await assert.rejects(client.ledger("eur").open("bank"), { name: "InvalidRequest", field: "clusterId" });
});

test("a statement and a list of accounts send their filters, of which 0 is a bound", async (t) => {
  const { client, next } = await start(t);
  const eur = client.ledger("eur");
  const statement = eur.statement("wallet:alice", { until: 1798306037430976069n, limit: 2 });
  const page = await next();
  page.respond({ lines: [{ amount: "-5", balance_after: "7" }], next_until: "1798306037430976001", next: "/" });
  assert.match(page.url, /^\/v1\/ledgers\/eur\/accounts\/wallet:alice\/statement\?until=1798306037430976069&limit=2&/);
  assert.deepEqual(await statement, { lines: [{ amount: -5n, balanceAfter: 7n }], nextUntil: 1798306037430976001n });

  const accounts = Array.fromAsync(eur.accounts("wallet", { minBalance: -5n, maxBalance: 0n }));
  const first = await next();
  first.respond({ accounts: [], next: "/v1/ledgers/eur/accounts?kind=wallet&since=9" });
  (await next()).respond({ accounts: [{ id: "7", ledger_name: "eur" }] });
  assert.match(first.url, /^\/v1\/ledgers\/eur\/accounts\?kind=wallet&min_balance=-5&max_balance=0&/);
  assert.deepEqual(await accounts, [{ id: 7n, ledgerName: "eur" }]);
});

test("an unknown id has no statement", async (t) => {
  const { client, next } = await start(t);
  const statement = client.ledger("eur").statement(7n);
  (await next()).absent({ id: "7" });
  assert.equal(await statement, undefined);
});

test("a status that a newer node has added passes unchanged", async (t) => {
  const { client, next } = await start(t);
  const call = client.transactions(700).void("a");
  (await next()).respond({ ledger: 700, transaction_id: "a", step: "void", status: "new", booked: false, items: [] });
  await assert.rejects(call, { name: "StepRefused", cause: "new" });
});

test("read endpoints need two different tokens, or none", () => {
  for (const tokens of [{ token: "w" }, { token: "w", readToken: "w" }, { readToken: "r" }]) {
    assert.throws(() => new Client("a:1", { readEndpoints: "b:1", ...tokens }), { field: "readToken" });
  }
});

test("an aborted write that was sent is in doubt; anything else ends with the signal's reason", async (t) => {
  let abort;
  const silent = createServer(() => abort.abort("shutting down")).listen(0, "127.0.0.1");
  await new Promise((resolve) => silent.on("listening", resolve));
  const client = new Client(`http://127.0.0.1:${silent.address().port}`, { clusterId });
  t.after(() => (client.close(), silent.close()));
  const transfer = { id: 7n, debitAccountId: 1n, creditAccountId: 2n, amount: 5n, ledger: 700, code: 1 };

  abort = new AbortController();
  await assert.rejects(client.createTransfer(transfer, { signal: abort.signal }), (error) => {
    assert.ok(error instanceof OutcomeUnknown);
    assert.deepEqual([error.ids, error.cause], [[7n], "shutting down"]);
    return true;
  });
  const isReason = (reason) => reason === "shutting down";
  await assert.rejects(client.createTransfer(transfer, { signal: abort.signal }), isReason);
  abort = new AbortController();
  await assert.rejects(client.getTransfer(7n, { signal: abort.signal }), isReason);
});

test("a number is not an amount: it may have been rounded", async () => {
  const client = new Client("127.0.0.1:1");
  await assert.rejects(client.createTransfer({ id: 7n, amount: 5 }), { name: "InvalidRequest", field: "amount" });
});

test("a time limit that is not a number would never end a call", () => {
  assert.throws(() => new Client("127.0.0.1:1", { timeoutMs: NaN }), { name: "InvalidRequest", field: "timeoutMs" });
});

test("nothing of a request is dropped: a hold must not become a payment", async () => {
  const client = new Client("127.0.0.1:1", { clusterId, timeoutMs: 50 });
  const transfer = { id: 7n, debitAccountId: 1n, creditAccountId: 2n, amount: 5n, ledger: 700, code: 1 };
  const refused = (field, ...call) => assert.rejects(client.createTransfer(...call), { name: "InvalidRequest", field });
  await refused("pending", { ...transfer, pending: true });
  await refused("time_out", { ...transfer, timeOut: 5 });
  await refused("ledger", { ...transfer, ledger: 700n });
  await refused("id", { ...transfer, id: undefined });
  await assert.rejects(async () => client.queryAccounts({ ledger: 1, reference: undefined }).next(), { field: "reference" });
  await refused("pending", transfer, { pending: true });
  await refused("flags", { ...transfer, flags: () => ["pending"] });
  await refused("debit_account_id", { ...transfer, debit_account_id: 3n });
  class Hold {
    get flags() {
      return ["pending"];
    }
  }
  assert.deepEqual(toJson(Object.assign(new Hold(), transfer)).flags, ["pending"]);
  assert.throws(() => new Client("127.0.0.1:1", { timeout: 5 }), { name: "InvalidRequest", field: "timeout" });
});

test("what a node would refuse is refused before it can join a batch", async () => {
  const client = new Client("127.0.0.1:1", { clusterId, timeoutMs: 50 });
  const refused = (field, call) => assert.rejects(call, { name: "InvalidRequest", field });
  for (const [field, fields] of [
    ["memo", { memo: "\u202e" }], ["flags", { flags: ["history"] }], ["flags", { flags: Array(1) }],
    ["code", { code: 2 ** 16 }], ["ledger", { ledger: 2 ** 32 }], ["user_data_64", { userData64: 2n ** 64n }],
    ["amount", { amount: undefined }], ["limit", { flags: ["setting_limit"] }], ["limit", { limit: 0n }],
    ["user_data_128", { flags: ["setting_limit"], userData128: 5n }],
    ["pending_id", { flags: ["refund"], pendingId: 7n }], ["original_id", { originalId: 7n }],
    ["timestamp", { flags: ["imported"], timestamp: new Date(-1) }],
  ]) {
    await refused(field, client.createTransfer({ ...payment(7n), ...fields }));
    await refused(`transfers[1].${field}`, client.chain([payment(6n), { ...payment(7n), ...fields }]));
  }
  await refused("ids", client.lookupAccounts([]));
});

test("a response that switches protocols ends the attempt", { timeout: 5_000 }, async (t) => {
  const upgrade = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n";
  const node = createServer(({ socket }) => socket.write(upgrade)).listen(0, "127.0.0.1");
  await once(node, "listening");
  const client = new Client(`http://127.0.0.1:${node.address().port}`, { clusterId, attemptTimeoutMs: 10_000 });
  t.after(() => (client.close(), node.close()));
  await assert.rejects(client.createTransfer(payment(1n)), OutcomeUnknown);
});

test("an exception while sending ends the call, not the process", async () => {
  const queue = new Queue({ send: () => assert.fail("a bug") }, { connectionsMax: 1 });
  for (const request of [{}, {}, { waitMs: 1 }]) {
    await assert.rejects(queue.call({ request, ids: [1n] }, 1_000), OutcomeUnknown);
  }
});

test("a read checks its arguments as a write does", async () => {
  const client = new Client("127.0.0.1:1", { clusterId, timeoutMs: 50 });
  const refused = (field, call) => assert.rejects(call, { name: "InvalidRequest", field });
  for (const id of [2 ** 53, "1/../3", -1n, 2n ** 128n]) {
    await refused("id", client.getAccount(id));
    await refused("id", client.getTransfer(id));
    await refused("id", client.accountTransfers(id).next());
    await refused("ids", client.lookupAccounts([id]));
    await refused("after", client.events("0-0", { after: id }).next());
  }
  await refused("cursor", client.events(null).next());
  await refused("waitMs", client.events("0-0", { waitMs: "1ms#" }).next());
  assert.throws(() => new Client("127.0.0.1:1", { read: "local#" }), { name: "InvalidRequest", field: "read" });
});

test("a refused list says that its other transfers are in the ledger", async (t) => {
  const { client, next } = await start(t);
  for (const [status, isTold] of [["created", true], ["exists", true], ["exceeds_credits", false]]) {
    const call = client.createTransfers([payment(1n), payment(2n)]);
    (await next()).respond({ results: [{ id: "1", status }, { id: "2", status: "exceeds_credits" }] });
    await assert.rejects(call, ({ message }) => message.includes("are in the ledger") === isTold);
  }
});

test("an argument of a step that isn't understood is refused by name", async (t) => {
  const { client } = await start(t, { timeoutMs: 100 });
  const orders = client.transactions(700);
  const items = [{ amount: 5n }];
  const refuses = (field, call) => assert.rejects(call, { name: "InvalidRequest", field });
  await refuses("options", orders.hold("a", items, 600));
  await refuses("timeout", orders.pay("a", items, { timeout: 600 }));
  await refuses("items", orders.capture("a", 700n));
  await refuses("items", orders.refund("a", "b", 700n));
  await refuses("items[0].amount", orders.refund("a", "b", { fare: undefined }));
  await refuses("items[0].sources[0].maximum", orders.pay("a", [{ amount: 5n, sources: [{ maximum: 1n }] }]));
  const payIf = (condition) => orders.pay("a", items, { conditions: [{ accountId: 1n, ...condition }] });
  await refuses("conditions[0].min_balance", payIf({ minBalance: -5 }));
  await refuses("conditions[0].max_balance", payIf({ maxBalance: -ALL - 1n }));
  await refuses("conditions[0].max_debits", payIf({ maxDebits: -1n }));
  await refuses("conditions[0].max_debit", payIf({ maxDebit: 5n }));
  await refuses("conditions[0].unchanged", payIf({ unchanged: true }));
  await refuses("conditions[0].unchanged.debits_pending", payIf({ unchanged: { id: 1n } }));
  await refuses("conditions", client.together([new Steps(700).pay("a", items)], { conditions: [] }));
  await refuses("closed_until", client.createTransfer({ ...payment(1n), closedUntil: new Date() }));
});

test("a number in a string, a UUID, undefined or a path is not a name", async (t) => {
  const { client } = await start(t, { timeoutMs: 100 });
  const eur = client.ledger("eur");
  const refuses = (field, call) => assert.rejects(call, { name: "InvalidRequest", field });
  const pay = (item, options) => eur.pay("a", [{ amount: 5n, ...item }], options);
  const uuid = "abcdef01-2345-4789-abcd-ef0123456789";
  const ambiguous = [null, 17, "", "17", "0x11", uuid, uuid.replaceAll("-", ""), ["bank"]];
  const unsafe = ["..", "a/b", "a:b?c", "a:%2F", "a:", "a:b\n", "a:é", `a:${"b".repeat(63)}`];
  for (const name of [...ambiguous, ...unsafe]) {
    await refuses("name", eur.account(name));
    await refuses("name", eur.open(name));
    await refuses("items[0].to", pay({ to: name }));
    await refuses("items[0].sources[0].account_id", pay({ sources: [{ accountId: name }] }));
    await refuses("items[0].splits[0].account_id", pay({ splits: [{ accountId: name }] }));
    await refuses("conditions[0].account_id", pay({}, { conditions: [{ accountId: name }] }));
  }
  await refuses("name", eur.account(undefined));
  await refuses("items[0].kind", pay({ kind: null }));
  for (const name of [undefined, null, "978", "eur/.."]) await refuses("ledger", async () => client.ledger(name));
});

test("an unknown filter or option is refused by name, before anything is sent", async () => {
  const client = new Client("127.0.0.1:1", { clusterId, timeoutMs: 50 });
  const orders = client.transactions(700);
  const eur = client.ledger("eur");
  const items = [{ amount: 5n }];
  for (const [message, call] of [
    [/timeoutMs: .* options/, () => client.queryTransfers({ reference: "A-17", timeoutMs: 5 }).next()],
    [/refrence: is not a filter/, () => client.queryTransfers({ refrence: undefined }).next()],
    [/postedOnly: is not a filter/, () => client.queryAccounts({ postedOnly: true }).next()],
    [/reference: is not a filter/, () => client.accountTransfers(1n, { reference: "A-17" }).next()],
    [/limit: is not an option/, () => client.queryAccounts({}, { limit: 5 }).next()],
    [/since: is not an option/, () => client.events("0-0", { since: new Date() }).next()],
    [/read: is not an option/, () => orders.getRefusal("a", { read: "local" })],
    [/effectiveAt: /, () => orders.hold("a", items, { effectiveAt: new Date() })],
    [/effectiveAt: /, () => orders.void("a", { effectiveAt: new Date() })],
    [/conditions: /, () => orders.void("a", { conditions: [{ accountId: 1n, maxDebits: 5n }] })],
    [/paidBy: is not an option/, () => orders.pay("a", items, { paidBy: 1n })],
    [/paid_by: /, () => orders.refund("a", "b", ALL, { paidBy: null })],
    [/nextUntil: is not a filter/, () => eur.statement("bank", { nextUntil: 5n })],
    [/min_balance: must be a bigint/, () => eur.accounts("wallet", { minBalance: 5 }).next()],
    [/kind: /, () => eur.accounts(undefined).next()],
    [/ledger: is not an option/, () => eur.events("0-0", { ledger: 700 }).next()],
    [/timeoutMs: .* `together`/, async () => new Steps(700).pay("a", items, { timeoutMs: 5 })],
  ]) {
    await assert.rejects(call, { name: "InvalidRequest", message });
  }
});

test("JSON.stringify takes a result and each of its parts", async (t) => {
  const { client, next } = await start(t);
  const call = client.getTransfer(7n);
  (await next()).respond({ transfer: { id: "7" }, refunds: [{ id: "8", amount: `${ALL}` }] });
  const transfer = await call;
  assert.deepEqual(transfer, { id: 7n, refunds: [{ id: 8n, amount: ALL }] });
  assert.deepEqual(logged(transfer), { id: "7", refunds: [{ id: "8", amount: `${ALL}` }] });
  assert.deepEqual(logged(transfer.refunds[0]), { id: "8", amount: `${ALL}` });
  // A record that was read can be sent again.
  assert.deepEqual(toJson(transfer.refunds[0]), { id: "8", amount: `${ALL}` });
});

test("JSON.stringify takes an error, whatever its cause is", () => {
  const circular = new Error("cut");
  circular.self = circular;
  const result = { step: "pay", status: "exceeds_credits", amounts: { toJSON: 5n }, refusal: { accountId: 7n } };
  for (const [error, fields] of [
    [new StepRefused([result], 0, result.status), { name: "StepRefused", accountId: "7", cause: "exceeds_credits" }],
    [new AlreadyBooked([result]), { name: "AlreadyBooked" }],
    [new Refused("exceeds_credits", "no", [{ id: 7n }]), { results: [{ id: "7" }] }],
    [new OutcomeUnknown([7n], "cut", { cause: circular }), { ids: ["7"], cause: "cut" }],
  ]) {
    assert.deepEqual(logged(error), { ...logged(error), ...fields, message: error.message });
  }
});

test("simultaneous steps share a request, whose capture is resent after its hold was aborted", async (t) => {
  const { client, next } = await start(t, { timeoutMs: 60_000, attemptTimeoutMs: 60_000 });
  const orders = client.transactions(700);
  const abort = new AbortController();
  const hold = orders.hold("a", [{ amount: 5n }], { signal: abort.signal });
  const capture = orders.capture("b", ALL);
  const mixed = await next();
  assert.deepEqual(mixed.body.steps.map(({ step }) => step), ["capture", "hold"]);
  abort.abort();
  await assert.rejects(hold, OutcomeUnknown);

  mixed.overload({ retry_after_ms: 1 });
  const resent = await next();
  assert.deepEqual(resent.body, { all: true });
  resent.respond({ ledger: 700, transaction_id: "b", step: "capture", status: "created", booked: true, items: [] });
  assert.deepEqual((await capture).legs, []);
});
