/**
 * The service and its page as a person uses them: on a phone, in both languages, while the service dies and while a
 * quorum is missing. Then the HTTP API and the commands, as a hostile caller and an operator use them. Started by
 * run.sh.
 */

import assert from "node:assert/strict";
import { readFileSync, statSync, writeFileSync } from "node:fs";

import { test } from "../../../../tests/browser/harness.js";
import {
  DEADLINE_MS, SHOPS, bank, bearer, buy, call, credential, dev, expect, file, inspect, jangbu, ledger, serve, service, signedIn, start, succeed,
  telephone, vouchers, withoutService,
} from "./service.js";

for (const [locale, wallet, bought, paid, refused] of [
  ["ko-KR", 7, "구매했습니다", "결제했습니다", "잔액이 부족합니다"],
  ["en-US", 8, "Bought", "Paid", "Your balance is too low"],
]) {
  test(`a person sees price and shop, then buys and pays by code (${locale})`, { timeout: 2 * DEADLINE_MS }, async () => {
    const { page, submit, confirm, shows, end } = await signedIn(locale, `person:${wallet}`);
    const { valid_until } = await expect(200, undefined, "GET /v1/terms");
    await submit("buy", { amount: "50000" });
    await shows("dialog", new RegExp(`10%.*5,000.*45,000.*${valid_until.slice(0, 4)}`));
    await inspect(page, `person-buy-${locale}`);
    await confirm();
    await shows("payments", bought);
    await shows("balance", "50,000");
    // The merchant's code is an address.
    await page.goto(`http://${service.address}/?merchant=12&amount=3000`);
    await shows("shop", SHOPS[12]);
    await submit("pay", {});
    await shows("dialog", SHOPS[12]);
    await confirm();
    await shows("payments", paid);
    await shows("balance", "47,000");
    await shows("history", new RegExp(`${SHOPS[12]}.*3,000`));
    await shows("vouchers", new RegExp(`47,000.*50,000.*${valid_until.slice(0, 4)}`));
    assert.equal(new URL(page.url()).search, "", "a reload doesn't offer the payment again");
    await inspect(page, `person-${locale}`);
    await submit("pay", { merchant: "12", amount: "47001" });
    await confirm();
    await shows("payments .bad", refused);
    assert.equal(await page.locator("#pay [name=amount]").inputValue(), "47001", "a refusal keeps the fields");
    assert.ok(await page.locator("#enter").isHidden(), "the page chooses no wallet");
    await end();
  });
}

test("a refund names its amount, needs a confirmation, and is explained when it isn't possible", { timeout: 2 * DEADLINE_MS }, async () => {
  await buy("15", "50000");
  await buy("15", "20000", 2);
  await expect(201, "person:15", "PUT /v1/payments/3", { wallet: "15", merchant: "12", amount: "1000" });
  const { page, tap, confirm, shows, end } = await signedIn("en-US", "person:15");
  await shows("vouchers", /Refund ₩18,000.*₩49,000.*once 60% is used/);
  assert.equal(await page.locator("#vouchers button").count(), 1);
  await inspect(page, "person-refund");
  await tap("vouchers", "Refund ₩18,000");
  await tap("dialog", "Back");
  await tap("vouchers", "Refund ₩18,000");
  await shows("dialog", "To your bank account₩18,000");
  assert.equal((await expect(200, "person:15", "GET /v1/wallets/15")).balance, "69000");
  await confirm();
  await shows("payments", "Refunded: ₩18,000");
  await shows("balance", "49,000");
  await page.locator("#vouchers button").waitFor({ state: "detached" });
  await end();
});

test("a balance that can't be refreshed isn't called up to date, and is removed when access is denied", { timeout: 2 * DEADLINE_MS }, async () => {
  await buy("11", "50000");
  const { page, shows, comeBack, end } = await signedIn("en-US", "person:11");
  await shows("history", "50,000");
  await shows("vouchers", "50,000");
  await page.route("**/v1/wallets/11", (route) => route.fulfill({ status: 503, json: {} }));
  await comeBack();
  await shows("age", "may be out of date");
  await shows("balance", "50,000");
  await page.route("**/v1/wallets/11", (route) => route.fulfill({ status: 401, body: "<p>Unauthorized" }));
  await comeBack();
  await shows("stranger", "Sign in again");
  assert.deepEqual(await page.locator("#balance, #vouchers, #history").allTextContents(), ["", "", ""]);
  await end();
});

