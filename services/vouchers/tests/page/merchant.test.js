/**
 * The page of a shop: paper notes with the service, without it and without a quorum; sales, holds and cancels. Started
 * by run.sh.
 */

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";

import { test } from "../../../../tests/browser/harness.js";
import { DEADLINE_MS, SHOPS, admin, bank, buy, dev, expect, file, inspect, jangbu, ledger, service, signedIn, succeed, withoutService } from "./service.js";

/** The time within which the status must show an outage. */
const OUTAGE_MS = 15_000;
const timeout = 3 * DEADLINE_MS;
let next = 1;

/** Prints notes of 10,000 won, and sells them. */
async function sell(count) {
  const options = ["--terms", file("terms.toml"), "--secret-file", file("secret"), "--signing-key", file("sign.key"), "--url", `http://${service.address}`];
  const out = file(`notes-${next}.csv`);
  options.push("--series", "2026-A", "--amount", "10000", "--first", `${next}`, "--count", `${count}`);
  succeed(["paper", "print", ...options, "--out", out]);
  const csv = readFileSync(out, "utf8");
  const notes = csv.trim().split("\n").slice(1).map((row) => row.split(",")).map(([serial, , short, url]) => ({ serial, short, url, code: url.split("#")[1] }));
  await expect(201, "operator", `PUT /v1/paper-sales/${next}`, { wallet: `${next}`, serials: notes.map(({ serial }) => serial) });
  next += count;
  return notes;
}

const statusOf = async ({ code }) => (await expect(200, "merchant:12", "POST /v1/notes/check", { code })).status;

/** A shop's telephone that is ready for an outage: it has the terms, and the service worker has the files. */
async function till(locale, merchant) {
  const phone = await signedIn(locale, `merchant:${merchant}`);
  await phone.shows("balance", /\d/);
  await phone.page.locator("#working").waitFor();
  await phone.page.waitForFunction(() => localStorage.terms);
  await phone.page.evaluate(() => navigator.serviceWorker.ready.then(() => {}));
  return phone;
}

/** Opens a note's QR code, and waits for the verdict on that note. */
async function scan({ page, shows }, { url, serial }, title, text = "") {
  await page.goto(url);
  await shows("verdict", new RegExp(`${title}.*${serial}.*${text}`));
}

async function acceptProvisionally(phone, note) {
  await scan(phone, note, "Genuine, not confirmed");
  await phone.tap("verdict", "Accept provisionally");
  await phone.shows("queue", note.serial);
}

for (const [locale, valid, redeem, redeemed, used] of [
  ["ko-KR", "유효", "10,000원 사용 처리", "사용 처리되었습니다", "이 가맹점에서 이미 사용"],
  ["en-US", "Valid, not redeemed", "Redeem ₩10,000", "Redeemed", "already used at this shop"],
]) {
  test(`a scan only checks a note, and the till's button redeems it once (${locale})`, { timeout }, async () => {
    const [scanned, typed] = await sell(2);
    const { page, tap, submit, shows, end } = await signedIn(locale, "merchant:12", `/merchant#${scanned.code}`);
    await shows("verdict", valid);
    assert.equal(page.url(), `http://${service.address}/merchant`, "the code leaves the address bar");
    assert.equal(await statusOf(scanned), "valid");
    await shows("number", SHOPS[12]);
    await inspect(page, `merchant-valid-${locale}`);
    await tap("verdict", redeem);
    await shows("verdict .well", redeemed);
    await submit("note", { code: scanned.url });
    await shows("verdict .bad", used);
    await submit("note", { code: typed.short.toLowerCase().replace(".", " ") });
    await shows("verdict .well", typed.serial);
    assert.deepEqual([await statusOf(scanned), await statusOf(typed)], ["redeemed", "redeemed"]);
    await shows("history", /10,000.*10,000/);
    await inspect(page, `merchant-${locale}`);
    await end();
  });
}

