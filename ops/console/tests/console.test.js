/**
 * The console as a person uses it: each screen in both languages, while a node is killed and while a quorum is missing,
 * on a phone, and with a token that allows less. Started by run.sh.
 */

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { globSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { after, before } from "node:test";

import { CLUSTER, dev, launchBrowser, test } from "../../../tests/browser/harness.js";
import {
  api,
  balanceOf,
  CASH,
  CLOSED_DAY,
  DECLARATIONS,
  fill,
  FORMULA,
  FROZEN,
  GOODWILL,
  HOLDER,
  LATE_DECLARATION,
  MARKET_LEDGER,
  MARKUP,
  MERCHANT,
  ORDER,
  POINTS,
  RESTAURANT,
  SECRET,
  SHOP,
  SUBSIDY,
  TREASURY,
  UNNAMED_LEDGER,
  wallet,
} from "./books.js";
import { inspect, WORDS } from "./pages.js";

const { BINARIES, WORK, PICTURES } = process.env;

/** Far longer than anything here takes. */
const DEADLINE_MS = 60_000;
const DESK = { width: 1120, height: 800 };
const PHONE = { width: 390, height: 844 };
const STATEMENT_ROWS = ".statement tbody tr:not(.day)";

const jangbu = (...words) => execFileSync(join(BINARIES, "jangbu"), words, { cwd: WORK, encoding: "utf8" });

let browser;
let cluster;
let known;
/** Processes that run until the end. */
const running = [];

/** Starts a console; returns the URL that it prints. */
async function serve(...options) {
  const { JANGBU_CA, JANGBU_CERT, JANGBU_KEY } = credentialsOf("auditor");
  const credentials = ["--ca", JANGBU_CA];
  const own = ["--cert", JANGBU_CERT, "--key", JANGBU_KEY];
  const words = ["console", "--endpoints", cluster.endpoints.join(","), ...credentials];
  const isForTeam = options.includes("--listen");
  const process_ = spawn(join(BINARIES, "jangbu"), [...words, ...(isForTeam ? [] : own), ...options], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  running.push(process_);
  // The pipe stays open: a process without a reader ends.
  const [text] = await once(process_.stdout, "data");
  return String(text).split("\n")[0];
}

/** A browser's page that notes what it mustn't do: load from elsewhere, fail, set cookies. */
async function open(url, { language = "en", viewport = DESK, ...options } = {}) {
  const { origin, hash } = new URL(url);
  const address = `${origin}/`;
  const context = await browser.newContext({ viewport, locale: language, timezoneId: "Asia/Seoul", ...options });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  const faults = [];
  page.on(
    "request",
    (request) =>
      request.url().startsWith(address) ||
      request.url().startsWith("blob:") ||
      faults.push(`request to ${request.url()}`),
  );
  page.on("pageerror", (error) => faults.push(String(error.stack)));
  page.on("console", (message) => {
    // The browser reports each response with an error status, which the page handles.
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource"))
      faults.push(message.text());
  });
  const words = WORDS[language];
  return {
    page,
    words,
    // Only the first visit has a local console's token.
    visit: (path) => page.goto(address + path + (page.url() === "about:blank" ? hash : "")),
    see: (text) => page.getByText(text, { exact: false }).first().waitFor(),
    end: async () => {
      assert.deepEqual(faults, []);
      assert.deepEqual(await context.cookies(), []);
      await context.close();
    },
  };
}

before(
  async () => {
    mkdirSync(PICTURES, { recursive: true });
    cluster = JSON.parse(dev("start", "-o", "json"));
    for (const role of ["auditor", "writer", "account-admin", "admin"]) {
      jangbu("cert", "client", role, "--roles", role, "--ledgers", "all", "--dir", join(CLUSTER, "certs"));
    }
    DECLARATIONS.forEach(declare);
    known = await fill(cluster);
    browser = await launchBrowser();
  },
  { timeout: 5 * DEADLINE_MS },
);

after(async () => {
  await browser?.close();
  running.forEach((process_) => process_.kill());
});

/** The screens in the order in which a person meets them, with a message that shows that each is there. */
function screens() {
  return [
    ["account", `accounts/${wallet(0)}`, "statement"],
    ["merchant", `accounts/${MERCHANT}`, "closing"],
    ["transfer-paid", `transfers/${known.paid}`, "fate.paid"],
    ["transfer-chain", `transfers/${known.purchase}`, "chain.why"],
    ["transfer-posted", `transfers/${known.posted}`, "fate.posted"],
    ["transfer-voided", `transfers/${known.voided}`, "fate.voided"],
    ["transfer-refused", `find/${known.refused}`, "refusal.exceeds_credits"],
    ["account-frozen", `accounts/${FROZEN}`, "frozen.effect"],
    ["transfer-refunded", `transfers/${known.refunded}`, "fate.refunded_part"],
    ["transfer-freeze", `transfers/${known.freeze}`, "details"],
    ["chain-refused", `transfers/${known.refusedLeg}`, "chain.refused"],
    ["reference", `find/${encodeURIComponent(ORDER)}`, "refund"],
    ["transaction", "transactions/410/ride:17", "sum.refundable"],
    ["transaction-refused", "transactions/840/exceeds_credits", "refusal.exceeds_credits"],
    ["transaction-payers", `transactions/${MARKET_LEDGER}/capped`, "payers.apart"],
    ["transaction-covered", `transactions/${MARKET_LEDGER}/dinner`, "shares.covered"],
    ["accounts", "accounts", "more"],
    ["nothing", `find/${known.neverSent}`, "find.nothing"],
    ["find", "find/", "find.how"],
    ["runbook", "runbook/JangbuNoLeader", null],
  ];
}

test("each screen in both languages, while payments are made", { timeout: 5 * DEADLINE_MS }, async () => {
  const address = await serve("--port", "0");
  const load = spawn(
    join(BINARIES, "jangbu"),
    ["load", "--rate", "300", "--duration", "10m", "--ledger", "700", "--accounts", "50"],
    {
      cwd: WORK,
      env: { ...process.env, JANGBU_GRPC_ENDPOINTS: cluster.endpoints.join(","), ...credentialsOf("writer") },
      stdio: "ignore",
    },
  );
  running.push(load);
  // Someone has left it open, so there is a line to show.
  const watched = await open(address);
  const began = performance.now();
  await watched.visit("");
  await watched.see(watched.words["verdict.well"]);
  console.log(`first screen after ${Math.round(performance.now() - began)} ms`);

  for (const language of ["ko", "en"]) {
    const { page, words, visit, see, end } = await open(address, { language });
    for (const [name, path, key] of screens()) {
      await visit(path);
      await see(key ? words[key] : "What it means");
      await page.waitForLoadState("networkidle");
      await inspect(page, `${name}-${language}`);
    }
    await visit("books");
    await page.getByRole("button", { name: words["books.count"] }).click();
    await see(words["books.well"]);
    await inspect(page, `books-${language}`);

    await visit("trial-balance");
    await page.getByRole("button", { name: words["trial.sum"] }).click();
    await see(words["trial.well"]);
    await inspect(page, `trial-balance-${language}`);

    await visit("events");
    await page.getByRole("button", { name: words.watch }).click();
    await page.locator("table.events tbody tr").first().waitFor();
    await page.getByRole("button", { name: words.pause }).click();
    await inspect(page, `events-${language}`);

    await visit("");
    await see(words["problem.backup_never.title"]);
    await page.locator(".tile strong").first().filter({ hasText: /\d/ }).waitFor();
    await inspect(page, `status-${language}`);
    await end();
  }

  // For the documentation.
  const { page, words, visit, see, end } = await open(address, { viewport: { width: 960, height: 350 } });
  await visit("");
  await see(words["verdict.well"]);
  await page.waitForLoadState("networkidle");
  await page.screenshot({ path: join(PICTURES, "console-status.png") });
  load.kill();
  await end();
  await watched.end();
});

/** Of the client that has this role and no other. */
function credentialsOf(role) {
  const file = (name) => join(CLUSTER, "certs", name);
  return {
    JANGBU_CA: file("client-authority.crt"),
    JANGBU_CERT: file(`client-${role}.crt`),
    JANGBU_KEY: file(`client-${role}.key`),
  };
}

const digits = (text) => text.replace("−", "-").replace(/[^\d-]/g, "");

/** The digits of the value that stands under a name. */
async function fact(page, name) {
  const pair = page.locator(".facts > div", { has: page.getByText(name, { exact: true }) });
  return digits(await pair.locator("dd").innerText());
}

/** Saves the statement, and returns the file's text and its rows without the header. */
async function saved(page, words) {
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: words.save_csv }).click();
  const text = readFileSync(await (await download).path(), "utf8");
  return { text, rows: text.slice(1).trimEnd().split("\r\n").slice(1).map(cells) };
}

