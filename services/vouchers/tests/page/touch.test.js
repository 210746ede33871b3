/** Both pages under impatient fingers, and the accuracy of what they say about a payment. Started by run.sh. */

import assert from "node:assert/strict";

import { test } from "../../../../tests/browser/harness.js";
import {
  DEADLINE_MS, advanceClock, buy, expect, inspect, readQrCode, service, signInAt, signedIn, startGateway,
} from "./service.js";

const timeout = 3 * DEADLINE_MS;
const PAYMENTS = /\/v1\/payments\//;
let nextWallet = 1;

/** Opens a wallet with 50,000 won, and returns its number. */
async function newWallet() {
  const wallet = String(nextWallet++);
  await buy(wallet, "50000");
  return wallet;
}

const balanceOf = async (wallet) => (await expect(200, "operator", `GET /v1/wallets/${wallet}`)).balance;
const pay = (wallet, id, merchant, amount, method = "code") =>
  expect(201, `person:${wallet}`, `PUT /v1/payments/${id}`, { wallet, merchant, amount, method });

/** Opens the page of an actor, and waits until it has loaded the status and the history. */
async function open(locale, actor, path) {
  const phone = await signedIn(locale, actor, path);
  await phone.page.locator("#working").waitFor();
  await phone.shows("history", /./);
  return phone;
}

/** Touches the middle of an element, whether or not it is ready for a tap. */
async function touch(page, selector) {
  const element = page.locator(selector).first();
  await element.evaluate((element) => element.scrollIntoView({ block: "nearest" }));
  const { x, y, width, height } = await element.boundingBox();
  await page.touchscreen.tap(x + width / 2, y + height / 2);
}

/** Stops the page's timers, so that the test decides how much time passes between two taps. */
async function stopTimers(page) {
  await page.clock.pauseAt(Date.now() + 10_000);
}

/** Returns a list that collects the page's requests that can move money. */
function collectWrites(page) {
  const writes = [];
  page.on("request", (request) => request.method() !== "GET" && writes.push(request.url()));
  return writes;
}

/** Suspends the service while `work` runs. Requests wait in its sockets, and are processed afterwards. */
async function whileSuspended(work) {
  service.child.kill("SIGSTOP");
  try {
    await work();
  } finally {
    service.child.kill("SIGCONT");
  }
}

/** Makes a phone see this state of payments in the service's status. */
async function reportPayments({ page }, payment) {
  const json = { ...(await expect(200, undefined, "GET /v1/status")), payment };
  await page.context().route("**/v1/status", (route) => route.fulfill({ json }));
}

/** For each dialog, a function that opens a page, and returns it with the button that opens the dialog. */
const DIALOGS = {
  pay: async (locale, wallet) => [await open(locale, `person:${wallet}`, "/?merchant=12&amount=3000"), "#pay .primary"],
  async buy(locale, wallet) {
    const phone = await open(locale, `person:${wallet}`);
    await phone.page.locator(".tabs [value=buy]").tap();
    await phone.page.locator("#buy input").fill("10000");
    return [phone, "#buy .primary"];
  },
  refund: async (locale, wallet) => [await open(locale, `person:${wallet}`), "#vouchers button"],
  async withdraw(locale, wallet) {
    const phone = await open(locale, `person:${wallet}`);
    await phone.page.route(PAYMENTS, (route) => route.abort());
    await phone.submit("pay", { merchant: "12", amount: "3000" }).then(phone.confirm);
    return [phone, "#payments button"];
  },
  async cancel(locale, wallet) {
    await pay(wallet, 1, "12", "3000");
    return [await open(locale, "merchant:12"), "#history button"];
  },
  async discard(locale) {
    const shop = await open(locale, "merchant:12");
    await shop.submit("ask", { amount: "3000" });
    return [shop, "#sale button:last-child"];
  },
};

for (const locale of ["en-US", "ko-KR"]) {
  for (const [name, prepare] of Object.entries(DIALOGS)) {
    test(`repeated taps neither confirm nor close the ${name} dialog (${locale})`, { timeout }, async () => {
      const [{ page, confirm, end }, opener] = await prepare(locale, await newWallet());
      await page.locator(opener).first().tap({ trial: true });
      await stopTimers(page);
      await touch(page, opener);
      await page.locator("#dialog").waitFor();
      for (const button of [".primary", "button", ".primary", ".primary"]) {
        await page.clock.runFor(200);
        await touch(page, `#dialog ${button}`);
        assert.ok(await page.locator("#dialog").isVisible());
      }
      await page.clock.resume();
      await confirm();
      await page.locator("#dialog").waitFor({ state: "hidden" });
      await end();
    });
  }
}

