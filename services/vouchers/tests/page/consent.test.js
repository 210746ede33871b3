/**
 * The customer's page sends a payment, a purchase or a refund only if the person who is signed in has approved it since
 * they signed in, and for no more than they saw. Started by run.sh.
 */

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { test } from "../../../../tests/browser/harness.js";
import {
  DEADLINE_MS, advanceClock, bank, buy, expect, file, inspect, ledger, serve, signInAt, startGateway, succeed,
} from "./service.js";

const timeout = 3 * DEADLINE_MS;
const OUTAGE = () => true;
const NOTHING = () => false;
const BOOKINGS = ({ method }) => method !== "GET";
let nextWallet = 1;

/**
 * How each operation is approved during an outage, and what follows when it is booked. Each wallet begins with 20,000
 * won. The payment is queued, so its approval has no time limit.
 */
const OPERATIONS = {
  payment: {
    async approve({ submit, tap }) {
      await submit("pay", { merchant: "12", amount: "5000" });
      await tap("dialog", "Pay when the service is back");
    },
    button: "Pay now",
    booked: "Paid: ₩5,000",
    balance: "15000",
  },
  purchase: {
    approve: ({ submit, confirm }) => submit("buy", { amount: "10000" }).then(confirm),
    button: "Buy now",
    booked: /Bought: ₩10,000.*₩9,000 from your bank/,
    balance: "30000",
    afterPriceChange: /Not bought: ₩10,000.*price has gone up/,
  },
  refund: {
    approve: ({ tap, confirm }) => tap("vouchers", "Refund ₩18,000").then(confirm),
    button: "Refund now",
    booked: "Refunded: ₩18,000",
    balance: "0",
    afterPriceChange: /Outcome not known: ₩18,000.*last attempt was refused: More is left/,
  },
};

/** What happens between the approval and the end of the fault. `keepsSession` says that the sign-in continues. */
const INTERRUPTIONS = {
  "a sign-out": {
    interrupt: (story) => story.visit("/sign-out").then(() => story.signIn()),
  },
  "another user": {
    async interrupt(story) {
      story.other = await newWallet();
      await story.signIn(story.other);
    },
    async afterwards(story) {
      await story.phone.comeBack();
      await story.phone.shows("number", `Wallet ${story.other}`);
      await story.phone.shows("history", "Purchase");
      assert.equal(await balanceOf(story.other), "20000");
      await story.signIn();
    },
  },
  // The first tab stays open, and doesn't see the new sign-in.
  "an expired sign-in": {
    async interrupt({ gateway, phone, wallet }) {
      gateway.sessions.clear();
      await (await phone.openTab(`/sign-in/person:${wallet}`)).page.close();
    },
  },
  "a reload": { keepsSession: true, interrupt: ({ phone }) => phone.page.reload() },
  "a second tab": {
    keepsSession: true,
    async interrupt(story) {
      const first = story.phone;
      story.phone = await first.openTab("/");
      await first.page.close();
    },
  },
};

/** Opens a wallet that has spent 30,000 of 50,000 won, so that the rest can be refunded. Returns its number. */
async function newWallet() {
  const wallet = String(nextWallet++);
  await buy(wallet, "50000");
  await expect(201, `person:${wallet}`, "PUT /v1/payments/1", { wallet, merchant: "12", amount: "30000" });
  return wallet;
}

const balanceOf = async (wallet) => (await expect(200, "operator", `GET /v1/wallets/${wallet}`)).balance;

/** A person with a phone whose clock stands still, so that no approval expires by itself. */
class Story {
  /** Signs the person in, and then lets an outage begin. `upstream` is the instance that has served them until then. */
  static async begin({ upstream, hasTags } = {}) {
    const story = new Story();
    story.wallet = await newWallet();
    story.gateway = Object.assign(await startGateway({ hasTags }), { upstream });
    story.phone = await signInAt(story.gateway, `person:${story.wallet}`);
    await story.phone.shows("vouchers", "Refund ₩18,000");
    await story.phone.page.locator("#quote", { hasText: "% off" }).waitFor({ state: "attached" });
    await advanceClock(story.phone, 0);
    story.gateway.loses = OUTAGE;
    await story.phone.shows("status", "can’t be reached");
    return story;
  }