async function search(page, text) {
  await page.getByRole("searchbox").fill(text);
  await page.keyboard.press("Enter");
}

test("a statement's balances lead from the beginning to the ledger's balance, in the file as on the page", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const id of [MERCHANT, wallet(0), wallet(7)]) {
    await visit(`accounts/${id}`);
    await see(words.closing);
    const balance = await balanceOf(cluster, id);
    assert.deepEqual([await fact(page, words.opening), await fact(page, words.closing)], ["0", balance]);
    const { text, rows } = await saved(page, words);
    assert.ok(text.startsWith("\ufeffDate,Time,Kind,"), text.slice(0, 60));
    assert.deepEqual([rows[0][2], rows.at(-1)[2]], [words.opening, words.closing]);
    let running = 0n;
    for (const [, , , , , out, into, after_] of rows) {
      running += BigInt(into || 0) - BigInt(out || 0);
      assert.equal(after_, String(running));
    }
    assert.equal(String(running), balance);
    assert.match(text, /,"=""\d{37,39}"""/, "a spreadsheet would round a long id");
    if (id === wallet(0))
      assert.ok(
        rows.some((row) => /[가-힣]/.test(row[4])),
        "names are there in Hangul",
      );
    if (id === wallet(7))
      assert.ok(
        rows.some((row) => row[4] === "'=1+1"),
        "a name is not a formula",
      );
  }
  await end();
});

/** The cells of a line of CSV; `="5"` is the text 5. */
function cells(line) {
  return [...`,${line}`.matchAll(/,(?:"((?:[^"]|"")*)"|([^,]*))/g)]
    .map(([, quoted, plain]) => quoted?.replaceAll('""', '"') ?? plain)
    .map((cell) => cell.match(/^="(.*)"$/)?.[1].replaceAll('""', '"') ?? cell);
}

test("an account and a transfer show their author", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const path of [`accounts/${CASH}`, `transfers/${known.paid}`]) {
    await visit(path);
    await see(words.author);
    assert.equal(await page.locator(`dt:text-is("${words.author}") + dd`).innerText(), "dev");
  }
  await end();
});

test("a period is that of the books, and has the balance of its time", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`accounts/${CASH}`);
  await see(words.closing);
  await page.getByRole("button", { name: words["period.last_month"] }).click();
  await page.waitForURL(/from=\d{4}-\d\d-01&to=/);
  await see(words.closing);
  const closing = BigInt(await fact(page, words.closing));
  const now = BigInt(await balanceOf(cluster, CASH));
  assert.ok(now < closing && closing < 0n, `${now} ${closing}`);
  // Each purchase is 45,000, so the balance at the end says how many there were.
  assert.equal(closing % 45_000n, 0n);
  const lastDay = new URL(page.url()).searchParams.get("to");
  const shown = new Intl.DateTimeFormat("en", {
    year: "numeric",
    month: "long",
    day: "numeric",
    weekday: "short",
    timeZone: "UTC",
  });
  await see(shown.format(Date.parse(lastDay)));
  await end();
});

test("a day without movements has its balances, in the file too", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  // Nothing is dated in the future.
  await visit(`accounts/${MERCHANT}?from=2200-01-01&to=2200-01-01`);
  await see(words["statement.empty"]);
  const balance = await balanceOf(cluster, MERCHANT);
  assert.deepEqual([await fact(page, words.opening), await fact(page, words.closing)], [balance, balance]);
  const { rows } = await saved(page, words);
  assert.deepEqual(
    rows.map((row) => [row[0], row[7]]),
    Array(2).fill(["2200-01-01", balance]),
  );
  await page.getByRole("button", { name: words["period.yesterday"] }).click();
  await page.waitForURL(/from=([\d-]{10})&to=\1$/);
  await end();
});

test("a date that doesn't exist is named, and isn't taken for another day", async () => {
  const { words, visit, see, end } = await open(await serve("--port", "0"));
  for (const [address, date] of [
    [`accounts/${MERCHANT}?from=`, "2026-02-30"],
    [`accounts/${MERCHANT}?to=`, "9999-12-31"],
    ["trial-balance?day=", "2025-13-01"],
  ]) {
    await visit(address + date);
    await see(words["period.invalid"].replace("{text}", date));
  }
  await end();
});

test("a day begins when its date is first shown, also where the clocks change at midnight", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("find/");
  await see(words["find.how"]);
  await page.waitForLoadState("networkidle");
  for (const [zone, date, begins] of [
    ["America/Santiago", "2024-09-08", "2024-09-08T04:00Z"],
    ["America/Santiago", "2024-04-07", "2024-04-07T04:00Z"],
    ["America/Havana", "2024-03-10", "2024-03-10T05:00Z"],
    ["America/Havana", "2024-11-03", "2024-11-03T04:00Z"],
    ["Atlantic/Azores", "2024-03-31", "2024-03-31T01:00Z"],
    ["Asia/Beirut", "2024-03-31", "2024-03-30T22:00Z"],
    ["Asia/Seoul", "2024-03-31", "2024-03-30T15:00Z"],
  ]) {
    const found = await page.evaluate(
      async ([time_zone, day]) => {
        const { dayBegins, milliseconds, setLedgers } = await import("/assets/format.js");
        setLedgers({ 1: { time_zone } });
        return milliseconds(dayBegins(day, 1));
      },
      [zone, date],
    );
    assert.equal(found, Date.parse(begins), `${zone} ${date}`);
  }
  await end();
});

test("an account shows its limit, what is available, and the transfer that froze it", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`accounts/${FROZEN}`);
  await see("Reported stolen");
  assert.equal(await page.locator("h1 .badge").innerText(), words["flag.frozen"]);
  assert.equal(await page.locator(`.problem a[href="/transfers/${known.freeze}"]`).count(), 1);
  const values = await Promise.all(["closing", "limit", "available"].map((key) => fact(page, words[key])));
  assert.deepEqual(values, ["-15000", "50000", "0"]);
  assert.equal(await page.getByText(words["flag.debits_must_not_exceed_credits"]).count(), 0);
  await visit(`accounts/${SHOP}`);
  assert.equal(await fact(page, words.available), "14000", "what is held isn't available");
  await visit(`accounts/${SUBSIDY}`);
  assert.equal(`-${await fact(page, words.closing)}`, await balanceOf(cluster, SUBSIDY), "it is on the debit side");
  await end();
});

