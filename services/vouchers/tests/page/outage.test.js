/** Digital payments during an outage, as a customer and a shop see them. Started by run.sh. */

import assert from "node:assert/strict";

import { test } from "../../../../tests/browser/harness.js";
import {
  DEADLINE_MS, advanceClock, bank, buy, dev, expect, inspect, ledger, readQrCode, signInAt, signedIn, startGateway,
  succeed, withoutService,
} from "./service.js";

const timeout = 3 * DEADLINE_MS;
const DAY_MS = 86_400_000;
const PAYMENTS = /\/v1\/payments\//;
let nextWallet = 1;

/** Opens a wallet with 50,000 won, and returns its number. */
async function newWallet() {
  const wallet = String(nextWallet++);
  await buy(wallet, "50000");
  return wallet;
}

const balanceOf = async (wallet) => (await expect(200, "operator", `GET /v1/wallets/${wallet}`)).balance;

/**
 * Pays 25,000 won to shop 12 from a new wallet, while `fault` handles all requests about payments. Returns the phone
 * and the wallet once the page has stopped resending.
 */
async function payInDoubt(fault) {
  const wallet = await newWallet();
  const phone = await signedIn("en-US", `person:${wallet}`);
  await phone.page.locator("#working").waitFor();
  await advanceClock(phone, 0);
  await phone.page.context().route(PAYMENTS, fault);
  await phone.submit("pay", { merchant: "12", amount: "25000" });
  const firstAttempt = phone.page.waitForEvent("requestfailed", (request) => PAYMENTS.test(request.url()));
  await phone.confirm();
  await firstAttempt;
  await phone.page.waitForRequest(PAYMENTS);
  await advanceClock(phone, 31_000);
  return { ...phone, wallet };
}

const loseRequest = (route) => route.abort();
const loseResponse = (route) => route.fetch().then(() => route.abort());
const repairNetwork = ({ page }) => page.context().unrouteAll({ behavior: "wait" });

for (const [when, offsetMs] of [["a day later", DAY_MS], ["after its clock was set back", -DAY_MS]]) {
  test(`a page that is opened ${when} asks before it sends a payment in doubt`, { timeout }, async () => {
    const phone = await payInDoubt(loseRequest);
    const { page, wallet, tap, shows, end } = phone;
    await advanceClock(phone, offsetMs);
    await page.goto("about:blank");
    await repairNetwork(phone);

    const firstResponse = page.waitForResponse(PAYMENTS);
    await page.goBack();
    await firstResponse;
    assert.equal(await balanceOf(wallet), "50000");
    await shows("payments", "Outcome not known: ₩25,000");
    await inspect(page, "person-undecided");
    await tap("payments", "Pay now");
    await shows("payments", "Paid: ₩25,000");
    assert.equal(await balanceOf(wallet), "25000");
    await end();
  });
}

test("setting the clock back to the time of a payment in doubt doesn't resend it", { timeout }, async () => {
  const phone = await payInDoubt(loseRequest);
  await phone.shows("payments", "Outcome not known: ₩25,000");
  await advanceClock(phone, -20_000);
  await repairNetwork(phone);

  const response = await phone.page.waitForResponse(PAYMENTS);
  assert.deepEqual([response.request().method(), await balanceOf(phone.wallet)], ["GET", "50000"]);
  await phone.end();
});

test("a payment in doubt that was booked is shown as paid without a choice", { timeout }, async () => {
  const phone = await payInDoubt(loseResponse);
  await phone.shows("payments", "Outcome not known: ₩25,000");
  await repairNetwork(phone);
  await phone.shows("payments", /Paid: ₩25,000.*ask the shop to cancel/);
  await phone.end();
});

test("a payment in doubt that the shop has cancelled isn't shown as paid", { timeout }, async () => {
  const phone = await payInDoubt(loseResponse);
  const { wallet } = phone;
  const [{ id }] = (await expect(200, "operator", `GET /v1/wallets/${wallet}/transactions`)).transactions;
  await expect(200, "merchant:12", `POST /v1/payments/${id}/cancel`, { wallet, merchant: "12" });
  await repairNetwork(phone);
  await phone.shows("payments", /Not paid: ₩25,000.*was cancelled/);
  await phone.end();
});

