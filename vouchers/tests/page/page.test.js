/**
 * The service and its page as a person uses them: on a phone, in both languages, while the service dies and while a quorum is
 * missing. Started by run.sh.
 */

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, before, test } from "node:test";

const { PROGRAMS, WORK, CHROMIUM, PICTURES } = process.env;
const installed = createRequire(join(WORK, "package.json"));
const { chromium } = installed("playwright-core");
const axe = readFileSync(installed.resolve("axe-core/axe.min.js"), "utf8");

/** Far longer than anything here takes. */
const DEADLINE_MS = 30_000;
const TERMS = new URL("../../terms.toml", import.meta.url).pathname;

const dev = (...words) =>
  execFileSync(join(PROGRAMS, "jangbu"), ["dev", ...words, "--dir", join(WORK, "cluster"), "--timeout", "60s"], { encoding: "utf8" });

const programs = [];
let browser;
let ledger;
let bank;
let service;

/** Starts a part of the service; returns its process and address. */
async function start(...words) {
  const child = spawn(join(PROGRAMS, "jangbu-vouchers"), words, { stdio: ["ignore", "pipe", "inherit"] });
  programs.push(child);
  for await (const text of child.stdout) return { child, address: String(text).match(/listening on (\S+)/)[1] };
  throw new Error("the program has ended");
}

const serve = (listen) => start("serve", ...ledger, "--bank", bank.address, "--listen", listen);

before(async () => {
  const cluster = JSON.parse(dev("start", "--plain", "-o", "json"));
  ledger = ["--endpoints", cluster.endpoints.join(","), "--terms", TERMS];
  bank = await start("bank", "--listen", "127.0.0.1:0");
  execFileSync(join(PROGRAMS, "jangbu-vouchers"), ["setup", ...ledger, "--merchants", "-"], { input: "12\n" });
  service = await serve("127.0.0.1:0");
  browser = await chromium.launch({ executablePath: CHROMIUM });
}, { timeout: 5 * DEADLINE_MS });

after(async () => {
  await browser?.close();
  programs.forEach((program) => program.kill());
});

/** A person's telephone, with the wallet of that number. */
async function telephone(locale, wallet, open) {
  const context = await browser.newContext({ viewport: { width: 390, height: 844 }, locale, timezoneId: "Asia/Seoul" });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  const faults = [];
  page.on("pageerror", (error) => faults.push(String(error.stack)));
  page.on("request", (request) => request.url().startsWith(`http://${service.address}/`) || faults.push(`request to ${request.url()}`));
  await page.goto(`http://${service.address}/`);
  await page.locator("#enter input").fill(wallet);
  await page.getByRole("button", { name: open }).click();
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

for (const [locale, open, bought, paid, refused] of [
  ["ko-KR", "열기", "구매했습니다", "결제했습니다", "잔액이 부족합니다"],
  ["en-US", "Open", "Bought", "Paid", "Your balance is too low"],
]) {
  test(`a person buys and pays by code (${locale})`, { timeout: 2 * DEADLINE_MS }, async () => {
    const { page, submit, shows, end } = await telephone(locale, locale === "ko-KR" ? "7" : "8", open);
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
    await inspect(page, locale);
    await end();
  });
}

test("a payment outlives its service and its quorum, and the balance is always there", { timeout: 5 * DEADLINE_MS }, async () => {
  const { page, submit, shows, end } = await telephone("en-US", "9", "Open");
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
  await page.reload();
  await shows("balance", "49,000");
  await submit("pay", { merchant: "12", amount: "2000" });
  await shows("outcome", "Waiting for the outcome");
  await inspect(page, "no-quorum");
  dev("restart");
  await shows("outcome", "Paid");
  await shows("balance", "47,000");
  await end();
});

test("a purchase reads past a hundred payments", { timeout: 5 * DEADLINE_MS }, async () => {
  let id = 1_000;
  const put = async (what, body) => {
    const answer = await fetch(`http://${service.address}/v1/${what}/${++id}`, { method: "PUT", body: JSON.stringify(body) });
    assert.equal(answer.status, 201, await answer.text());
    return Number(answer.headers.get("server-timing")?.split("=")[1]);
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
  const report = JSON.parse(execFileSync(join(PROGRAMS, "jangbu-vouchers"), ["audit", ...ledger, "--bank", bank.address], { encoding: "utf8" }));
  assert.deepEqual(report.breaches, []);
  assert.ok(BigInt(report.owed_to_merchants) > 0n);
});