test("without the service, genuine notes are queued up to the cap, and of two copies one is paid", { timeout }, async () => {
  const [paid, copied, second, third, excess] = await sell(5);
  const [shop, rival] = await Promise.all([till("en-US", 13), till("en-US", 14)]);
  // A load with the service replaces the files of an older version.
  await shop.page.evaluate(async () => (await caches.open("pages")).put("/merchant.js", new Response("")));
  await shop.page.reload();
  await shop.shows("number", SHOPS[13]);
  await shop.submit("note", { code: paid.code });
  await shop.shows("verdict", "Redeemed");

  await withoutService(async () => {
    await shop.page.reload();
    await shop.shows("status", "can’t be reached");
    const cached = await shop.page.evaluate(async () => (await (await caches.open("pages")).keys()).map(({ url }) => url));
    assert.deepEqual(cached.filter((url) => /v1|#/.test(url)), []);
    const alter = (from, to) => ({ url: copied.url.replace(from, to), serial: copied.serial.replace(from, to) });
    await scan(shop, alter("-10000-", "-20000-"), "Don’t accept", "isn’t genuine");
    await scan(shop, paid, "Don’t accept", "already been redeemed at this shop");
    // Another spelling of the same signature, which the service would refuse later.
    await scan(shop, alter(/[AQgw]$/, (last) => String.fromCharCode(last.charCodeAt(0) + 1)), "Don’t accept", "isn’t genuine");
    await shop.submit("note", { code: copied.short });
    await shop.shows("verdict", "Short codes can’t be verified");
    await shop.submit("note", { code: copied.code });
    await shop.shows("verdict", "Genuine, not confirmed");
    assert.ok(await shop.page.locator("#waiting").isHidden(), "nothing is queued without the shop's tap");

    await acceptProvisionally(shop, copied);
    await scan(shop, copied, "Already accepted");
    // A camera opens each code in a new tab.
    const tab = await shop.openTab("/merchant");
    await acceptProvisionally(tab, second);
    await tab.page.close();
    await scan(shop, third, "Genuine, not confirmed");
    await inspect(shop.page, "merchant-offline");
    await shop.tap("verdict", "Accept provisionally");
    await shop.page.reload();
    await shop.shows("allowance", "₩30,000 of ₩30,000");
    await scan(shop, excess, "Don’t accept", "limit for provisional");
    await acceptProvisionally(rival, copied);
    // So that the first shop is first.
    await rival.page.goto("about:blank");
  });

  await shop.comeBack();
  await shop.shows("results", "Confirmed and paid: ₩30,000");
  await shop.shows("balance", "40,000");
  assert.equal(await statusOf(excess), "valid");
  await rival.page.goto(`http://${service.address}/merchant`);
  const told = /Not paid: ₩10,000.*already used at another shop on .*\d:\d\d/;
  await rival.shows("results", told);
  await rival.page.reload();
  await rival.shows("results", told);
  await rival.shows("balance", "₩0");
  await inspect(rival.page, "merchant-refused");
  await rival.tap("results", "Dismiss");
  await rival.page.locator("#results:empty").waitFor({ state: "attached" });
  await Promise.all([shop.end(), rival.end()]);
});

test("a redemption whose response is lost is neither refused nor forgotten, nor sent for another shop", { timeout }, async () => {
  const [note] = await sell(1);
  const { page, submit, shows, comeBack, end } = await till("en-US", 12);
  // What was definitely not done isn't sent again: the shop may have handed the note back.
  await page.route("**/v1/redemptions/*", (route) => route.fulfill({ status: 503, json: { done: "no" } }));
  await submit("note", { code: note.code });
  await shows("verdict", "Genuine, not confirmed");
  assert.ok(await page.locator("#waiting").isHidden());

  await page.route("**/v1/redemptions/*", async (route) => {
    await route.fetch();
    await route.abort();
  });
  await submit("note", { code: note.short });
  await shows("verdict", "Outcome not known yet");
  assert.equal(await statusOf(note), "redeemed");
  const signIn = async (merchant) => {
    await page.setExtraHTTPHeaders({ "voucher-actor": `merchant:${merchant}` });
    await page.reload();
    await shows("number", SHOPS[merchant]);
  };
  await signIn(13);
  assert.ok(await page.locator("#waiting").isHidden());
  await signIn(12);
  await shows("queue", note.serial);
  await page.unrouteAll({ behavior: "wait" });
  await comeBack();
  await shows("results", "Confirmed and paid: ₩10,000");
  await end();
});

test("provisional acceptance queues the code that it has verified, also while a wrong one is in flight", { timeout }, async () => {
  const [note] = await sell(1);
  const shop = await till("en-US", 12);
  await shop.page.route("**/v1/{redemptions,notes}/*", (route) => route.abort());
  await shop.submit("note", { code: note.short.replace(/\d$/, (last) => (Number(last) + 1) % 10) });
  await shop.shows("verdict", "Outcome not known yet");
  const inFlight = await new Promise((resolve) => shop.page.route("**/v1/redemptions/*", resolve, { times: 1 }).then(shop.comeBack));
  await shop.page.goto(note.url);
  await shop.tap("verdict", "Accept provisionally");
  await inFlight.continue();
  await shop.page.unrouteAll();
  await shop.shows("results", "Confirmed and paid: ₩10,000");
  await shop.end();
});

test("while the status says that paper is down, a shop can still redeem", { timeout }, async () => {
  const [scanned, typed, checked] = await sell(3);
  const shop = await till("en-US", 12);
  const status = await expect(200, "merchant:12", "GET /v1/status");
  await shop.page.route("**/v1/status", (route) => route.fulfill({ json: { ...status, paper: "down" } }));
  await shop.shows("status", "Paper vouchers: down");
  await scan(shop, scanned, "Genuine, not confirmed", "Accept provisionally.*Redeem");
  await inspect(shop.page, "merchant-paper-down");
  await shop.tap("verdict", "Redeem");
  await shop.shows("verdict .well", scanned.serial);
  await shop.submit("note", { code: typed.short });
  await shop.shows("verdict .well", typed.serial);
  await shop.page.locator("#note input").fill(checked.short);
  await shop.tap("note", "Check only");
  await shop.shows("verdict", "until it is redeemed");
  await shop.tap("verdict", "Redeem");
  await shop.shows("verdict .well", checked.serial);
  await shop.end();
});

test("a link with a short code only fills the field, and uses up no attempt", { timeout }, async () => {
  const [note] = await sell(1);
  const { page, shows, tap, end } = await till("en-US", 13);
  // More than a shop's wrong codes of an hour, into a loaded page and into a new one.
  for (let number = 10; number < 32; number++) {
    const code = `${note.serial}.000000${number}`;
    if (number % 2) await page.goto("about:blank");
    await page.goto(`http://${service.address}/merchant#${code}`);
    await page.waitForFunction((code) => document.querySelector("#note input").value === code, code);
    await shows("balance", /\d/);
  }
  await page.locator("#note input").fill(note.short);
  await tap("note", "Check only");
  await shows("verdict", "Valid, not redeemed");
  await end();
});

test("a card hold is shown as not paid until the shop captures it", { timeout }, async () => {
  const parties = { wallet: "901", merchant: "13" };
  const hold = (id, amount) => expect(201, "person:901", `PUT /v1/payments/${id}`, { ...parties, amount, method: "card" });
  await buy("901", "50000");
  await hold(2, "6100");
  const { page, tap, shows, comeBack, end } = await signedIn("en-US", "merchant:13");
  await shows("history li:first-child", /not paid yet.*Capture.*Cancel₩6,100/);
  await inspect(page, "merchant-hold");
  await tap("history", "Capture");
  await shows("outcome", "Captured and paid: ₩6,100");
  await shows("history li:first-child", /^Payment.*\+₩6,100/);

  // The hold is cancelled while the capture is on its way.
  await hold(3, "1900");
  await page.route("**/capture", (route) => expect(200, "operator", "POST /v1/payments/3/cancel", parties).then(() => route.continue()));
  await comeBack();
  await tap("history", "Capture");
  await shows("outcome .bad", /Not captured: ₩1,900.*cancelled/);
  await end();
});

test("a hold and a payment behind twenty newer lines can be captured and cancelled", { timeout }, async () => {
  const pay = (id, amount, method) => expect(201, "person:902", `PUT /v1/payments/${id}`, { wallet: "902", merchant: "13", amount, method });
  await buy("902", "70000");
  await pay(1, "3300", "code");
  await pay(2, "40000", "card");
  // A wallet can have 20 open holds.
  for (let id = 3; id < 22; id++) await pay(id, "1000", "card");
  await pay(22, "1000", "code");
  const { page, tap, confirm, shows, end } = await signedIn("en-US", "merchant:13");
  await shows("figures", "Card holds to capture₩59,000");
  await tap("history", "Earlier");
  await shows("history", /latest.*Capture.*₩40,000/);
  await inspect(page, "merchant-earlier");
  await tap("history", "Capture");
  await shows("history li:nth-child(2)", /^Payment.*\+₩3,300/);
  await tap("history", "Cancel").then(confirm);
  await shows("history li:nth-child(2)", /Cancelled\+₩3,300/);
  await tap("history", "Back to latest");
  await shows("history", /^Payment returned.*\+₩40,000/);
  await end();
});

test("a shop cancels a payment, and is told why it can't after a payout or while it is frozen", { timeout }, async () => {
  const pay = (id, amount) => expect(201, "person:900", `PUT /v1/payments/${id}`, { wallet: "900", merchant: "14", amount });
  await buy("900", "50000");
  await pay(2, "7000");
  succeed(["settle", ...ledger("writer")]);
  await pay(3, "3000");
  const { page, tap, confirm, shows, end } = await signedIn("en-US", "merchant:14");
  const cancel = () => tap("history", "Cancel").then(confirm);
  await shows("balance", "3,000");
  await cancel();
  await shows("outcome", "Cancelled: ₩3,000");
  await shows("history", "Payment returned");
  await cancel();
  await shows("outcome", /Not cancelled: ₩7,000.*exceeds.*Ask the operator/);

  await pay(4, "2000");
  const [account, against] = succeed(["ids", ...ledger("reader"), "--merchants", "-"], "14\n13\n").split("\n").slice(1).map((row) => row.split(",")[1]);
  jangbu("account", "freeze", account, "--against", against, ...admin);
  await page.reload();
  await shows("frozen", "frozen");
  await cancel();
  await shows("outcome", /Not cancelled: ₩2,000.*frozen/);
  await expect(200, "operator", "POST /v1/payments/2/cancel", { wallet: "900", merchant: "14" });
  await shows("figures", "Debt, deducted from payouts₩7,000");
  await inspect(page, "merchant-frozen");
  await end();
});

test("without a quorum both pages show the outage and the notice, and a note waits for recovery", { timeout }, async () => {
  const [note] = await sell(1);
  const [shop, person] = await Promise.all([till("en-US", 12), signedIn("ko-KR", "person:900")]);
  dev("kill", "leader");
  dev("kill", "leader");
  writeFileSync(file("notice.toml"), `
    [[notices]]
    at = 2025-09-26T20:45:00+09:00
    ko = "이전 장애는 복구되었습니다."
    en = "The earlier outage is over."
    resolved = true

    [[notices]]
    at = 2025-09-27T13:30:00+09:00
    ko = "오후 3시에 복구될 예정입니다."
    en = "We expect to be back at 3 pm."
  `);
  await Promise.all([shop.shows("status", "Paper vouchers: down. Scan", OUTAGE_MS), person.shows("status", "결제 중단", OUTAGE_MS)]);
  await shop.shows("status", /Sep 27, 2025.*1:30.*back at 3 pm/);
  await shop.tap("status", "All notices");
  await shop.shows("notices", /back at 3 pm.*Sep 26, 2025.*resolved.*earlier outage/);
  await person.shows("status", "오후 3시");
  await acceptProvisionally(shop, note);
  await inspect(shop.page, "merchant-no-quorum");
  await shop.page.locator("#language").click();
  await shop.shows("verdict", "임시 접수했습니다");
  dev("restart");
  await shop.shows("results", "확정되었습니다: 10,000원");
  await person.page.locator("#working").waitFor();
  await Promise.all([shop.end(), person.end()]);
});

test("the audit finds every rule kept, and the bank agrees", () => {
  assert.deepEqual(JSON.parse(succeed(["audit", ...ledger("reader"), "--bank", bank.address])).breaches, []);
});
