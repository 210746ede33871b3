/** Digital payments during an outage, as a customer and a shop see them. Started by run.sh. */

import assert from "node:assert/strict";

import { test } from "../../../../tests/browser/harness.js";
import { DEADLINE_MS, expect, inspect, signedIn } from "./service.js";

const timeout = 3 * DEADLINE_MS;
const DAY_MS = 86_400_000;
const PAYMENTS = /\/v1\/payments\//;
let nextWallet = 1;

/** Opens a wallet with 50,000 won, and returns its number. */
async function newWallet() {
  const wallet = String(nextWallet++);
  await expect(201, `person:${wallet}`, "PUT /v1/purchases/1", { wallet, amount: "50000" });
  return wallet;
}

const balanceOf = async (wallet) => (await expect(200, "operator", `GET /v1/wallets/${wallet}`)).balance;

/** Sets the clock of all tabs of a phone to some time after its present time, and stops it there. */
async function advanceClock({ page }, ms) {
  await page.clock.setFixedTime((await page.evaluate(() => Date.now())) + ms);
}

/**
 * Pays 25,000 won to shop 12 from a new wallet, while `fault` handles all requests about payments. Returns the phone
 * and the wallet once the page has stopped resending.
 */
async function payInDoubt(fault) {
  const wallet = await newWallet();
  const phone = await signedIn("en-US", `person:${wallet}`);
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

test("a payment in doubt that was booked is shown as paid without a choice", { timeout }, async () => {
  const phone = await payInDoubt(loseResponse);
  await phone.shows("payments", "Outcome not known: ₩25,000");
  await repairNetwork(phone);
  await phone.shows("payments", "Paid: ₩25,000");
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