test("references and memos are text, on the page and in the file", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const path of [`find/${encodeURIComponent(ORDER)}`, `transfers/${known.refunded}`, `accounts/${FROZEN}`]) {
    await visit(path);
    await see(MARKUP);
    await see(FORMULA);
    assert.equal(await page.locator("main img").count(), 0);
  }
  const { rows } = await saved(page, words);
  assert.deepEqual(
    rows.filter((row) => row[10] === ORDER).map((row) => row[11]),
    [MARKUP, `'=HYPERLINK("x");'@A1`],
  );
  await end();
});

test("a reference finds its accounts and transfers, and a refund leads to its payment and back", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("find/");
  await search(page, "shop:602");
  await page.waitForURL(`**/accounts/${SHOP}`);
  assert.equal(await page.locator("h1 .reference").textContent(), "shop:602", "it doesn't look like a name");
  await search(page, "4711");
  await page.waitForURL(`**/transfers/${known.numberedOrder}`);
  assert.equal(await page.locator("main").evaluate((main) => getComputedStyle(main).outlineStyle), "none");
  await search(page, "시장");
  await see("통인시장");
  assert.equal(await page.locator("table.accounts tbody tr").count(), 2, "each label that has this part");
  await search(page, ORDER);
  await page.locator(".booking").first().waitFor();
  assert.equal(await page.locator(".booking li").count(), 2);
  await page.locator(`a[href="/transfers/${known.refund}"]`).click();
  await see(words["fate.refund"]);
  assert.equal(await page.getByText(words.held_before).count(), 0, "its original is not a hold");
  await page.locator(`a[href="/transfers/${known.refunded}"]`).click();
  await see(words["refunds.sum"].replace("{sum}", "5,000").replace("{rest}", "15,000"));
  assert.equal(await page.locator(`table.refunds a[href="/transfers/${known.refund}"]`).count(), 1);
  await end();
});

/** Waits for the elements, and returns the text of each on one line. */
async function lines(page, selector) {
  await page.locator(selector).first().waitFor();
  const found = await page.locator(selector).allInnerTexts();
  return found.map((text) => text.replace(/\s+/g, " ").trim());
}

test("an order's number leads to who got how much, and to what can still be refunded", async () => {
  const { page, words, visit, end } = await open(await serve("--port", "0"));
  await visit("find/");
  await search(page, "ride:17");
  assert.equal(await fact(page, words["sum.refundable"]), "16500");
  assert.deepEqual(await lines(page, ".received tbody tr"), [
    "Cash in trust 19,200 5,600 13,600",
    "Platform fees 4,300 1,400 2,900",
  ]);
  assert.deepEqual(await lines(page, ".received .reference"), ["Cash in trust"], "a reference is marked, a name isn't");
  assert.deepEqual(await lines(page, ".paid tbody tr"), ["rider:1 20,500 7,000 13,500", "promo:1 3,000 – 3,000"]);
  assert.deepEqual(await lines(page, ".items tbody tr"), [
    "fare 21,500 7,000 14,500",
    "toll 0 – 0",
    "tip 2,000 – 2,000",
  ]);
  assert.deepEqual(await lines(page, ".total"), [
    "Total held 24,000 KRW",
    "Total paid 23,500 KRW",
    "Total refunded 7,000 KRW",
  ]);
  assert.deepEqual(await lines(page, ".tag"), ["hold", "hold", "hold", "released"]);

  await visit("find/long");
  assert.deepEqual(await lines(page, ".received tbody tr"), ["Platform fees 6,300 1,008 5,292"], "all pages count");
  await end();
});

test("an order's total is what its payers paid", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const { id, headline, paid, refunded } of [
    { id: "buyers-fee", headline: "fate.refunded_part", paid: "3300", refunded: "3000" },
    { id: "cashback-item", headline: "fate.refunded", paid: "2500", refunded: "2500" },
    { id: "cashback-split", headline: "fate.refunded", paid: "2500", refunded: "2500" },
    { id: "sellers-fee", headline: "fate.refunded", paid: "3000", refunded: "3000" },
  ]) {
    await visit(`transactions/${MARKET_LEDGER}/${id}`);
    assert.deepEqual((await lines(page, ".figures dd")).map(digits), [paid, refunded, String(paid - refunded)], id);
    assert.equal(digits((await lines(page, ".total strong"))[0]), paid, id);
    await see(words[headline]);
  }
  await see(words["items.exceed_total"]);

  await visit(`transactions/${MARKET_LEDGER}/fee-held`);
  assert.equal(await fact(page, words.held), "3000");
  await visit(`transactions/${MARKET_LEDGER}/fee-voided`);
  assert.equal(await fact(page, words["sum.released"]), "3000");
  assert.deepEqual((await lines(page, ".total strong")).map(digits), ["3000", "3000"]);
  await end();
});

test("an order whose refunds weren't all read shows no refunded total", async () => {
  const { page, visit, end } = await open(await serve("--port", "0"));
  await visit(`transactions/${MARKET_LEDGER}/very-long`);
  assert.deepEqual((await lines(page, ".figures dd")).map(digits), ["6300"]);
  assert.deepEqual(await lines(page, ".items tbody tr"), ["(no name) 6,300 5,670 630"]);
  await end();
});

test("a search lists what the payers of each order have not got back", async () => {
  const { page, visit, end } = await open(await serve("--port", "0"));
  await visit("find/market");
  assert.deepEqual((await lines(page, ".transactions td.number")).map(digits), ["300", "0", "0", "0", ""]);
  await end();
});

test("a statement, a leg and a step's reference lead to the transaction", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`accounts/${RESTAURANT}`);
  assert.deepEqual(await lines(page, ".statement .reference"), ["customer"]);
  const [, line] = (await saved(page, words)).rows;
  assert.deepEqual([line[4], line[12], line[13]], ["", "customer", "dinner"], "a reference is not a name in the file");
  const link = page.getByRole("link", { name: "dinner" }).first();
  await link.click();
  await page.locator(".booking").getByRole("link", { name: "Commission" }).first().click();
  await link.click();
  await see(words["sum.refundable"]);
  await visit("find/receipt 17");
  await page.waitForURL("**/transactions/410/ride:17");
  await end();
});

test("a transaction that has moved no money says so", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const [id, key] of [
    ["twice", "transaction.held"],
    ["expired", "transaction.expired"],
    ["voided", "transaction.voided"],
    ["overtaken", "transaction.voided_first"],
    ["refused", "refusal.account_not_found"],
    ["never-sent", "transaction.absent"],
  ]) {
    await visit(`transactions/410/${id}`);
    await see(words[key]);
    assert.equal(await page.locator(".shares, .moved").or(page.getByText(words["sum.refundable"])).count(), 0, id);
  }
  await end();
});

