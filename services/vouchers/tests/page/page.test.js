/**
 * The service and its page as a person uses them: on a phone, in both languages, while the service dies and while a quorum is
 * missing. Then the HTTP API and the commands, as a hostile caller and an operator use them. The cluster has TLS, and the service a
 * token for its ledger alone. Started by run.sh.
 */

import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";

const { BINARIES, WORK, CHROMIUM, PICTURES } = process.env;
const installed = createRequire(join(WORK, "package.json"));
const { chromium } = installed("playwright-core");
const axe = readFileSync(installed.resolve("axe-core/axe.min.js"), "utf8");

/** Far longer than anything here takes. */
const DEADLINE_MS = 30_000;
const TERMS = new URL("../../terms.toml", import.meta.url).pathname;

const file = (name) => join(WORK, name);
const bearer = (name) => `Bearer ${readFileSync(file(name), "utf8").trim()}`;
const jangbu = (...words) => execFileSync(join(BINARIES, "jangbu"), [...words, "--timeout", "60s"], { encoding: "utf8" });
const dev = (...words) => jangbu("dev", ...words, "--dir", file("cluster"));
/** Runs a command of the service to its end. */
const vouchers = (words, input) => spawnSync(join(BINARIES, "jangbu-vouchers"), words, { input, encoding: "utf8", timeout: DEADLINE_MS });

function succeed(words, input) {
  const { status, stdout, stderr } = vouchers(words, input);
  assert.equal(status, 0, stdout + stderr);
  return stdout;
}

const programs = [];
let browser;
let endpoints;
let bank;
let service;

const credential = (role) =>
  ["--endpoints", endpoints, "--ca", file("cluster/certs/client-authority.crt"), "--token-file", file(`${role}.token`)];
const ledger = (role, secret = "secret") => [...credential(role), "--terms", TERMS, "--secret-file", file(secret)];

/** Starts a part of the service; returns its process and the addresses of its listeners. */
async function start(...words) {
  const child = spawn(join(BINARIES, "jangbu-vouchers"), words, { stdio: ["ignore", "pipe", "inherit"] });
  programs.push(child);
  const addresses = [];
  for await (const line of createInterface({ input: child.stdout })) {
    addresses.push(line.match(/listening on (\S+)/)[1]);
    if (addresses.length === words.filter((word) => word.endsWith("-listen")).length) {
      return { child, address: addresses[0], operator: addresses[1] };
    }
  }
  throw new Error("the process has exited");
}

const serve = (listen) =>
  start(
    "serve", ...ledger("writer"), "--bank", bank.address, "--host", "vouchers.example", "--timeout-ms", "3000",
    "--listen", listen, "--gateway-token-file", file("gateway"), "--operator-listen", "127.0.0.1:0", "--operator-token-file", file("operator"),
  );

/** Calls as a gateway does. `changes` replace or, as `undefined`, remove its headers; `address` is another listener. */
function call(actor, route, body, { address, ...changes } = {}) {
  const [method, path] = route.split(" ");
  const isOperator = actor === "operator";
  const all = { "voucher-actor": actor, authorization: bearer(isOperator ? "operator" : "gateway"), "content-type": "application/json", ...changes };
  const headers = Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined));
  return new Promise((resolve, reject) => {
    const url = `http://${address ?? (isOperator ? service.operator : service.address)}${path}`;
    const read = async (answer) =>
      resolve({ ...JSON.parse(Buffer.concat(await answer.toArray())), code: answer.statusCode, headers: answer.headers });
    request(url, { method, headers }, (answer) => read(answer).catch(reject)).on("error", reject).end(body && JSON.stringify(body));
  });
}

/** Asserts the HTTP status of a call, and returns its response. */
async function expect(code, ...words) {
  const answer = await call(...words);
  assert.equal(answer.code, code, `${JSON.stringify(words)}: ${answer.detail ?? answer.status}`);
  return answer;
}