  visit(path) {
    return this.phone.page.goto(`http://${this.gateway.address}${path}`);
  }

  signIn(wallet = this.wallet) {
    return this.visit(`/sign-in/person:${wallet}`);
  }

  /** Waits until the page has looked its operation up, and checks that it has booked nothing, and asks. */
  async assertAsks(button) {
    const { gateway, phone } = this;
    const isLookup = (line) => /^GET \/v1\/(payments|purchases)\/.* 404$/.test(line);
    gateway.responses = [];
    for (const began = Date.now(); !gateway.responses.some(isLookup); await sleep(200)) {
      assert.equal(await balanceOf(this.wallet), "20000", "it was booked without consent");
      assert.ok(Date.now() - began < DEADLINE_MS, "the page looks nothing up");
      await phone.comeBack();
    }
    await advanceClock(phone, 31_000);
    await phone.comeBack();
    await phone.shows("payments", new RegExp(`(Outcome not known|Not sent).*${button}`));
    assert.equal(await balanceOf(this.wallet), "20000", "it was booked without consent");
  }

  /** Checks the page's message and the wallet's balance, and closes the phone. */
  async assertEnds(text, balance) {
    await this.phone.comeBack();
    await this.phone.shows("payments", text);
    assert.equal(await balanceOf(this.wallet), balance);
    await this.phone.end();
  }
}

let saleInstance;

/** Returns the address of an instance whose terms have a discount of 15 %. Nothing is ever bought from it. */
async function duringSale() {
  const terms = readFileSync(file("terms.toml"), "utf8");
  writeFileSync(file("sale.toml"), terms.replaceAll(/^discount_percent = 10/gm, "discount_percent = 15"));
  saleInstance ??= await serve("127.0.0.1:0", "sale.toml");
  return saleInstance.address;
}

for (const [name, { approve, button, booked, balance, afterPriceChange }] of Object.entries(OPERATIONS)) {
  // After the outage, the requests that would book the operation are still lost until the interruption has happened.
  for (const [when, loses] of [["during an outage", OUTAGE], ["after an outage", BOOKINGS]]) {
    for (const [event, { interrupt, afterwards, keepsSession }] of Object.entries(INTERRUPTIONS)) {
      test(`a ${name} and ${event} ${when}`, { timeout }, async () => {
        const story = await Story.begin();
        await approve(story.phone);
        await story.phone.shows("payments", "Waiting");
        story.gateway.loses = loses;
        await interrupt(story);
        story.gateway.loses = NOTHING;
        await afterwards?.(story);

        const isStillApproved = name === "payment" && keepsSession;
        if (!isStillApproved) {
          await story.assertAsks(button);
          await story.phone.tap("payments", button);
        }
        await story.assertEnds(booked, balance);
      });
    }

    test(`a ${name} and a changed price ${when}`, { timeout }, async () => {
      const story = await Story.begin({ upstream: await duringSale() });
      const { wallet, gateway } = story;
      await approve(story.phone);
      await story.phone.shows("payments", "Waiting");
      gateway.loses = loses;
      // The sale ends, and the shop returns 30,000 won to the voucher.
      gateway.upstream = undefined;
      await expect(200, "merchant:12", "POST /v1/payments/1/cancel", { wallet, merchant: "12" });
      gateway.loses = NOTHING;
      await story.assertEnds(afterPriceChange ?? booked, afterPriceChange ? "50000" : "45000");
    });
  }

  test(`without a tag, a ${name} is sent once for each approval`, { timeout }, async () => {
    const story = await Story.begin({ hasTags: false });
    const { phone } = story;
    await (name === "payment" ? phone.submit("pay", { merchant: "12", amount: "5000" }).then(phone.confirm) : approve(phone));
    await phone.shows("payments", new RegExp(`Outcome not known.*${button}`));
    story.gateway.loses = NOTHING;
    await story.assertAsks(button);
    await phone.tap("payments", button);
    await story.assertEnds(booked, balance);
  });
}