test("development mode lets the page choose its person, on loopback only", { timeout: 2 * DEADLINE_MS }, async () => {
  const words = ["serve", ...ledger("writer"), "--bank", bank.address];
  assert.match(vouchers([...words, "--dev", "--listen", "0.0.0.0:0"]).stderr, /isn't a loopback/);
  assert.match(vouchers([...words, "--dev", "--operator-listen", "0.0.0.0:0"]).stderr, /isn't a loopback/);
  assert.match(vouchers(words).stderr, /--gateway-token-file/);
  assert.match(vouchers([...words, "--gateway-token-file", file("gateway"), "--operator-listen", "127.0.0.1:0"]).stderr, /requires --operator-token-file/);
  const { child, address } = await start(...words, "--dev", "--listen", "127.0.0.1:0");
  const { submit, confirm, shows, end } = await telephone("en-US", address, "/");
  await submit("enter", { number: "10" });
  await submit("buy", { amount: "50000" });
  await confirm();
  await shows("balance", "50,000");
  await end();
  child.kill();
});

test("a call needs its gateway's token, its actor, its listener and its own origin", { timeout: DEADLINE_MS }, async () => {
  const purchase = ["PUT /v1/purchases/1", { wallet: "20", amount: "50000", price: "45000" }];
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
    [409, { "voucher-approved-by": "person:21" }],
    [409, { "voucher-approved-by": "person:20 earlier", "voucher-session": "later" }],
    [409, { "voucher-approved-by": "person:20", "voucher-session": "later" }],
    [409, { "voucher-session": "later" }],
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
  await buy("30", "50000");
  for (const id of [1, 2]) await expect(201, person, `PUT /v1/payments/${id}`, card);
  for (const words of [
    [shop, "POST /v1/payments/1/capture", { ...parties, amount: "4000" }],
    [shop, "POST /v1/payments/1/cancel?amount=4000", parties],
    [shop, "POST /v1/payments/1/cancel", ["30", "12"]],
    [person, "POST /v1/purchases/1/refund", { rest: "50000", amount: "4000" }],
    [person, "PUT /v1/purchases/2", { wallet: "30", amount: "50000" }],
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
  const refunds = await Promise.all([1, 2].map(() => expect(200, person, "POST /v1/purchases/1/refund", { rest: "50000" })));
  assert.deepEqual(refunds.map(({ amount }) => amount), ["45000", "45000"]);
  const { transactions, has_more } = await expect(200, person, "GET /v1/wallets/30/transactions?limit=2");
  assert.deepEqual([transactions.map(({ id, kind }) => `${id} ${kind}`), has_more], [["1 discount_returned", "1 refund"], true]);
});

test("every command refuses another secret", { timeout: 2 * DEADLINE_MS }, () => {
  for (const words of [["setup"], ["audit"], ["ids", "--wallets", "-"], ["serve", "--dev", "--listen", "127.0.0.1:0"]]) {
    const { status, stdout, stderr } = vouchers([...words, ...ledger("writer", "other-secret")], "7\n");
    assert.deepEqual([status, stdout], [7, ""], words[0]);
    assert.match(stderr, /different secret/);
  }
  assert.equal(vouchers(["new-secret", file("secret")]).status, 2, "no secret is overwritten");
  assert.equal(statSync(file("secret")).mode & 0o777, 0o600);
});

test("a wallet that is imported under the printed ids can pay", { timeout: DEADLINE_MS }, async () => {
  succeed(["ids", ...ledger("reader"), "--wallets", "-", "--out", file("ids.csv")], "40\n");
  const [wallet, account, trust, opening] = readFileSync(file("ids.csv"), "utf8").split("\n")[1].split(",");
  writeFileSync(file("accounts.csv"), `id,user_data_128,ledger,code,flags\n${account},${wallet},410,1,debits_must_not_exceed_credits\n`);
  writeFileSync(file("transfers.csv"), `id,debit_account_id,credit_account_id,amount,ledger,code,reference\n${opening},${trust},${account},5000,410,6,${account}\n`);
  jangbu("import", file("transfers.csv"), "--format", "csv", "--accounts", file("accounts.csv"), ...credential("writer"));
  await expect(201, "person:40", "PUT /v1/payments/1", { wallet, merchant: "12", amount: "3000" });
  assert.equal((await expect(200, "person:40", "GET /v1/wallets/40")).balance, "2000");
});

test("a purchase that is imported from a file of lots is refunded", { timeout: DEADLINE_MS }, async () => {
  const year = new Date().getFullYear() - 1;
  const lots = ["wallet,lot,remaining,purchase_amount,subsidy,purchase_day", `41,1,40000,100000,15000,${year}-01-15`, "41,2,5000,,,", `41,3,0,10000,1000,${year}-01-02`];
  assert.match(succeed(["prepare-import", "-", "--out", file("opening"), ...ledger("reader")], lots.join("\n")), /not refundable.*: 1 \(5000 won\)/);
  jangbu("import", file("opening/transfers.csv"), "--format", "csv", "--accounts", file("opening/accounts.csv"), ...credential("writer"));
  assert.equal((await expect(200, "person:41", "POST /v1/purchases/1/refund", { rest: "40000" })).amount, "34000");
});

test("a payment outlives its service and its quorum, and the balance is always there", { timeout: 5 * DEADLINE_MS }, async () => {
  const { page, submit, confirm, shows, openTab, end } = await signedIn("en-US", "person:9");
  // However long the outage takes, the page's time for resending doesn't run out.
  await page.clock.setFixedTime(Date.now());
  await submit("buy", { amount: "50000" });
  await confirm();
  await shows("balance", "50,000");

  const other = await openTab("/");
  await other.shows("balance", "50,000");
  // The page hasn't noticed the outage yet, so it offers an ordinary payment.
  const status = await expect(200, "person:9", "GET /v1/status");
  await page.route("**/v1/status", (route) => route.fulfill({ json: { ...status, payment: "ok" } }));
  await page.waitForResponse("**/v1/status");
  await withoutService(async () => {
    await submit("pay", { merchant: "12", amount: "1000" });
    await shows("dialog", "name can’t be loaded");
    await confirm();
    await shows("payments", "Waiting for the outcome");
    await page.locator("#pay button:disabled").waitFor();
    await other.shows("payments", "Outcome not known");
    assert.doesNotMatch(await other.page.innerText("#payments"), /Nothing will be sent/);
    await other.page.close();
  });
  await page.unrouteAll();
  await shows("payments", "Paid");
  await shows("balance", "49,000");

  dev("kill", "leader");
  dev("kill", "leader");
  await shows("age", /As of \d+ s ago/);
  await shows("status", "Payments: down. Pay in cash");
  // The check of the secret needs no quorum either.
  (await serve("127.0.0.1:0")).child.kill();
  await page.reload();
  await shows("balance", "49,000");
  await submit("pay", { merchant: "12", amount: "2000" });
  await confirm();
  await shows("payments", "Waiting to be sent");
  const unanswered = await call("person:9", "POST /v1/purchases/1/refund", { rest: "50000" });
  assert.deepEqual([unanswered.code, unanswered.detail.includes("127.0.0.1")], [503, false], "no error names a node");
  await inspect(page, "person-no-quorum");
  dev("restart");
  await shows("payments", "Paid: ₩2,000");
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
    await put("purchases", { wallet, amount: "500000", price: "450000" });
    for (let count = 0; count < 100; count++) await put("payments", { wallet, merchant: "12", amount: "1000" });
    times.push(await put("purchases", { wallet, amount: "50000", price: "45000" }));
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