before(async () => {
  endpoints = JSON.parse(dev("start", "-o", "json")).endpoints.join(",");
  const [ca, cert, key] = ["client-authority.crt", "client-dev.crt", "client-dev.key"].map((name) => file(`cluster/certs/${name}`));
  const admin = ["--endpoints", endpoints, "--ca", ca, "--cert", cert, "--key", key];
  jangbu("upgrade", "finalize", ...admin); // a slow start may leave the first version, without tokens
  for (const role of ["writer", "reader"]) jangbu("token", "create", role, "--role", role, "--ledgers", "410", "--out", file(`${role}.token`), ...admin);
  for (const name of ["secret", "other-secret", "gateway", "operator"]) succeed(["new-secret", file(name)]);
  bank = await start("bank", "--listen", "127.0.0.1:0");
  succeed(["setup", ...ledger("writer"), "--merchants", "-"], "12\n");
  service = await serve("127.0.0.1:0");
  browser = await chromium.launch({ executablePath: CHROMIUM });
}, { timeout: 5 * DEADLINE_MS });

after(async () => {
  await browser?.close();
  programs.forEach((program) => program.kill());
});

/** A person's telephone. `extraHTTPHeaders` are what a gateway adds. */
async function telephone(locale, address, extraHTTPHeaders) {
  const context = await browser.newContext({ viewport: { width: 390, height: 844 }, locale, timezoneId: "Asia/Seoul", extraHTTPHeaders });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  const faults = [];
  page.on("pageerror", (error) => faults.push(String(error.stack)));
  page.on("request", (request) => request.url().startsWith(`http://${address}/`) || faults.push(`request to ${request.url()}`));
  await page.goto(`http://${address}/`);
  const submit = async (form, fields) => {
    for (const [name, value] of Object.entries(fields)) await page.locator(`#${form} [name=${name}]`).fill(value);
    await page.locator(`#${form} button`).click();
  };
  const shows = (id, text) => page.locator(`#${id}`, { hasText: text }).waitFor();
  const end = async () => {
    assert.deepEqual(faults, []);
    await context.close();
  };
  return { page, submit, shows, end };
}

const signedIn = (locale, wallet) =>
  telephone(locale, service.address, { "voucher-actor": `person:${wallet}`, authorization: bearer("gateway") });

async function inspect(page, name) {
  await page.evaluate(axe);
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate(() => globalThis.axe.run());
    assert.deepEqual(violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html)}`), [], `${name}, ${colorScheme}`);
  }
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
  await page.screenshot({ path: join(PICTURES, `${name}.png`), fullPage: true });
}

for (const [locale, bought, paid, refused] of [
  ["ko-KR", "구매했습니다", "결제했습니다", "잔액이 부족합니다"],
  ["en-US", "Bought", "Paid", "Your balance is too low"],
]) {
  test(`a person buys and pays by code (${locale})`, { timeout: 2 * DEADLINE_MS }, async () => {
    const { page, submit, shows, end } = await signedIn(locale, locale === "ko-KR" ? "7" : "8");
    await submit("buy", { amount: "50000" });
    await shows("outcome", bought);
    await shows("balance", "50,000");
    // The merchant's code is an address.
    await page.goto(`http://${service.address}/?merchant=12&amount=3000`);
    await submit("pay", {});
    await shows("outcome", paid);
    await shows("balance", "47,000");
    await shows("history", "3,000");
    await submit("pay", { merchant: "12", amount: "47001" });
    await shows("outcome", refused);
    assert.equal(await page.locator("#outcome.refused").count(), 1);
    assert.notEqual(await page.locator("#pay [name=amount]").inputValue(), "", "a refusal keeps the fields");
    assert.ok(await page.locator("#enter").isHidden(), "the page chooses no wallet");
    await inspect(page, locale);
    await end();
  });
}