test("the second tap on a dialog's button doesn't press a button behind the dialog", { timeout }, async () => {
  await pay(await newWallet(), 1, "13", "4000", "card");
  const { page, tap, shows, end } = await open("en-US", "merchant:13");
  const writes = collectWrites(page);
  await tap("history", "Cancel");
  await page.locator("#dialog button").first().tap({ trial: true });
  await stopTimers(page);
  await touch(page, "#dialog button");
  await page.clock.runFor(200);
  await touch(page, "#history button:text('Capture')");
  assert.deepEqual([await page.innerText("#outcome"), writes], ["", []]);
  await page.clock.resume();
  await tap("history", "Capture");
  await shows("outcome", "Captured and paid");
  await end();
});

for (const [form, lookup, balance] of [["pay", "**/v1/merchants/12", "47000"], ["buy", "**/v1/terms", "60000"]]) {
  test(`a second tap on a slow ${form} form starts nothing`, { timeout }, async () => {
    const wallet = await newWallet();
    const [{ page, confirm, shows, end }, button] = await DIALOGS[form]("en-US", wallet);
    await page.locator(button).tap({ trial: true });
    const { promise: released, resolve: release } = Promise.withResolvers();
    let lookupsCount = 0;
    await page.route(lookup, async (route) => {
      lookupsCount++;
      await released;
      await route.continue();
    });
    await stopTimers(page);
    await touch(page, button);
    await page.clock.runFor(2_500);
    await touch(page, button);
    await page.locator(`#${form} input`).last().press("Enter");
    assert.ok(await page.locator(button).isDisabled(), "the button is shown as busy");
    release();
    await page.clock.resume();
    await confirm();
    await shows("payments .well", "₩");
    assert.deepEqual([lookupsCount, await balanceOf(wallet)], [1, balance]);
    assert.ok(await page.locator(button).isEnabled());
    await end();
  });
}

test("a payment that waits for a suspended service can be withdrawn", { timeout }, async () => {
  const wallet = await newWallet();
  const { page, submit, tap, confirm, shows, end } = await open("en-US", `person:${wallet}`);
  const writes = collectWrites(page);
  await whileSuspended(async () => {
    await shows("status", "can’t be reached");
    await submit("pay", { merchant: "12", amount: "3000" });
    await tap("dialog", "Pay when the service is back");
    await shows("payments", "Waiting to be sent");
    await tap("payments", "Withdraw");
    assert.deepEqual(writes, []);
    await confirm();
    await shows("payments", "It hasn’t been sent");
  });
  await shows("payments", "Withdrawn: ₩3,000");
  assert.equal(await balanceOf(wallet), "50000");
  await end();
});

test("a queued payment is held while payments are down, and is shown as sent once it is", { timeout }, async () => {
  const phone = await open("en-US", `person:${await newWallet()}`);
  const { page, submit, confirm, shows, end } = phone;
  const writes = collectWrites(page);
  await page.context().route(PAYMENTS, (route) => route.abort());
  await reportPayments(phone, "down");
  await shows("status", "Payments: down");
  await submit("pay", { merchant: "12", amount: "3000" }).then(confirm);
  await shows("payments", "Waiting to be sent");
  await page.reload();
  await shows("vouchers", "Refund");
  await shows("payments", "Waiting to be sent");
  assert.deepEqual(writes, []);

  await reportPayments(phone, "degraded");
  await shows("payments", /Sent, not confirmed: ₩3,000.*may have gone through/);
  await reportPayments(phone, "down");
  await page.reload();
  await shows("payments", "Sent, not confirmed");
  await page.context().unrouteAll({ behavior: "wait" });
  await shows("payments", "Paid: ₩3,000");
  await end();
});

for (const [locale, label] of [["en-US", "No."], ["ko-KR", "결제 번호"]]) {
  test(`a shop cancels one of two equal payments by its number (${locale})`, { timeout }, async () => {
    const [wallet, other] = [await newWallet(), await newWallet()];
    const phone = await open(locale, `person:${wallet}`, "/?merchant=14&amount=3000&sale=987654321");
    await phone.submit("pay", {}).then(phone.confirm);
    const number = `${label} 4321-${wallet}`;
    await phone.shows("payments .well", number);
    await phone.shows("history", number);
    // Both customers have scanned the same code.
    await pay(other, 987654321, "14", "3000");

    const shop = await open(locale, "merchant:14");
    await shop.shows("history", `${label} 4321-${other}`);
    await shop.page.locator("#history li", { hasText: number }).getByRole("button").tap();
    await shop.shows("dialog", number);
    await shop.confirm();
    await shop.shows("outcome .well", "3,000");
    assert.deepEqual([await balanceOf(wallet), await balanceOf(other)], ["50000", "47000"]);
    await Promise.all([shop.end(), phone.end()]);
  });
}