test("a refused transaction shows its time, its account and its numbers", async () => {
  const { page, visit, see, end } = await open(await serve("--port", "0"));
  for (const [cause, expected] of Object.entries({
    below_min_balance: /balance of card:1, less .* 100.00 USD.* 75.00 USD.* below .* 90.00 USD/,
    exceeds_credits: /balance of card:1, less .* 100.00 USD.* −250.00 USD.* below .* 0.00 USD/,
    sources_insufficient: /balance of card:1, less .* 100.00 USD.* −25.00 USD.* below .* 0.00 USD/,
    above_max_balance: /balance of card:1, plus .* 100.00 USD.* 125.00 USD.* above .* 110.00 USD/,
    // The bank is a debit-side account, so its numbers are negated, as on its own page.
    exceeds_debits: /balance of bank:1, less .* 100.00 USD.* −0.01 USD.* below .* 0.00 USD/,
    above_max_debits: /debits of card:1, .* 0.00 USD.* 25.00 USD.* above .* 0.00 USD/,
    above_max_credits: /credits of card:1, .* 100.00 USD.* 125.00 USD.* above .* 120.00 USD/,
  })) {
    await visit(`transactions/840/${cause}`);
    assert.match((await lines(page, ".breach"))[0], expected);
  }
  for (const [ledger, id] of [
    [840, "exceeds_credits"],
    [410, "refused"],
  ]) {
    const { refusal } = await api(cluster)("GET", `/v1/ledgers/${ledger}/transactions/${id}`);
    await visit(`transactions/${ledger}/${id}`);
    await see(new Date(refusal.timestamp / 1e6).toLocaleTimeString("en-GB", { timeZone: "Asia/Seoul" }));
  }
  await end();
});

test("a frozen card's page shows the note of a decline and the freeze, apart from its payments", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("find/card:1");
  const [note, freeze] = await lines(page, ".notes tbody tr");
  assert.match(note, /^[\d-]{10} \d\d:\d\d:\d\d .* Declined: the card is frozen$/);
  assert.match(freeze, /Freeze$/);
  assert.equal(await page.locator(STATEMENT_ROWS).count(), 1, "only the top-up has moved money");
  await inspect(page, "declined-card");
  await page.locator(".notes").getByRole("link", { name: "Payment" }).click();
  await see(words["fate.zero"]);
  await end();
});

test("a statement has one line for each step, with its amounts by kind, in the file too", async () => {
  const { page, words, visit, end } = await open(await serve("--port", "0"));
  await visit(`accounts/${RESTAURANT}`);
  assert.deepEqual(await lines(page, ".statement td.number"), ["+7,500", "7,500"], "the refund cost it nothing");
  assert.deepEqual(await lines(page, ".statement .kinds"), ["Payment +10,000 · Commission −2,500"]);
  const [, line] = (await saved(page, words)).rows;
  assert.deepEqual([line[6], line[13], line[15]], ["7500", "dinner", "Payment 10000 | Commission -2500"]);

  await visit(`accounts/${GOODWILL}`);
  assert.match((await lines(page, STATEMENT_ROWS))[0], /Refund: Payment to restaurant .* −4,000 −4,000$/);
  assert.equal((await saved(page, words)).rows[1][14], "cold");
  await end();
});

test("a statement whose newest transfers are holds shows its payments and its holds", async () => {
  const { page, visit, end } = await open(await serve("--port", "0"));
  await visit(`accounts/${HOLDER}`);
  assert.deepEqual(await lines(page, ".statement td.number"), ["+700", "700"]);
  assert.equal((await lines(page, ".holds tbody tr")).length, 150);
  await end();
});

test("a statement that begins with empty pages says that older entries follow", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await page.route("**/statement?*", async (route) => {
    const statement = await (await route.fetch()).json();
    await route.fulfill({ json: { ...statement, rows: [], next_until: "1" } });
  });
  await visit(`accounts/${HOLDER}`);
  await see(words["statement.none_yet"]);
  await page.getByRole("button", { name: words.older }).waitFor();
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await end();
});

test("Back returns to the rows that a statement had loaded", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`accounts/${MERCHANT}`);
  await page.getByRole("button", { name: words.older }).click();
  const lastRow = page.locator(STATEMENT_ROWS).nth(199);
  const text = await lastRow.innerText();
  await lastRow.getByRole("link").first().click();
  await see(words.details);
  await page.goBack();
  assert.equal(await lastRow.innerText(), text);
  await page.getByRole("button", { name: words.older }).click();
  await page.locator(STATEMENT_ROWS).nth(299).waitFor();
  await end();
});

test("a statement's times are in the zone of its days, wherever the browser is", async () => {
  const { page, visit, end } = await open(await serve("--port", "0"), { timezoneId: "UTC" });
  const { transfer } = await api(cluster)("GET", "/v1/transfers/146");
  const timeInSeoul = new Date(transfer.timestamp / 1e6).toLocaleTimeString("en-GB", { timeZone: "Asia/Seoul" });
  await visit(`accounts/${TREASURY}`);
  assert.deepEqual(await lines(page, ".statement td:first-child"), [timeInSeoul]);
  await end();
});

test("a statement with amounts of 13 digits fits on a phone", async () => {
  const { page, visit, see, end } = await open(await serve("--port", "0"), { viewport: PHONE });
  await visit(`accounts/${TREASURY}`);
  await see("+9,876,543,210,987");
  await see("−1,234,567,890,123");
  await inspect(page, "phone-long-amounts");
  await end();
});

test("a date can be typed, and a future day is refused", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  const type = async (name, keys) => {
    await page.locator(`input[name=${name}]`).focus();
    await page.keyboard.type(keys);
  };
  await visit(`accounts/${MERCHANT}`);
  await type("from", "01072026");
  await page.keyboard.press("Enter");
  await page.waitForURL(/from=2026-01-07$/);

  await visit(`trial-balance?ledger=${MARKET_LEDGER}`);
  await type("day", "12312025");
  await page.getByRole("button", { name: words["trial.sum"] }).click();
  await see("At the end of Wed, December 31, 2025");
  await type("day", "12312200");
  await page.keyboard.press("Enter");
  assert.equal(await page.locator("input[name=day]:invalid").count(), 1);
  assert.match(page.url(), /day=2025-12-31$/);

  await visit("trial-balance?day=2200-12-31");
  await see(words["period.future"].replace("{text}", "2200-12-31"));
  await end();
});

test("a refusal in one item says that it doesn't count the later items", async () => {
  for (const language of ["en", "ko"]) {
    const { page, words, visit, end } = await open(await serve("--port", "0"), { language });
    await visit(`transactions/${MARKET_LEDGER}/basket`);
    const [text] = await lines(page, ".breach");
    for (const part of ["−3,000", words["breach.up_to_item"].replace("{item}", "book"), words["breach.later_items"]]) {
      assert.ok(text.includes(part), text);
    }
    await visit("transactions/840/below_min_balance");
    assert.ok((await lines(page, ".breach"))[0].includes(words["breach.whole"]), "a condition covers the whole step");
    await end();
  }
});

test("a refused order keeps its reason when it is voided", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`transactions/${MARKET_LEDGER}/abandoned`);
  for (const key of ["transaction.refused_voided", "refusal.exceeds_credits", "transaction.voided_first"]) {
    await see(words[key]);
  }
  assert.match((await lines(page, ".breach"))[0], /^On .*\d\d:\d\d:\d\d.* 7,000 KRW/);
  await end();
});

test("a refused transfer shows what was held, but not a hold that had expired", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`transfers/${known.refusedWithHold}`);
  assert.match((await lines(page, ".breach"))[0], /had 1,000 KRW on hold.* available .* 5,000 KRW/);
  await visit(`transfers/${known.refusedAfterExpiry}`);
  await see(words["refusal.balance"]);
  assert.equal(await page.locator(".breach").count(), 0);
  await end();
});