test("a balance that can't be refreshed isn't called up to date, and is removed when access is denied", { timeout: 2 * DEADLINE_MS }, async () => {
  await expect(201, "person:11", "PUT /v1/purchases/1", { wallet: "11", amount: "50000" });
  const { page, shows, end } = await signedIn("en-US", "11");
  await shows("history", "50,000");
  await page.route("**/v1/wallets/11", (route) => route.fulfill({ status: 503, json: {} }));
  await shows("age", "may be out of date");
  await shows("balance", "50,000");
  await page.route("**/v1/wallets/11", (route) => route.fulfill({ status: 401, body: "<p>Unauthorized" }));
  await shows("age", "Sign in again");
  assert.deepEqual(await page.locator("#balance, #history").allTextContents(), ["", ""]);
  await end();
});

test("development mode lets the page choose its person, on loopback only", { timeout: 2 * DEADLINE_MS }, async () => {
  const words = ["serve", ...ledger("writer"), "--bank", bank.address];
  assert.match(vouchers([...words, "--dev", "--listen", "0.0.0.0:0"]).stderr, /isn't on loopback/);
  assert.match(vouchers([...words, "--dev", "--operator-listen", "0.0.0.0:0"]).stderr, /isn't on loopback/);
  assert.match(vouchers(words).stderr, /--gateway-token-file/);
  assert.match(vouchers([...words, "--gateway-token-file", file("gateway"), "--operator-listen", "127.0.0.1:0"]).stderr, /needs --operator-token-file/);
  const { child, address } = await start(...words, "--dev", "--listen", "127.0.0.1:0");
  const { page, submit, shows, end } = await telephone("en-US", address);
  await submit("enter", { wallet: "10" });
  await submit("buy", { amount: "50000" });
  await shows("balance", "50,000");

  // The terminal cancels a payment whose response the page has lost.
  const body = { wallet: "10", merchant: "12", amount: "3000" };
  await expect(201, "person:10", "PUT /v1/payments/1", body);
  await expect(200, "merchant:12", "POST /v1/payments/1/cancel", { wallet: "10", merchant: "12" });
  await page.evaluate((text) => localStorage.setItem("operation 10", text), JSON.stringify({ what: "pay", path: "/v1/payments/1", body, inDoubt: 1 }));
  await page.reload();
  await shows("outcome", "The payment was cancelled · Merchant number 12");

  // A payment that was definitely not made isn't sent again by a later page.
  await page.evaluate((text) => localStorage.setItem("operation 10", text), JSON.stringify({ what: "pay", path: "/v1/payments/2", body, inDoubt: 0 }));
  await page.reload();
  await shows("outcome", "It was refused · Merchant number 12");
  assert.equal((await expect(200, "person:10", "GET /v1/wallets/10")).balance, "50000");
  await end();
  child.kill();
});

test("a call needs its gateway's token, its actor, its listener and its own origin", { timeout: DEADLINE_MS }, async () => {
  const purchase = ["PUT /v1/purchases/1", { wallet: "20", amount: "50000" }];
  for (const [code, changes] of [
    [401, { authorization: undefined }],
    [401, { authorization: bearer("operator") }],
    [401, { "voucher-actor": undefined }],
    [400, { "voucher-actor": ["person:20", "person:21"] }],
    [400, { "voucher-actor": "20" }],
    [403, { "voucher-actor": "person:21" }],
    [403, { host: "rebound.example" }],
    [403, { origin: "http://evil.example" }],
    [403, { "sec-fetch-site": "cross-site" }],
    [415, { "content-type": "text/plain" }],
    [201, { host: "vouchers.example", origin: "https://vouchers.example" }],
  ]) await expect(code, "person:20", ...purchase, changes);

  const compensation = ["POST /v1/compensations/1", { amount: "1000", wallets: ["20"] }];
  const onPublic = { address: service.address, authorization: bearer("gateway") };
  await expect(404, "operator", ...compensation, onPublic);
  await expect(403, "operator", "GET /v1/wallets/20", undefined, onPublic);
  await expect(401, "operator", ...compensation, { authorization: bearer("gateway") });
  await expect(403, "operator", ...compensation, { "voucher-actor": "person:20" });
  await expect(200, "operator", ...compensation);
  await expect(409, "operator", compensation[0], { amount: "10000", wallets: ["20"] });
  assert.equal((await expect(200, "operator", "GET /v1/wallets/20")).balance, "51000");
});

test("every operation works with a token for one ledger, and refuses input that it doesn't take", { timeout: DEADLINE_MS }, async () => {
  const [person, shop, parties] = ["person:30", "merchant:12", { wallet: "30", merchant: "12" }];
  const card = { ...parties, amount: "10000", method: "card" };
  await expect(201, person, "PUT /v1/purchases/1", { wallet: "30", amount: "50000" });
  for (const id of [1, 2]) await expect(201, person, `PUT /v1/payments/${id}`, card);
  for (const words of [
    [shop, "POST /v1/payments/1/capture", { ...parties, amount: "4000" }],
    [shop, "POST /v1/payments/1/cancel?amount=4000", parties],
    [shop, "POST /v1/payments/1/cancel", ["30", "12"]],
    [person, "POST /v1/purchases/1/refund", { amount: "4000" }],
    [person, "GET /v1/wallets/30?at=yesterday"],
    [person, "GET /v1/wallets/30/transactions?page=2"],
    [person, "GET /v1/wallets/30/transactions?limit=1001"],
  ]) await expect(400, ...words);
  await expect(403, person, "POST /v1/payments/1/cancel", parties);

  const held = await expect(200, shop, "GET /v1/payments/1?wallet=30&merchant=12");
  const captured = await expect(200, shop, "POST /v1/payments/1/capture", parties);
  assert.deepEqual([held.status, held.amount, captured.status, captured.amount, captured.at], ["held", "10000", "paid", "10000", held.at]);
  await expect(200, shop, "POST /v1/payments/1/cancel", parties);
  await expect(200, "operator", "POST /v1/payments/2/cancel", parties);
  for (const id of [1, 2]) assert.equal((await expect(200, person, `PUT /v1/payments/${id}`, card)).status, "cancelled");
  await expect(409, person, "PUT /v1/payments/1", { ...card, amount: "10001" });
  const refunds = await Promise.all([1, 2].map(() => expect(200, person, "POST /v1/purchases/1/refund")));
  assert.deepEqual(refunds.map(({ amount }) => amount), ["45000", "45000"]);
  const { transactions, has_more } = await expect(200, person, "GET /v1/wallets/30/transactions?limit=2");
  assert.deepEqual([transactions.map(({ id, kind }) => `${id} ${kind}`), has_more], [["1 discount_returned", "1 refund"], true]);
});

test("every command refuses another secret", { timeout: 2 * DEADLINE_MS }, () => {
  for (const words of [["setup"], ["audit"], ["ids", "--wallets", "-"], ["serve", "--dev", "--listen", "127.0.0.1:0"]]) {
    const { status, stdout, stderr } = vouchers([...words, ...ledger("writer", "other-secret")], "7\n");
    assert.deepEqual([status, stdout], [1, ""], words[0]);
    assert.match(stderr, /another secret/);
  }
  assert.equal(vouchers(["new-secret", file("secret")]).status, 1, "no secret is overwritten");
  assert.equal(statSync(file("secret")).mode & 0o777, 0o600);
});

test("a wallet that is imported under the printed ids can pay", { timeout: DEADLINE_MS }, async () => {
  const [wallet, account, trust, opening] = succeed(["ids", ...ledger("reader"), "--wallets", "-"], "40\n").split("\n")[1].split(",");
  writeFileSync(file("accounts.csv"), `id,user_data_128,ledger,code,flags\n${account},${wallet},410,1,debits_must_not_exceed_credits\n`);
  writeFileSync(file("transfers.csv"), `id,debit_account_id,credit_account_id,amount,ledger,code\n${opening},${trust},${account},5000,410,6\n`);
  jangbu("import", file("transfers.csv"), "--format", "csv", "--accounts", file("accounts.csv"), ...credential("writer"));
  await expect(201, "person:40", "PUT /v1/payments/1", { wallet, merchant: "12", amount: "3000" });
  assert.equal((await expect(200, "person:40", "GET /v1/wallets/40")).balance, "2000");
});

test("a purchase that is imported from a file of lots is refunded", { timeout: DEADLINE_MS }, async () => {
  const year = new Date().getFullYear() - 1;
  const lots = ["wallet,lot,remaining,purchase_amount,subsidy,purchase_day", `41,1,40000,100000,15000,${year}-01-15`, "41,2,5000,,,", `41,3,0,10000,1000,${year}-01-02`];
  assert.match(succeed(["prepare-import", "-", "--out", file("opening"), ...ledger("reader")], lots.join("\n")), /not refundable.*: 1 \(5000 won\)/);
  jangbu("import", file("opening/transfers.csv"), "--format", "csv", "--accounts", file("opening/accounts.csv"), ...credential("writer"));
  assert.equal((await expect(200, "person:41", "POST /v1/purchases/1/refund")).amount, "34000");
});

test("a payment outlives its service and its quorum, and the balance is always there", { timeout: 5 * DEADLINE_MS }, async () => {
  const { page, submit, shows, end } = await signedIn("en-US", "9");
  await submit("buy", { amount: "50000" });
  await shows("balance", "50,000");

  service.child.kill("SIGKILL");
  await submit("pay", { merchant: "12", amount: "1000" });
  await shows("outcome", "Waiting for the outcome");
  service = await serve(service.address);
  await shows("outcome", "Paid");
  await shows("balance", "49,000");

  dev("kill", "leader");
  dev("kill", "leader");
  await shows("age", "As of");
  // The check of the secret needs no quorum either.
  (await serve("127.0.0.1:0")).child.kill();
  await page.reload();
  await shows("balance", "49,000");
  await submit("pay", { merchant: "12", amount: "2000" });
  await shows("outcome", "Waiting for the outcome");
  const unanswered = await call("person:9", "POST /v1/purchases/1/refund");
  assert.deepEqual([unanswered.code, unanswered.detail.includes("127.0.0.1")], [503, false], "no error names a node");
  await inspect(page, "no-quorum");
  dev("restart");
  await shows("outcome", "Paid");
  await shows("balance", "47,000");
  await end();
});

test("a purchase reads past a hundred payments", { timeout: 5 * DEADLINE_MS }, async () => {
  let id = 1_000;
  const put = async (what, body) => {
    const answer = await expect(201, `person:${body.wallet}`, `PUT /v1/${what}/${++id}`, body);
    return Number(answer.headers["server-timing"]?.split("=")[1]);
  };
  const times = [];
  for (let number = 100; number < 120; number++) {
    const wallet = String(number);
    await put("purchases", { wallet, amount: "50000" });
    for (let count = 0; count < 100; count++) await put("payments", { wallet, merchant: "12", amount: "100" });
    times.push(await put("purchases", { wallet, amount: "50000" }));
  }
  times.sort((one, other) => one - other);
  // What else the machine does decides it, so no time is asserted.
  console.log(`a purchase after 100 payments takes ${times[10].toFixed(1)} ms of server time (median; ${times[0]} to ${times.at(-1)}), the bank's answer included`);
});

test("the audit finds every rule kept, and the bank agrees", () => {
  const report = JSON.parse(succeed(["audit", ...ledger("reader"), "--bank", bank.address]));
  assert.deepEqual(report.breaches, []);
  assert.ok(BigInt(report.owed_to_merchants) > 0n);
});