test("a withdrawal outlives a reload and another tab's choice, and stops a delayed payment", { timeout }, async () => {
  let delayed;
  const phone = await payInDoubt((route) => {
    delayed ??= route.request();
    return route.abort();
  });
  const { page, wallet, tap, confirm, shows, openTab, end } = phone;
  // The other tab's button is kept, so that it can be pressed as if that tab hadn't been redrawn yet.
  const other = await openTab("/");
  const staleButton = await other.page.getByRole("button", { name: "Pay now" }).elementHandle();
  await tap("payments", "Withdraw").then(confirm);
  await other.shows("payments", "Withdrawal not confirmed yet");
  await staleButton.evaluate((button) => button.click());
  await page.reload();
  await shows("payments", "Withdrawal not confirmed yet: ₩25,000");

  await repairNetwork(phone);
  await Promise.all([shows("payments", "Withdrawn: ₩25,000"), other.shows("payments", "Withdrawn: ₩25,000")]);
  const late = await expect(200, `person:${wallet}`, `PUT ${new URL(delayed.url()).pathname}`, delayed.postDataJSON());
  assert.deepEqual([late.status, await balanceOf(wallet)], ["cancelled", "50000"]);
  await end();
});

test("the withdrawal of a payment that was booked says so, until it is dismissed", { timeout }, async () => {
  const phone = await payInDoubt(loseResponse);
  const { page, wallet, tap, confirm, shows, end } = phone;
  await tap("payments", "Withdraw").then(confirm);
  await shows("payments", "Withdrawal not confirmed yet");
  await repairNetwork(phone);
  await shows("payments", /Already paid, not withdrawn: ₩25,000.*ask the shop to cancel/);
  assert.equal(await balanceOf(wallet), "25000");
  await page.reload();
  await tap("payments", "Dismiss");
  await page.locator("#payments:empty").waitFor({ state: "attached" });
  await end();
});

/** Lets a shop show the code of a new sale, and returns the code's address and the sale's id. */
async function requestPayment({ page, submit }, amount) {
  await submit("ask", { amount });
  const url = await readQrCode(page);
  return { url, id: new URL(url).searchParams.get("sale") };
}

/** Opens a shop's code on a customer's phone, and confirms the payment with the button that has this label. */
async function payByCode({ page, submit, tap }, url, label) {
  await page.goto(url);
  await submit("pay", {});
  await tap("dialog", label);
}

/** Pays from a new wallet under a sale's id, as a customer can without the page. Returns the wallet. */
async function payDirectly(merchant, id, amount, method = "code") {
  const wallet = await newWallet();
  await expect(201, `person:${wallet}`, `PUT /v1/payments/${id}`, { wallet, merchant, amount, method });
  return wallet;
}

test("only one payment of the full amount pays a sale, and any other can be cancelled", { timeout }, async () => {
  const shop = await signedIn("en-US", "merchant:13");
  const { id } = await requestPayment(shop, "8000");
  await payDirectly("13", id, "7000");
  await payDirectly("13", id, "1000");
  await payDirectly("13", id, "8000", "card");
  await shop.shows("sale", /Waiting for payment: ₩8,000.*₩7,000Less than.*₩1,000Less than.*₩8,000Card hold/);
  for (const left of [2, 1, 0]) {
    await shop.tap("sale", "Cancel").then(shop.confirm);
    await shop.page.locator("#sale li").nth(left).waitFor({ state: "detached" });
  }

  const first = await payDirectly("13", id, "8000");
  await shop.shows("sale .well", "Paid: ₩8,000");
  await shop.tap("sale", "Dismiss");
  const second = await payDirectly("13", id, "8000");
  await shop.shows("sales", "Paid more than once: ₩8,000");
  await inspect(shop.page, "merchant-paid-twice");
  await shop.tap("sales", "Cancel").then(shop.confirm);
  await shop.shows("outcome", "Cancelled: ₩8,000");
  await shop.page.locator("#sales:empty").waitFor({ state: "attached" });
  assert.deepEqual([await balanceOf(first), await balanceOf(second)], ["42000", "50000"]);
  await shop.end();
});

test("a payment for a sale that was settled in cash is found behind newer lines", { timeout }, async () => {
  const shop = await signedIn("en-US", "merchant:14");
  const { id } = await requestPayment(shop, "6000");
  await shop.tap("sale", "Settled in cash").then(shop.confirm);
  await shop.page.locator("#sale:empty").waitFor({ state: "attached" });
  await advanceClock(shop, DAY_MS);
  await shop.page.goto("about:blank");

  const wallet = await payDirectly("14", id, "6000");
  for (let later = 1; later <= 20; later++) {
    await expect(201, `person:${wallet}`, `PUT /v1/payments/${later}`, { wallet, merchant: "14", amount: "1000" });
  }
  await shop.page.goBack();
  await shop.shows("sales", "Settled in cash, but also paid: ₩6,000");
  await shop.tap("sales", "Cancel").then(shop.confirm);
  await shop.shows("outcome", "Cancelled: ₩6,000");
  assert.equal(await balanceOf(wallet), "30000");
  await shop.end();
});