test("items that different accounts paid are not added up", async () => {
  const { page, visit, end } = await open(await serve("--port", "0"));
  const orders = `transactions/${MARKET_LEDGER}`;
  await visit(`${orders}/capped`);
  assert.deepEqual(await lines(page, ".figures .payer a"), ["customer", "cap"]);
  assert.deepEqual((await lines(page, ".figures dd")).map(digits), ["9000", "0", "9000", "9000", "0", "9000"]);
  for (const path of [`${orders}/capped`, `${orders}/capped-held`, "find/capped orders"]) {
    await visit(path);
    await page.locator(".payer").first().waitFor();
    assert.doesNotMatch(await page.locator("main").innerText(), /18,000/, path);
  }
  await end();
});

test("an order with one item shows the item's amounts", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`transactions/${MARKET_LEDGER}/cashback-split`);
  assert.deepEqual(await lines(page, ".items tbody tr"), ["goods 3,000 3,000 0"]);
  await see(words["items.exceed_total"]);
  await end();
});

test("the account that pays for a refund is not a payer of the order", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`transactions/${MARKET_LEDGER}/dinner`);
  assert.deepEqual((await lines(page, ".figures dd")).map(digits), ["10000", "4000", "6000"]);
  assert.deepEqual(await lines(page, ".paid tbody tr"), ["customer 10,000 4,000 6,000"]);
  assert.deepEqual(await lines(page, ".received tbody tr"), ["restaurant 7,500 – 7,500", "commissions 2,500 – 2,500"]);
  assert.deepEqual(await lines(page, ".covered tbody tr"), ["goodwill 0 4,000 −4,000"]);
  assert.deepEqual(await lines(page, ".total"), ["Total paid 10,000 KRW", "Total refunded 4,000 KRW"]);
  await page.locator(".booking li", { hasText: words["split.cover"] }).getByRole("link").first().click();
  await see(words["fate.refund_cover"]);
  await end();
});

test("a transaction is found in each declared ledger, and in a ledger that the user gives", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("find/twice");
  assert.deepEqual(await lines(page, ".transactions td.number"), ["–", "12.50 points"]);
  await search(page, "elsewhere");
  await see(words["find.nothing"]);
  await page.getByLabel(words.ledger).fill(String(UNNAMED_LEDGER));
  await page.keyboard.press("Enter");
  await see(SECRET);
  await end();
});

test("the transfers of a reference are grouped by chain, and money that passes through counts once", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("find/R-1");
  assert.deepEqual(await lines(page, ".total"), [words["total.none"], "Total 8,000 KRW", "Total refunded 500 KRW"]);
  assert.deepEqual(await lines(page, ".paid tbody tr"), ["rider:1 8,000 500 7,500"]);
  await see("Refund: Earnings");
  await end();
});

test("there is no verdict while the console is stopped, or after it has exited", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  const server = running.at(-1);
  await visit("");
  await see(words["verdict.well"]);
  server.kill("SIGSTOP");
  try {
    await see(words["why.gone"].split("`")[0]);
    assert.equal(await page.locator(".verdict").count(), 0);
  } finally {
    server.kill("SIGCONT");
  }
  await see(words["verdict.well"]);

  server.kill("SIGKILL");
  await see(words["why.gone"].split("`")[0]);
  assert.equal(await page.locator(".verdict").count(), 0);
  await end();
});

test("after the computer has slept, there is no verdict until a new status arrives", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("");
  await see(words["verdict.well"]);
  const release = Promise.withResolvers();
  await page.route("**/api/status", (route) => release.promise.then(() => route.continue()));
  await page.evaluate(() => {
    const now = Date.now;
    Date.now = () => now() + 3_600_000;
    document.dispatchEvent(new Event("visibilitychange"));
  });
  assert.equal(await page.locator(".verdict").count(), 0);
  release.resolve();
  await see(words["verdict.well"]);
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await end();
});

test("a failed verification or trial balance doesn't show the previous verdict", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const [path, button] of Object.entries({ books: "books.count", "trial-balance": "trial.sum" })) {
    await visit(path);
    await page.getByRole("button", { name: words[button] }).click();
    await page.locator(".verdict").waitFor();
    await page.route("**/api/**", (route) => route.abort());
    await page.getByRole("button", { name: words[button] }).click();
    await see(words["why.gone"].split("`")[0]);
    assert.equal(await page.locator(".verdict").count(), 0);
    await page.unrouteAll({ behavior: "ignoreErrors" });
  }
  await end();
});

/** Replaces the problems in each status that the page receives. */
function reportProblems(page, wrong) {
  return page.route("**/api/status", async (route) => {
    const status = await (await route.fetch()).json();
    await route.fulfill({ json: { ...status, wrong } });
  });
}

test("nodes with the same problem make one notice", async () => {
  const { page, visit, end } = await open(await serve("--port", "0"));
  const filling = (node, amount) => ({ kind: "disk_filling", page: "JangbuDiskFilling", node, values: { amount } });
  await reportProblems(page, [filling(1, 12), filling(2, 9), filling(3, 14)]);
  await visit("");
  assert.deepEqual(await lines(page, ".problem h2"), [
    "The disks on nodes 1, 2, 3 are filling up: 9% free on the fullest disk",
  ]);
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await end();
});

test("the causes of failing writes and of a lagging backup are in the reader's language", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"), { language: "ko" });
  const problem = (kind, values) => ({ kind, is_critical: true, node: null, description: "In English", values });
  await reportProblems(page, [
    problem("writes_failing", { outcome: "unavailable", percent: 100 }),
    problem("backup_behind", { location: "/backup", lag_s: 300 }),
  ]);
  await visit("");
  await see(words["cause.outcome.unavailable"]);
  await see(words["cause.backup_behind"].replace("{location}", "/backup").replace("{lag_s}", "300"));
  assert.equal(await page.getByText("In English").count(), 0);
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await end();
});

test("a problem of an unknown kind shows its detail, under a headline that isn't green", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await reportProblems(page, [
    { kind: "unknown", is_failure: true, node: 2, values: { reason: "its fan has stopped" } },
    { kind: "from_a_later_release", is_failure: true, node: null, description: "the room is too hot" },
  ]);
  await visit("");
  await page.locator(".verdict.held", { hasText: words["verdict.partly"] }).waitFor();
  await see("its fan has stopped");
  await see("the room is too hot");
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await end();
});

test("an address with a stray percent sign is searched for as typed", async () => {
  const { words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("find/100%");
  await see(words["find.nothing"]);
  await see("100%");
  await end();
});

test("a token with Hangul is refused, and the form stays", async () => {
  const { page, words, visit, see, end } = await open(await serve("--listen", "127.0.0.1:0"));
  await visit("");
  const field = page.getByLabel(words["token.label"], { exact: true });
  await field.fill("jangbu.장부");
  await page.keyboard.press("Enter");
  await see(words["token.malformed"]);
  assert.ok(await field.isVisible());
  await end();
});

test("the list of accounts has a chooser for the kind", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("accounts?ledger=410");
  await page.getByRole("button", { name: "merchant", exact: true }).click();
  await see("통인시장");
  await page.getByRole("heading", { name: "Accounts: merchant" }).waitFor();
  assert.deepEqual(new Set(await lines(page, "table.accounts td:nth-child(2)")), new Set(["merchant"]));
  await page.getByRole("button", { name: words["kind.all"] }).click();
  await see("Cash in trust");
  await end();
});

test("the minimum amount of events may have its ledger's decimals, and a wrong filter is explained", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  const set = async (key, text) => {
    await page.getByLabel(words[key]).fill(text);
    await page.keyboard.press("Tab");
  };
  await visit("events");
  await set("amount_min", "12.5");
  await page.getByRole("button", { name: words.watch }).click();
  await see("“12.5” is not a whole number");
  await Promise.all([page.waitForRequest(/ledger=900&amount=1250\b/), set("ledger", "900")]);
  await set("amount_min", "12.505");
  await see("which has 2 decimal places");
  await set("account", "nobody");
  await see("“nobody” is neither an id nor a name");
  await end();
});