for (const [locale, title] of [["en-US", "Payment received without this code"], ["ko-KR", "코드 없이 들어온 결제"]]) {
  test(`an open sale shows a payment that was typed in, and no other (${locale})`, { timeout }, async () => {
    const [wallet, other] = [await newWallet(), await newWallet()];
    const [shop, phone] = [await open(locale, "merchant:13"), await open(locale, `person:${wallet}`)];
    await pay(other, 1, "13", "3000");
    await shop.submit("ask", { amount: "3000" });
    const otherSale = new URL(await readQrCode(shop.page)).searchParams.get("sale");
    await shop.submit("ask", { amount: "3000" });
    await pay(other, otherSale, "13", "3000");
    await pay(other, 2, "13", "2000");

    await phone.submit("pay", { merchant: "13", amount: "3000" }).then(phone.confirm);
    await phone.shows("payments .well", "3,000");
    await shop.shows("sale", title);
    const number = await phone.page.locator("#payments small").last().innerText();
    assert.deepEqual(await shop.page.locator("#sale b").allInnerTexts(), [number]);
    await inspect(shop.page, `merchant-typed-${locale}`);

    await shop.page.locator("#history li", { hasText: number }).getByRole("button").tap();
    await shop.confirm();
    await shop.page.locator("#sale b").waitFor({ state: "detached" });
    await Promise.all([shop.end(), phone.end()]);
  });
}

test("a cancelled payment and a refunded purchase lose their green cards", { timeout }, async () => {
  const wallet = String(nextWallet++);
  const { page, submit, confirm, shows, end } = await signedIn("en-US", `person:${wallet}`);
  await submit("buy", { amount: "20000" }).then(confirm);
  await shows("payments .well", "Bought");
  await expect(200, `person:${wallet}`, `POST /v1/purchases/${await newestId(wallet)}/refund`, { rest: "20000" });
  await shows("payments", "already been refunded");

  await buy(wallet, "20000", 2);
  await submit("pay", { merchant: "12", amount: "3000" }).then(confirm);
  await shows("payments .well", "Paid: ₩3,000");
  await expect(200, "merchant:12", `POST /v1/payments/${await newestId(wallet)}/cancel`, { wallet, merchant: "12" });
  await shows("payments", /Not paid: ₩3,000.*was cancelled/);
  assert.equal(await page.locator("#payments .well").count(), 0);
  await end();
});

async function newestId(wallet) {
  const { transactions } = await expect(200, "operator", `GET /v1/wallets/${wallet}/transactions`);
  return transactions[0].id;
}

for (const [name, retry] of [["pay", "Pay now"], ["buy", "Buy now"], ["refund", "Refund now"]]) {
  test(`a page that is reopened after a ${name} request was cut off asks immediately`, { timeout }, async () => {
    const [phone, opener] = await DIALOGS[name]("en-US", await newWallet());
    const { page, tap, confirm, shows, end } = phone;
    await advanceClock(phone, 0);
    await page.context().route(/\/v1\/(payments|purchases)\//, (route) => route.abort());
    await page.locator(opener).tap().then(confirm);
    await shows("payments", "No need to try again");
    await page.reload();
    await shows("payments", "₩");
    assert.match(await page.innerText("#payments"), /^Outcome not known/);
    await page.context().unrouteAll({ behavior: "wait" });
    await tap("payments", retry);
    await shows("payments .well", "₩");
    await end();
  });
}

/** Checks that a page asks for a new sign-in, and offers nothing but the choice of language. */
async function assertSignedOut({ page, shows }) {
  await shows("stranger", "Sign in again");
  assert.deepEqual(await page.getByRole("button").allInnerTexts(), ["한국어"]);
  assert.equal(await page.locator("input:visible").count(), 0);
  assert.equal(await page.innerText("#status"), "");
}

test("a sign-out closes the dialogs and the forms of both pages", { timeout }, async () => {
  const gateway = await startGateway();
  const phone = await signInAt(gateway, `person:${await newWallet()}`);
  const shop = await signInAt(gateway, "merchant:12");
  await phone.submit("pay", { merchant: "12", amount: "3000" });
  await phone.shows("dialog", "Pay ₩3,000");
  await shop.submit("ask", { amount: "3000" });
  await shop.tap("sale", "Discard");
  gateway.sessions.clear();
  for (const each of [phone, shop]) {
    await assertSignedOut(each);
    await each.end();
  }
});

for (const form of ["pay", "buy"]) {
  test(`the ${form} form opens no dialog if its lookup discovers a sign-out`, { timeout }, async () => {
    const [phone, button] = await DIALOGS[form]("en-US", await newWallet());
    await phone.page.locator(button).tap({ trial: true });
    // The next poll must not discover the sign-out first.
    await phone.page.route("**/v1/**", (route) => {
      if (/merchants|terms/.test(route.request().url())) route.fulfill({ status: 401, body: "Unauthorized" });
    });
    await phone.page.locator(button).tap();
    await assertSignedOut(phone);
    await phone.end();
  });
}