test("a shop learns that a temporary payment was refused or withdrawn, also in a degraded service", { timeout }, async () => {
  const wallet = await newWallet();
  const shop = await signedIn("en-US", "merchant:13");
  const phone = await signedIn("en-US", `person:${wallet}`);
  await expect(201, `person:${wallet}`, "PUT /v1/payments/1", { wallet, merchant: "12", amount: "40000" });
  const degraded = { ...(await expect(200, undefined, "GET /v1/status")), payment: "degraded" };
  for (const { page } of [shop, phone]) await page.context().route("**/v1/status", (route) => route.fulfill({ json: degraded }));
  await phone.page.context().route(PAYMENTS, loseRequest);

  for (const amount of ["25000", "1500"]) {
    const { url } = await requestPayment(shop, amount);
    await shop.tap("sale", "Accept provisionally");
    await phone.page.goto(url);
    await phone.shows("status", "Payments: disrupted");
    await phone.submit("pay", {});
    await phone.tap("dialog", "Pay when the service is back");
    await phone.shows("payments", `Sent, not confirmed: ₩${Number(amount).toLocaleString("en")}`);
  }
  await phone.tap("payments", "Withdraw").then(phone.confirm);
  await repairNetwork(phone);
  await phone.shows("payments", /Withdrawn: ₩1,500.*Not paid: ₩25,000/);

  await shop.shows("sale", "Payment failed: ₩1,500");
  await shop.shows("sales", /Payment failed: ₩25,000.*Keep the deposit/);
  assert.doesNotMatch(await shop.page.innerText("main"), /Accepted provisionally: ₩[1-9]|Not confirmed/);
  assert.equal(await shop.page.getByRole("button", { name: "QR code", exact: true }).count(), 0);
  await Promise.all([shop.end(), phone.end()]);
});

test("a shop's link pays nothing by itself, and its sale id pays only once", { timeout }, async () => {
  const wallet = await newWallet();
  const phone = await signedIn("en-US", `person:${wallet}`);
  const link = (amount, sale) => new URL(`/?merchant=12&amount=${amount}&sale=${sale}`, phone.page.url()).href;
  await phone.page.goto(link(2000, "../purchases/2"));
  await phone.shows("history", "Purchase");
  assert.equal(await phone.page.locator("#pay [name=amount]").inputValue(), "");
  await phone.page.goto(link(2000, 76));
  await phone.shows("history", "Purchase");

  await payByCode(phone, link(3000, 77), "Pay ₩3,000");
  await phone.shows("payments", "Paid: ₩3,000");
  await payByCode(phone, link(9000, 77), "Pay ₩9,000");
  await phone.shows("outcome", "This code has already been used");
  const otherPhone = await signedIn("en-US", `person:${wallet}`);
  await payByCode(otherPhone, link(9000, 77), "Pay ₩9,000");
  await otherPhone.shows("payments", /Not paid: ₩9,000.*This code has already been used/);
  assert.equal(await balanceOf(wallet), "47000");
  await Promise.all([phone.end(), otherPhone.end()]);
});

test("a queue waits for its own person, and a refusal of it stays visible", { timeout }, async () => {
  const [owner, stranger] = [await newWallet(), await newWallet()];
  const phone = await signedIn("en-US", `person:${owner}`);
  const { page, submit, tap, shows, comeBack, end } = phone;
  await shows("balance", "50,000");
  await page.context().route("**/v1/**", loseRequest);
  await page.reload();
  await shows("status", "can’t be reached");
  for (const amount of ["30000", "40000"]) {
    await submit("pay", { merchant: "12", amount });
    if (amount === "40000") await shows("dialog", /Another payment to this shop.*balance may be too low/);
    await tap("dialog", "Pay when the service is back");
    await shows("payments", `Waiting to be sent: ₩${Number(amount).toLocaleString("en")}`);
  }

  const sent = [];
  page.on("request", (request) => PAYMENTS.test(request.url()) && sent.push(request.url()));
  await page.setExtraHTTPHeaders({ "voucher-actor": `person:${stranger}` });
  await repairNetwork(phone);
  await comeBack();
  await shows("number", `Wallet ${stranger}`);
  await shows("history", "Purchase");
  assert.deepEqual([sent, await page.innerText("#payments")], [[], ""]);

  await page.setExtraHTTPHeaders({ "voucher-actor": `person:${owner}` });
  await page.reload();
  const outcomes = /Not paid: ₩40,000.*too low.*Pay the shop another way.*Paid: ₩30,000/;
  await shows("payments", outcomes);
  await page.reload();
  await shows("payments", outcomes);
  await end();
});

/** Checks a page, and leaves its pictures, in English and in Korean. */
async function inspectBothLanguages({ page }, name) {
  for (const language of ["en", "ko"]) {
    await inspect(page, `${name}-${language}`);
    await page.evaluate(() => document.getElementById("language").click());
  }
}