test("each transfer of a refused chain shows all of it, and the cause", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const id of [known.refusedLeg, known.refusedCause]) {
    await visit(`transfers/${id}`);
    await see(words["chain.taken"].replace("{sum}", "13,000"));
    const legs = await page.locator("table.chain tbody tr").allInnerTexts();
    assert.deepEqual(
      legs.map((leg) => leg.includes(words["refusal.exceeds_credits"])),
      [false, false, true],
    );
  }
  await end();
});

test("the trial balance of a day balances, and leads to the accounts of each kind", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`accounts/${CASH}`);
  await page.getByRole("button", { name: words["period.last_month"] }).click();
  await page.waitForURL(/to=/);
  const cash = await fact(page, words.closing);
  await visit(`trial-balance?day=${new URL(page.url()).searchParams.get("to")}`);
  await page.getByRole("button", { name: words["trial.sum"] }).click();
  await see(words["trial.well"]);
  const sides = async (name) =>
    (await page.locator("table.trial tbody tr", { hasText: name }).locator("td").allInnerTexts()).slice(-2).map(digits);
  assert.deepEqual(await sides("trust"), [cash.replace("-", ""), ""]);
  const [debits, credits] = await sides(words.total);
  assert.equal(debits, credits);

  await page.getByRole("link", { name: "wallet", exact: true }).click();
  await see("Kim Minji");
  const rows = page.locator("table.accounts tbody tr");
  assert.equal(await rows.count(), 100);
  await page.getByRole("button", { name: words.more }).click();
  await rows.nth(199).waitFor();
  assert.equal(await page.getByText("Kim Minji").count(), 1, "the next page repeats nothing");
  await end();
});

test("a past trial balance says that its links show current balances, and is still there after Back", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit(`trial-balance?ledger=${MARKET_LEDGER}&day=${CLOSED_DAY}`);
  await page.getByRole("button", { name: words["trial.sum"] }).click();
  await see(words["trial.links"]);
  await page.getByRole("link", { name: "wallet", exact: true }).click();
  await see(words["accounts.current"].split("{time}")[0]);
  await page.goBack();
  assert.deepEqual(await lines(page, "table.trial .edge"), ["Total 2 150 150 0 0"]);
  await end();
});

test("the trial balance of a day before the first account says so", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"), { language: "ko" });
  await visit(`trial-balance?ledger=${MARKET_LEDGER}&day=2020-01-01`);
  await page.getByRole("button", { name: words["trial.sum"] }).click();
  await see(words["trial.empty"].split("{day}")[1]);
  assert.equal(await page.locator(".note.bad").count(), 0);
  await end();
});

test("the trial balance includes late entries, and says whether the period is closed", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const { query, finality } of [
    { query: `ledger=${MARKET_LEDGER}&day=${CLOSED_DAY}`, finality: "trial.closed" },
    { query: `ledger=${MARKET_LEDGER}&day=2025-12-01`, finality: "trial.open" },
    { query: `ledger=0&day=${CLOSED_DAY}`, finality: "trial.all_ledgers" },
  ]) {
    await visit(`trial-balance?${query}`);
    await page.getByRole("button", { name: words["trial.sum"] }).click();
    await see(words[finality]);
    await see(words["trial.effective"]);
    assert.deepEqual(await lines(page, "table.trial .edge"), ["Total 2 150 150 0 0"]);
  }
  await end();
});

test("a trial balance that gets 429 is asked for again", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await page.route("**/api/trial-balance*", (route) => route.fulfill({ status: 429, json: { kind: "busy" } }), { times: 2 });
  await visit("trial-balance");
  await page.getByRole("button", { name: words["trial.sum"] }).click();
  await see(words["trial.well"]);
  await end();
});

test("a transfer shows what became of it", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  const title = async (id) => {
    await visit(`transfers/${id}`);
    await see(words.details);
    return page.locator("h1").innerText();
  };
  assert.match(await title(known.held), /^Held until/);
  assert.match(await title(known.expired), /^Held, then expired/);
  assert.equal(await title(known.post), words["fate.post"]);
  assert.equal(await title(known.posted), words["fate.posted"]);
  assert.equal(digits(await page.locator(".sum").innerText()), "6500", "what was paid, not what was held");
  assert.equal(await title(known.paid), words["fate.paid"]);
  await visit(`transfers/${known.purchase}`);
  await see(words["chain.why"]);
  assert.doesNotMatch(
    await page.locator("table.sides").innerText(),
    /–/,
    "balances are known of imported transfers, too",
  );
  await title(known.paid);
  const [from, to] = await page.locator("table.sides tbody tr").allInnerTexts();
  const moved = (row) =>
    row
      .split("\t")
      .slice(1, 3)
      .map((cell) => BigInt(digits(cell)));
  const [[before_, after_], [beforeTo, afterTo]] = [moved(from), moved(to)];
  assert.deepEqual([before_ - after_, afterTo - beforeTo], [4300n, 4300n]);
  await visit(`accounts/${wallet(0)}`);
  await see(words.holds);
  await page.getByRole("cell", { name: "−12,000", exact: true }).waitFor();
  assert.equal(await page.locator("table").first().locator("tbody tr").count(), 1, "one hold is open");
  await end();
});

test("a refused transfer shows why, as far as that is known, and is counted", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  for (const [id, reason, outlook] of [
    [known.refusedPost, "pending_transfer_already_voided", "not_final"],
    [known.refusedPoints, "other", "not_final"],
    [known.refusedLongAgo, "id_already_failed", "final"],
    [known.refused, "exceeds_credits", "final"],
  ]) {
    await visit(`transfers/${id}`);
    for (const key of ["fate.refused", `refusal.${reason}`, `refusal.${outlook}`]) await see(words[key]);
  }
  await see("99,000,000");
  assert.equal(digits(await page.locator("table.sides td").first().innerText()), await balanceOf(cluster, wallet(0)));

  const call = api(cluster);
  const refusing = setInterval(() => call("PUT", "/v1/transfers/83", { amount: "1" }), 100);
  await visit("");
  const rate = page.locator(".tile", { hasText: words.refused }).locator("strong", { hasText: /[1-9]/ });
  await rate.waitFor().finally(() => clearInterval(refusing));
  await end();
});

test("any form of an id finds its account, and so does a name", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("find/");
  await see(words["find.how"]);
  const hex = BigInt(wallet(0)).toString(16).padStart(32, "0");
  const uuid = hex.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  for (const text of [wallet(0), `0x${hex}`, hex.toUpperCase(), ` ${uuid}\n`, "kim min"]) {
    await page.keyboard.press("/");
    await page.keyboard.insertText(text);
    await page.keyboard.press("Enter");
    await page.waitForURL(`**/accounts/${wallet(0)}`);
    await see("Kim Minji");
    await page.goBack();
  }
  await end();
});

test("a ledger that is declared while a page is open shows its names, its currency and its zone", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("find/");
  await see(words["find.how"]);
  declare(LATE_DECLARATION);
  const items = [{ amount: "1250", sources: [{ account_id: "bank" }], to: "member:alice" }];
  await api(cluster)("PUT", "/v1/ledgers/eur/transactions/top-up-1", { items });

  await search(page, "member:alice");
  await see(MARKUP);
  await see("Accounting days use Europe/Berlin");
  assert.deepEqual(await lines(page, "h1, .balance strong"), ["member:alice", "12.50 EUR"]);
  assert.equal(await page.locator("main img, main .reference").count(), 0, "a label is text, and a name is unmarked");
  await page.locator(".statement").getByRole("link", { name: "bank", exact: true }).click();
  await page.getByRole("heading", { name: "bank", exact: true }).waitFor();
  assert.deepEqual(await lines(page, ".balance strong"), ["12.50 EUR"], "an asset is on the debit side");
  await end();
});

