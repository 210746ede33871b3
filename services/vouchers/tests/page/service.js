/**
 * Starts a cluster, the bank, the service and a browser for the test file that imports it. The cluster has TLS, and the
 * service a token for its ledger alone. The terms are the published ones, with a key for paper, a small `offline_cap`,
 * and a payout every day.
 */

import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before } from "node:test";

import { CLUSTER, axe, dev, launchBrowser } from "../../../../tests/browser/harness.js";

export { dev };

const { BINARIES, WORK, PICTURES } = process.env;

/** Far longer than anything here takes. */
export const DEADLINE_MS = 30_000;
const DIRECTORY = mkdtempSync(join(WORK, "files-"));
export const SHOPS = { 12: "망원시장 과일가게", 13: "Haneul Bakery", 14: "" };

export const file = (name) => join(DIRECTORY, name);
export const bearer = (name) => `Bearer ${readFileSync(file(name), "utf8").trim()}`;
export const jangbu = (...words) => execFileSync(join(BINARIES, "jangbu"), [...words, "--timeout", "60s"], { encoding: "utf8" });
/** Runs a command of the service to its end. */
export const vouchers = (words, input) => spawnSync(join(BINARIES, "jangbu-vouchers"), words, { input, encoding: "utf8", timeout: DEADLINE_MS });

export function succeed(words, input) {
  const { status, stdout, stderr } = vouchers(words, input);
  assert.equal(status, 0, stdout + stderr);
  return stdout;
}

const programs = [];
let browser;
let endpoints;
/** The options of `jangbu` for the cluster's administrator. */
export let admin;
export let bank;
export let service;

export const credential = (role) =>
  ["--endpoints", endpoints, "--ca", join(CLUSTER, "certs/client-authority.crt"), "--token-file", file(`${role}.token`)];
export const ledger = (role, secret = "secret") => [...credential(role), "--terms", file("terms.toml"), "--secret-file", file(secret)];

/** Starts a part of the service; returns its process and the addresses of its listeners. */
export async function start(...words) {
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

export const serve = (listen) =>
  start(
    "serve", ...ledger("writer"), "--bank", bank.address, "--host", "vouchers.example", "--timeout", "3s", "--notice-file", file("notice.toml"),
    "--listen", listen, "--gateway-token-file", file("gateway"), "--operator-listen", "127.0.0.1:0", "--operator-token-file", file("operator"),
  );

/** Kills the service while `work` runs, so that no request is answered, not even the service worker's. */
export async function withoutService(work) {
  service.child.kill("SIGKILL");
  await once(service.child, "exit");
  await work().finally(async () => (service = await serve(service.address)));
}

/** Calls as a gateway does. `changes` replace or, as `undefined`, remove its headers; `address` is another listener. */
export function call(actor, route, body, { address, ...changes } = {}) {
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
export async function expect(code, ...words) {
  const answer = await call(...words);
  assert.equal(answer.code, code, `${JSON.stringify(words)}: ${answer.detail ?? answer.status}`);
  return answer;
}

before(async () => {
  endpoints = JSON.parse(dev("start", "-o", "json")).endpoints.join(",");
  const [ca, cert, key] = ["client-authority.crt", "client-dev.crt", "client-dev.key"].map((name) => join(CLUSTER, "certs", name));
  admin = ["--endpoints", endpoints, "--ca", ca, "--cert", cert, "--key", key];
  for (const role of ["writer", "reader"]) jangbu("token", "create", role, "--role", role, "--ledgers", "410", "--out", file(`${role}.token`), ...admin);
  for (const name of ["secret", "other-secret", "gateway", "operator"]) succeed(["new-secret", file(name)]);
  const paperKey = succeed(["paper", "new-key", file("sign.key")]).trim();
  let terms = readFileSync(new URL("../../terms.toml", import.meta.url), "utf8");
  for (const [name, value] of Object.entries({ paper_keys: `["${paperKey}"]`, offline_cap: 30_000, settlement_days: 0 })) {
    terms = terms.replace(new RegExp(`^${name} = .*`, "m"), `${name} = ${value}`);
  }
  writeFileSync(file("terms.toml"), terms);
  bank = await start("bank", "--listen", "127.0.0.1:0");
  succeed(["setup", ...ledger("writer"), "--merchants", "-"], Object.entries(SHOPS).map((shop) => `${shop.filter(Boolean)}\n`).join(""));
  service = await serve("127.0.0.1:0");
  browser = await launchBrowser();
}, { timeout: 5 * DEADLINE_MS });

after(async () => {
  await browser?.close();
  programs.forEach((program) => program.kill("SIGKILL"));
  dev("stop");
  rmSync(CLUSTER, { recursive: true });
});

/** A telephone with the page at `path`. `extraHTTPHeaders` are what a gateway adds. */
export async function telephone(locale, address, path, extraHTTPHeaders) {
  const context = await browser.newContext({ viewport: { width: 390, height: 844 }, locale, timezoneId: "Asia/Seoul", extraHTTPHeaders });
  context.setDefaultTimeout(DEADLINE_MS);
  const faults = [];
  context.on("weberror", (error) => faults.push(String(error.error().stack)));
  context.on("console", (line) => line.text().includes("Content Security Policy") && faults.push(line.text()));
  context.on("request", (request) => request.url().startsWith(`http://${address}/`) || faults.push(`request to ${request.url()}`));
  const end = async () => {
    assert.deepEqual(faults, []);
    await context.close();
  };
  const openTab = async (path) => {
    const page = await context.newPage();
    await page.goto(`http://${address}${path}`);
    const tap = (id, name) => page.locator(`#${id}`).getByRole("button", { name }).first().click();
    const submit = async (form, fields) => {
      if (form === "pay" || form === "buy") await page.locator(`.tabs [value=${form}]`).click();
      for (const [name, value] of Object.entries(fields)) await page.locator(`#${form} [name=${name}]`).fill(value);
      await page.locator(`#${form} .primary`).click();
    };
    const confirm = () => page.locator("#dialog .primary").click();
    const shows = (id, text, timeout) =>
      page.locator(`#${id}`, { hasText: text }).waitFor({ timeout }).catch(async () => assert.fail(`#${id} lacks "${text}":\n${await page.innerText("body")}`));
    // A page that becomes visible refreshes at once.
    const comeBack = () => page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
    return { page, tap, submit, confirm, shows, comeBack, openTab, end };
  };
  return openTab(path);
}

export const signedIn = (locale, actor, path = actor.startsWith("merchant") ? "/merchant" : "/") =>
  telephone(locale, service.address, path, { "voucher-actor": actor, authorization: bearer("gateway") });

/** Checks accessibility and width in both colour schemes, and leaves pictures. */
export async function inspect(page, name) {
  await page.evaluate(axe);
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate(() => globalThis.axe.run());
    assert.deepEqual(violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html)}`), [], `${name}, ${colorScheme}`);
    await page.screenshot({ path: join(PICTURES, `${name}-${colorScheme}.png`), fullPage: true });
  }
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
}