test("temporary payments are booked once, and a withdrawn payment never", { timeout: 2 * timeout }, async () => {
  const gateway = await startGateway();
  const wallet = String(nextWallet++);
  const customer = await signInAt(gateway, `person:${wallet}`);
  const grocer = await signInAt(gateway, "merchant:12");
  const baker = await signInAt(gateway, "merchant:13");

  // An ordinary day.
  await customer.submit("buy", { amount: "100000" }).then(customer.confirm);
  await customer.shows("balance", "100,000");
  const ordinary = await requestPayment(grocer, "3000");
  await inspectBothLanguages(grocer, "outage-1-code");
  await payByCode(customer, ordinary.url, "Pay ₩3,000");
  await grocer.shows("sale", "Paid: ₩3,000");
  await customer.shows("vouchers", "97,000");
  await inspectBothLanguages(customer, "outage-2-paid");

  // The nodes and the service stop between the customer's two taps.
  const doubtful = await requestPayment(grocer, "25000");
  await customer.page.goto(doubtful.url);
  await customer.submit("pay", {});
  await customer.shows("dialog", "Pay ₩25,000");
  const temporary = [];
  await withoutService(async () => {
    dev("stop");
    await customer.confirm();
    await customer.shows("payments", "Waiting for the outcome");
    await advanceClock(customer, 31_000);
    for (const { page } of [customer, grocer, baker]) await page.reload();
    await customer.shows("balance", "97,000");
    await customer.shows("age", /As of .*\d:\d\d/);
    await customer.shows("vouchers", /97,000.*Valid until.*As of/);
    await customer.shows("status", "can’t be reached");
    assert.doesNotMatch(await customer.page.innerText("#status"), /paper/i);
    await customer.shows("payments", /Outcome not known: ₩25,000.*Pay when the service is back.*Withdraw/);
    await inspectBothLanguages(customer, "outage-3-undecided");
    await customer.tap("payments", "Withdraw").then(customer.confirm);
    await grocer.tap("sales", "Settled in cash").then(grocer.confirm);

    for (const [shop, amount] of [[grocer, "12000"], [baker, "7000"]]) {
      const sale = await requestPayment(shop, amount);
      await shop.shows("sale", "you bear the loss");
      await inspectBothLanguages(shop, "outage-4-offer");
      await shop.tap("sale", "Accept provisionally");
      await shop.shows("sale", "Not confirmed");
      await advanceClock(customer, 60_000);
      await customer.page.goto(sale.url);
      await customer.shows("status", "can’t be reached");
      await customer.submit("pay", {});
      await customer.shows("dialog", /Last known balance₩97,000.*the shop bears the risk/);
      await inspect(customer.page, "outage-5-consent");
      await customer.tap("dialog", "Pay when the service is back");
      await customer.shows("payments", `Waiting to be sent: ₩${Number(amount).toLocaleString("en")}`);
      temporary.push(sale);
    }
    await customer.page.reload();
    await customer.shows("payments", /to be sent: ₩7,000.*to be sent: ₩12,000.*not confirmed yet: ₩25,000/);
    await inspectBothLanguages(customer, "outage-6-queue");

    await requestPayment(grocer, "18001");
    await grocer.shows("sale", "exceed the ₩30,000 limit");
    assert.equal(await grocer.page.getByRole("button", { name: "Accept provisionally" }).count(), 0);
    await grocer.tap("sale", "Discard").then(grocer.confirm);
    await grocer.page.reload();
    await grocer.shows("sales", /Not confirmed: ₩12,000.*₩12,000 of ₩30,000/);
    await inspectBothLanguages(grocer, "outage-7-unconfirmed");
    dev("start");
  });

  await customer.shows("payments", /Paid: ₩7,000.*Paid: ₩12,000.*Withdrawn: ₩25,000/);
  await grocer.shows("sales", /Paid: ₩12,000.*Return the deposit/);
  await baker.shows("sale", /Paid: ₩7,000.*Return the deposit/);
  await customer.shows("balance", "78,000");
  await inspectBothLanguages(customer, "outage-8-settled");

  const { transactions } = await expect(200, "operator", `GET /v1/wallets/${wallet}/transactions`);
  const booked = transactions.filter(({ kind }) => kind !== "purchase").map(({ id }) => id);
  assert.deepEqual(booked.sort(), [ordinary, ...temporary].map(({ id }) => id).sort());
  const body = { wallet, merchant: "12", amount: "25000" };
  assert.equal((await expect(200, `person:${wallet}`, `PUT /v1/payments/${doubtful.id}`, body)).status, "cancelled");
  succeed(["settle", ...ledger("writer")]);
  assert.deepEqual(JSON.parse(succeed(["audit", ...ledger("reader"), "--bank", bank.address])).breaches, []);
  await Promise.all([customer.end(), grocer.end(), baker.end()]);
});