test("a names file is refused with the command that converts it", () => {
  assert.throws(() => jangbu("console", "--names", "names.toml"), /jangbu ledger from-names/);
});

test("a phone shows all of it", async () => {
  const { page, words, visit, see, end } = await open(await serve("--port", "0"), { language: "ko", viewport: PHONE });
  for (const [name, path, key] of [
    ["status", "", "verdict.well"],
    ...screens(),
    ["trial-balance", "trial-balance", "trial.how"],
    ["books", "books", "books.how"],
    ["events", "events", "events.how"],
  ]) {
    await visit(path);
    await see(key ? words[key] : "What it means");
    await page.waitForLoadState("networkidle");
    await inspect(page, `phone-${name}`);
  }
  await end();
});

test("idle connections do not use up the file descriptors", async () => {
  const { host, hostname, port } = new URL(await serve("--port", "0"));
  const sockets = [];
  while (sockets.length < 300) {
    const socket = connect(Number(port), hostname).on("error", () => {});
    sockets.push(socket);
    socket.write(`HEAD / HTTP/1.1\r\nhost: ${host}\r\n\r\n`);
    await once(socket, "data");
  }
  const count = readdirSync(`/proc/${running.at(-1).pid}/fd`).length;
  for (const socket of sockets) socket.destroy();
  assert.ok(count < sockets.length, `${count} are open`);
});

test("every call of a local console requires the token of its URL", async () => {
  const { origin, hash } = new URL(await serve("--port", "0"));
  const status = async (path, headers) => (await fetch(`${origin}/api/${path}`, { headers })).status;
  const bearer = (fragment) => ({ authorization: fragment.replace("#token=", "Bearer ") });
  const other = new URL(await serve("--port", "0"));
  for (const path of ["session", "status", "accounts", `transfers/${known.refunded}`, "sign-in"]) {
    assert.equal(await status(path, {}), 401, path);
    assert.equal(await status(path, bearer(other.hash)), 401, path);
    assert.equal(await status(path, bearer(hash)), 200, path);
  }
});

test("a local console asks for its URL, and then works after a reload and in a new tab", async () => {
  for (const language of ["en", "ko"]) {
    const url = await serve("--port", "0");
    const { origin } = new URL(url);
    const { page, words, visit, see, end } = await open(origin, { language });
    await visit("");
    await see(words["why.no_token"].replaceAll("`", ""));

    await page.goto(url);
    await see(words["verdict.well"]);
    assert.equal(page.url(), `${origin}/`, "a copied address has no token");
    await page.reload();
    await see(words["verdict.well"]);
    assert.equal(await page.getByRole("button", { name: words.sign_out }).count(), 0);

    const opened = page.context().waitForEvent("page");
    await page.locator("nav a[href='/accounts']").click({ button: "middle" });
    const tab = await opened;
    await tab.locator("main a[href^='/accounts/']").first().waitFor();

    await tab.goto(new URL(await serve("--port", "0")).origin);
    assert.deepEqual(await tab.evaluate(() => Object.keys(localStorage)), [], "another port can't read the token");
    await end();
  }
});

test("a console with credentials of its own binds to no address that other machines reach", () => {
  const access = ["--endpoints", cluster.endpoints.join(","), "--ca", credentialsOf("auditor").JANGBU_CA];
  assert.throws(() => jangbu("console", "--bind", "0.0.0.0", "--port", "0", ...access), /use your credentials/);
});

test("invented tokens do not use up the file descriptors", async () => {
  const address = await serve("--listen", "127.0.0.1:0");
  const opened = () => readdirSync(`/proc/${running.at(-1).pid}/fd`).length;
  const before = opened();
  for (let number = 0; number < 100; number++) {
    const authorization = `Bearer jangbu.nobody.${String(number).padStart(64, "0")}`;
    const response = await fetch(`${address}api/session`, { headers: { authorization } });
    assert.equal(response.status, 401, await response.text());
  }
  assert.ok(opened() < before + 50, `${opened()} are open`);
});

test("a token decides what a team's browser sees", async () => {
  const address = await serve("--listen", "127.0.0.1:0");
  const token = (name, role, ledgers) => {
    const file = join(WORK, `${name}.token`);
    execFileSync(
      join(BINARIES, "jangbu"),
      [
        "token",
        "create",
        name,
        "--role",
        role,
        "--ledgers",
        ledgers,
        "--out",
        file,
        "--endpoints",
        cluster.endpoints.join(","),
      ],
      {
        env: { ...process.env, ...credentialsOf("admin") },
      },
    );
    return readFileSync(file, "utf8").trim();
  };
  assert.equal((await fetch(`${address}api/status`)).status, 401);
  const clerkToken = token("clerk", "reader", "410");
  const lowercase = await fetch(`${address}api/session`, { headers: { authorization: `bearer ${clerkToken}` } });
  assert.equal(lowercase.status, 200);
  assert.deepEqual(Object.keys((await lowercase.json()).ledgers), ["410"]);

  const asClerk = async (path) => {
    const response = await fetch(`${address}api/${path}`, { headers: { authorization: `Bearer ${clerkToken}` } });
    return response.json();
  };
  assert.deepEqual(await asClerk("named?name=member:alice"), [], "it is of another ledger");
  const absent = await asClerk("ledgers/410/transaction?id=none");
  assert.deepEqual(await asClerk("ledgers/900/transaction?id=twice"), absent);
  assert.deepEqual(await asClerk("ledgers/840/transaction?id=exceeds_credits"), absent);
  assert.deepEqual((await asClerk("references?reference=exceeds_credits&ledger=840")).transactions, []);
  assert.deepEqual(
    await asClerk(`references?reference=elsewhere&ledger=${UNNAMED_LEDGER}`),
    await asClerk("references?reference=none"),
  );
  const { refusal } = await asClerk("ledgers/410/transaction?id=refused");
  assert.deepEqual([refusal.account_id, refusal.account_reference], ["621", undefined], "it is of another ledger");
  assert.equal(refusal.before, undefined);

  const clerk = await open(address);
  const enter = async ({ page, words }, text) => {
    await page.getByLabel(words["token.label"], { exact: true }).fill(text);
    await page.getByRole("button", { name: words["token.enter"] }).click();
  };
  await clerk.visit(`accounts/${wallet(0)}?from=2000-01-01`);
  await clerk.see(clerk.words["token.why"]);
  await inspect(clerk.page, "token");
  await enter(clerk, `jangbu.nobody.${"0".repeat(64)}`);
  await clerk.see(clerk.words["token.refused"]);
  await enter(clerk, clerkToken);
  await clerk.see(clerk.words.closing);
  assert.equal(await fact(clerk.page, clerk.words.closing), await balanceOf(cluster, wallet(0)));
  assert.equal(await clerk.page.locator("nav a").count(), 3, "its ledger, but neither nodes nor verification");
  await inspect(clerk.page, "clerk");
  await search(clerk.page, known.paid);
  await clerk.see(clerk.words["fate.paid"]);
  await search(clerk.page, known.refusedPoints);
  await clerk.see(clerk.words["find.hidden"]);
  await search(clerk.page, known.refused);
  await clerk.see(clerk.words["refusal.exceeds_credits"]);
  await search(clerk.page, POINTS);
  await clerk.see(clerk.words["find.hidden"]);
  assert.equal(await clerk.page.locator(".note.bad").count(), 0);
  await search(clerk.page, "twice");
  await clerk.page.waitForURL("**/transactions/410/twice");
  await search(clerk.page, "shop:602");
  await clerk.page.waitForURL(`**/accounts/${SHOP}`);
  await search(clerk.page, known.refusedLeg);
  await clerk.see(clerk.words["chain.refused"]);
  assert.equal(await clerk.page.locator("table.chain tbody tr").count(), 2, "the first is of another ledger");
  await clerk.page.locator("nav").getByRole("link", { name: clerk.words.trial }).click();
  const calculate = clerk.page.getByRole("button", { name: clerk.words["trial.sum"] });
  await calculate.click();
  await clerk.see(clerk.words["trial.well"]);
  // An empty field means all ledgers.
  await clerk.page.getByRole("spinbutton").fill("");
  await clerk.page.keyboard.press("Enter");
  await calculate.click();
  await clerk.see(clerk.words["why.denied"]);
  await clerk.end();

  const auditor = await open(address);
  await auditor.visit("");
  await enter(auditor, token("auditor", "auditor", "all"));
  await auditor.see(auditor.words["verdict.well"]);
  assert.equal(await auditor.page.locator("nav a").count(), 5);
  await auditor.end();
});

