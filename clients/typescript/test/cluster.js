// The calls of a declared ledger, against a real cluster. Each test declares its own ledger.
//
//     eval "$(jangbu dev env)"
//     node --test test/cluster.js

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

import { ALL, Client, Steps } from "jangbu";

const DECLARATION = fileURLToPath(new URL("eur.toml", import.meta.url));
const SERVICE = fileURLToPath(new URL("../examples/service.js", import.meta.url));

const client = Client.fromEnv({ timeoutMs: 60_000 });
after(() => client.close());

/** Declares a new ledger, and tops up Alice's wallet with 50.00. */
async function newLedger() {
  const number = randomInt(1_000_000, 2_000_000_000);
  const name = `test_${number}`;
  execFileSync("jangbu", ["ledger", "apply", DECLARATION, "--name", name, "--number", `${number}`, "--timeout", "60s"]);
  const eur = client.ledger(name);
  await eur.pay("top-up", [{ amount: 50_00n, sources: [{ accountId: "bank" }], to: "wallet:alice" }]);
  return { eur, name };
}

const food = (amount) => ({ name: "food", amount, sources: [{ accountId: "wallet:alice" }], to: "restaurant:luigi" });
const withFee = (item) => ({ ...item, splits: [{ accountId: "fees", kind: "fee", share: "10/100" }] });

async function balancesOf(eur, names) {
  const accounts = await Promise.all(names.map((name) => eur.account(name)));
  return accounts.map(({ balance }) => balance);
}

test("a refund with paidBy costs that account, and leaves the restaurant and the fee untouched", async () => {
  const { eur, name } = await newLedger();
  const names = ["wallet:alice", "restaurant:luigi", "fees", "goodwill"];
  await eur.pay("order", [withFee(food(20_00n))]);
  await eur.refund("order", "case-1", { food: 7_00n }, { paidBy: "goodwill" });
  assert.deepEqual(await balancesOf(eur, names), [37_00n, 18_00n, 2_00n, -7_00n]);

  const retry = new Steps(name).refund("order", "case-1", { food: 7_00n }, { paidBy: "goodwill" });
  assert.equal((await client.together([retry]))[0].status, "exists");
  await assert.rejects(eur.refund("order", "case-1", { food: 7_00n }), { name: "AlreadyBooked" });

  await eur.refund("order", "case-2", { food: 1_00n });
  assert.deepEqual(await balancesOf(eur, names), [38_00n, 17_10n, 1_90n, -7_00n]);
});

test("the pages of a statement have each step once, with its running balance", async () => {
  const { eur } = await newLedger();
  for (const id of ["a", "b", "c"]) await eur.pay(id, [withFee(food(10_00n))]);

  const lines = [];
  let until;
  do {
    const page = await eur.statement("restaurant:luigi", { limit: 2, until });
    assert.ok(page.lines.length <= 2);
    lines.push(...page.lines);
    until = page.nextUntil;
  } while (until !== undefined);
  const rows = lines.map(({ transactionId, amount, balanceAfter }) => [transactionId, amount, balanceAfter]);
  assert.deepEqual(rows, [["c", 9_00n, 27_00n], ["b", 9_00n, 18_00n], ["a", 9_00n, 9_00n]]);
  assert.deepEqual(lines[0].byKind.map(({ kind, amount }) => [kind, amount]), [["food", 10_00n], ["fee", -1_00n]]);

  const { id } = await eur.account("restaurant:luigi");
  assert.deepEqual(await eur.statement(id), { lines });
  assert.deepEqual(await eur.statement("wallet:bob"), { lines: [] });
  assert.equal(await eur.statement(client.nextId()), undefined);
});

test("a result has the balances after its step only if the legs are requested", async () => {
  const { eur } = await newLedger();
  assert.deepEqual((await eur.pay("a", [withFee(food(10_00n))])).balances, []);
  await eur.pay("b", [food(1_00n)]);

  const retried = await eur.pay("a", [withFee(food(10_00n))], { includeLegs: true });
  const balances = Object.fromEntries(retried.balances.map(({ accountName, balance }) => [accountName, balance]));
  assert.deepEqual(balances, { "wallet:alice": 40_00n, "restaurant:luigi": 9_00n, "fees": 1_00n });
});

test("a list has the accounts of its kind within inclusive bounds, on all pages", async () => {
  const { eur } = await newLedger();
  const namesOf = (kind, filter) => Array.fromAsync(eur.accounts(kind, filter), ({ name }) => name);
  // A page has 100 accounts by default.
  const empty = Array.from({ length: 101 }, (_, index) => `wallet:${index}`);
  await Promise.all(empty.map((name) => eur.open(name)));

  assert.deepEqual(await namesOf("wallet", { minBalance: 50_00n }), ["wallet:alice"]);
  assert.deepEqual((await namesOf("wallet", { maxBalance: 0n })).toSorted(), empty.toSorted());
  assert.deepEqual(await namesOf("bank", { maxBalance: -50_00n }), ["bank"]);
  assert.deepEqual(await namesOf("wallet", { limit: 1 }), ["wallet:alice"]);
});

test("a ledger's events leave out the other ledgers", async () => {
  await newLedger();
  const { eur, name } = await newLedger();
  const ledgerNames = [];
  for await (const page of eur.events()) {
    ledgerNames.push(...page.events.map(({ transfer }) => transfer.ledgerName));
    if (!page.hasMore) break;
  }
  assert.deepEqual(ledgerNames, [name]);
});

test("a repeated hold fails once it has been captured", async () => {
  const { eur } = await newLedger();
  await eur.hold("order", [food(10_00n)]);
  await eur.capture("order", ALL);
  await assert.rejects(eur.hold("order", [food(10_00n)]), { name: "AlreadyBooked", message: /already captured/ });
});

test("a transaction that was declined and then voided keeps its refusal", async () => {
  const { eur } = await newLedger();
  await assert.rejects(eur.hold("order", [food(99_00n)]), { cause: "exceeds_credits" });
  await eur.void("order");
  const { state, refusal } = await eur.get("order");
  assert.deepEqual([state, refusal.cause], ["voided", "exceeds_credits"]);
});

/** Starts the example service. `order` sends an order of Alice, and resolves to the response's status. */
async function startService(t, ledgerName) {
  const service = spawn(process.execPath, [SERVICE, ledgerName, "0"], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => service.kill());
  const [address] = await once(service.stdout, "data");
  const orders = `http://127.0.0.1:${JSON.parse(address).port}/customers/alice/orders`;
  const order = async (path) => (await fetch(`${orders}/${path}`, { method: "POST" })).status;
  return { service, order };
}

test("the example service pays each order once, although it is killed", { timeout: 120_000 }, async (t) => {
  const { eur, name } = await newLedger();
  const paths = ["1/pizza", "2/pizza", "3/pizza", "4/pizza"];
  const killed = await startService(t, name);
  await Promise.any(paths.map(killed.order));
  killed.service.kill("SIGKILL");

  const { order } = await startService(t, name);
  assert.deepEqual(await Promise.all(paths.map(order)), [200, 200, 200, 200]);
  assert.deepEqual(await Promise.all(["1/salad", "5/pizza", "6/soup"].map(order)), [409, 402, 404]);
  assert.deepEqual(await balancesOf(eur, ["wallet:alice"]), [2_00n]);
});