test("a stranger can't queue a payment on a signed-out phone in flight mode", { timeout }, async () => {
  const story = await Story.begin();
  await story.visit("/sign-out");
  await story.visit("/");
  await story.phone.shows("status", "can’t be reached");
  await OPERATIONS.payment.approve(story.phone);
  await story.phone.shows("payments", "Waiting to be sent");

  story.gateway.loses = NOTHING;
  await story.signIn();
  await story.assertAsks("Don’t approve it unless you made it yourself");
  assert.doesNotMatch(await story.phone.page.innerText("#payments"), /may have gone through/);
  await inspect(story.phone.page, "person-another-sign-in");
  await story.phone.tap("payments", "Withdraw").then(story.phone.confirm);
  await story.assertEnds("Withdrawn: ₩5,000", "20000");
});

test("a gateway that begins to drop the approval's header lets nothing through", { timeout }, async () => {
  const story = await Story.begin();
  await OPERATIONS.payment.approve(story.phone);
  await story.phone.shows("payments", "Waiting to be sent");
  await INTERRUPTIONS["an expired sign-in"].interrupt(story);
  Object.assign(story.gateway, { loses: NOTHING, stripsApprovals: true });
  await story.assertAsks("Pay now");
  await story.phone.end();
});

test("a shop's capture that wasn't done is resent by another tab, after a new sign-in", { timeout }, async () => {
  const wallet = await newWallet();
  await expect(201, `person:${wallet}`, "PUT /v1/payments/2", { wallet, merchant: "13", amount: "4000", method: "card" });
  const shop = await signInAt(await startGateway(), "merchant:13");
  await shop.page.route("**/capture", (route) => route.fulfill({ status: 503, json: { done: "no" } }));
  const attempt = shop.page.waitForResponse("**/capture");
  await shop.tap("history", "Capture");
  await attempt;
  const later = await shop.openTab("/sign-in/merchant:13");
  await later.shows("outcome", "Captured and paid: ₩4,000");
  await later.end();
});

for (const name of ["purchase", "refund"]) {
  const { approve, button, booked, balance } = OPERATIONS[name];

  test(`a ${name} is asked about after 30 s, and can be left without being called withdrawn`, { timeout }, async () => {
    const story = await Story.begin();
    const { phone } = story;
    await approve(phone);
    await phone.shows("payments", "Waiting");
    await advanceClock(phone, 31_000);
    await phone.shows("payments", "Outcome not known");
    story.gateway.loses = NOTHING;
    await story.assertAsks(button);
    await phone.tap("payments", "Don’t send again");
    await phone.shows("dialog", "may still go through");
    await phone.confirm();
    await phone.page.locator("#payments:empty").waitFor({ state: "attached" });
    await phone.end();
  });

  test(`a ${name} whose response was lost is found without an approval`, { timeout }, async () => {
    const story = await Story.begin();
    const { phone } = story;
    await phone.page.route("**/v1/purchases/**", (route) => route.fetch().then(() => route.abort()));
    story.gateway.loses = NOTHING;
    const attempt = phone.page.waitForEvent("requestfailed", (request) => request.method() !== "GET");
    await approve(phone);
    await attempt;
    await story.signIn();
    await phone.page.unrouteAll({ behavior: "ignoreErrors" });
    await story.assertEnds(booked, balance);
  });
}

test("the audit finds every rule kept, and the bank agrees", () => {
  assert.deepEqual(JSON.parse(succeed(["audit", ...ledger("reader"), "--bank", bank.address])).breaches, []);
});