/** Runs a command of `jangbu` as the cluster's admin, and returns its output. */
function asAdmin(...words) {
  const env = { ...process.env, ...credentialsOf("admin"), JANGBU_GRPC_ENDPOINTS: cluster.endpoints.join(",") };
  return execFileSync(join(BINARIES, "jangbu"), words, { env, encoding: "utf8" });
}

function declare(declaration) {
  const file = join(WORK, "ledger.toml");
  writeFileSync(file, declaration);
  asAdmin("ledger", "apply", file);
}

test("suspended writes are the headline, with the command that resumes them", async () => {
  const address = await serve("--port", "0");
  asAdmin("suspend", "writes", "--except", "writer");
  try {
    for (const language of ["ko", "en"]) {
      const { page, words, visit, see, end } = await open(address, { language });
      await visit("");
      await page.locator(".verdict.bad", { hasText: words["verdict.suspended"] }).waitFor();
      await see(words["suspended.except"].replace("{names}", "writer"));
      await page.locator(".problem.bad code", { hasText: "jangbu resume writes" }).waitFor();
      assert.doesNotMatch(await page.locator("main").innerText(), /Payments are available/);
      await inspect(page, `suspended-${language}`);
      await end();
    }
  } finally {
    asAdmin("resume", "writes");
  }
});

test("a suspended identity is told so, and is only a notice for others", async () => {
  // A second attempt of this test needs a token of its own.
  const id = `leaked-${Date.now()}`;
  const file = join(WORK, `${id}.token`);
  asAdmin("token", "create", id, "--role", "auditor", "--ledgers", "all", "--out", file);
  const user = await open(await serve("--listen", "127.0.0.1:0"));
  await user.visit("");
  await user.page.getByLabel(user.words["token.label"], { exact: true }).fill(readFileSync(file, "utf8"));
  await user.page.keyboard.press("Enter");
  await user.see(user.words["verdict.well"]);

  asAdmin("suspend", "identity", `token:${id}`);
  try {
    await user.see(user.words["why.suspended"].split("`")[0]);
    const other = await open(await serve("--port", "0"));
    await other.visit("");
    await other.see(other.words["verdict.well"]);
    await other.page.locator(".problem:not(.bad)", { hasText: `token:${id}` }).waitFor();
    await Promise.all([user.end(), other.end()]);
  } finally {
    asAdmin("resume", "identity", `token:${id}`);
  }
});

/** Opens each screen in both languages, on a cluster that lacks nodes. */
async function seeAll(address, verdict) {
  for (const language of ["ko", "en"]) {
    const { page, words, visit, see, end } = await open(address, { language });
    for (const [, path, key] of [["status", "", verdict], ...screens()]) {
      await visit(path);
      await see(key ? words[key] : "What it means");
    }
    await visit("events");
    await page.getByRole("button", { name: words.watch }).click();
    await page.locator("table.events tbody tr").first().waitFor();
    await visit("books");
    await page.getByRole("button", { name: words["books.count"] }).click();
    await see(words["books.partly"]);
    await end();
  }
}

test(
  "it tells the truth while nodes are killed, and reads go on without a quorum",
  { timeout: 5 * DEADLINE_MS },
  async () => {
    const address = await serve("--port", "0");
    const [status, books] = [await open(address), await open(address, { language: "ko" })];
    await status.visit("");
    await status.see(status.words["margin.one"]);
    dev("kill", "leader");
    await status.see(status.words["margin.none"]);
    await seeAll(address, "margin.none");
    await status.page.locator(".verdict.held", { hasText: status.words["verdict.at_risk"] }).waitFor();
    assert.equal(await status.page.locator(".tiles ~ .problem").count(), 0, "the warnings come before the tiles");
    await status.see(status.words["state.silent"]);
    await inspect(status.page, "one-killed");
    await books.visit(`accounts/${MERCHANT}`);
    await books.see(books.words.closing);
    assert.equal(await books.page.locator(".note.bad").count(), 0, "with a quorum nothing is old");

    dev("kill", "leader");
    await status.see(status.words["verdict.no_leader"]);
    await inspect(status.page, "no-quorum");
    await seeAll(address, "verdict.no_leader");
    await books.visit(`accounts/${MERCHANT}`);
    await books.see(books.words.closing);
    await books.see(books.words.stale.split("{when}")[0]);
    await books.visit(`transfers/${known.paid}`);
    await books.see(books.words["fate.paid"]);
    await inspect(books.page, "no-quorum-transfer");

    dev("restart");
    await status.see(status.words["margin.one"]);
    await status.see(status.words["verdict.well"]);
    await Promise.all([status.end(), books.end()]);
  },
);

test("without any node, the counts are unknown", async () => {
  const { words, visit, see, end } = await open(await serve("--port", "0"));
  await visit("");
  await see(words["verdict.well"]);
  for (const node of ["1", "2", "3"]) dev("kill", node);
  try {
    await see(words["verdict.unknown"]);
    await see(`Accounts: ${words.unknown}`);
    await end();
  } finally {
    dev("restart");
  }
});

test("three damaged replicas are reported, as by `jangbu cluster health`", async () => {
  const restartAfter = (change) => {
    dev("stop");
    for (const state of globSync(join(CLUSTER, "**/group-0/state-*/"))) change(join(state, "DAMAGED"));
    dev("start");
  };
  restartAfter((mark) => writeFileSync(mark, "Corruption: block checksum mismatch in 000012.sst"));
  try {
    assert.throws(() => asAdmin("cluster", "health"), { stdout: /block checksum mismatch/ });
    const { page, words, visit, end } = await open(await serve("--port", "0"));
    await visit("");
    await page.locator(".verdict").waitFor();
    assert.equal(await page.locator(".verdict.well").count(), 0);
    const title = words["problem.state_damaged.title_many"].replace("{node}", "1, 2, 3");
    await page.locator(".problem.bad", { hasText: title }).getByText("block checksum mismatch").waitFor();
    await end();
  } finally {
    restartAfter((mark) => rmSync(mark, { force: true }));
  }
});
