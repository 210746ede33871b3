/**
 * Starts a cluster, the bank, the service and a browser for the test file that imports it. The cluster has TLS, and the
 * service a token for its ledger alone. The terms are the published ones, with a key for paper, a small `offline_cap`,
 * and a payout every day.
 */

import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before } from "node:test";

import { CLUSTER, axe, decodeQr, dev, launchBrowser } from "../../../../tests/browser/harness.js";

export { dev };

const { BINARIES, WORK, PICTURES } = process.env;

/** Far longer than anything here takes. */
export const DEADLINE_MS = 30_000;
const DIRECTORY = mkdtempSync(join(WORK, "files-"));
export const SHOPS = { 12: "망원시장 과일가게", 13: "Haneul Bakery", 14: "" };

export const file = (name) => join(DIRECTORY, name);
export const bearer = (name) => `Bearer ${readFileSync(file(name), "utf8").trim()}`;

/** Runs `jangbu`, and returns its output. Throws if it fails. */
export function jangbu(...words) {
  return execFileSync(join(BINARIES, "jangbu"), [...words, "--timeout", "60s"], { encoding: "utf8" });
}

/** Runs a command of the service to its end. */
export function vouchers(words, input) {
  return spawnSync(join(BINARIES, "jangbu-vouchers"), words, { input, encoding: "utf8", timeout: DEADLINE_MS });
}

/** Runs a command of the service, asserts that it succeeds, and returns its output. */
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

const certificate = (name) => join(CLUSTER, "certs", name);

/** Returns the options that connect to the cluster with the token of a role. */
export function credential(role) {
  return ["--endpoints", endpoints, "--ca", certificate("client-authority.crt"), "--token-file", file(`${role}.token`)];
}

/** Returns the options that each command of the service needs to use the ledger. */
export function ledger(role, secret = "secret", terms = "terms.toml") {
  return [...credential(role), "--terms", file(terms), "--secret-file", file(secret)];
}

/** Starts a part of the service; returns its process and the addresses of its listeners. */
export async function start(...words) {
  const child = spawn(join(BINARIES, "jangbu-vouchers"), words, { stdio: ["ignore", "pipe", "inherit"] });
  programs.push(child);

  const listenersCount = words.filter((word) => word.endsWith("-listen")).length;
  const addresses = [];
  for await (const line of createInterface({ input: child.stdout })) {
    addresses.push(line.match(/listening on (\S+)/)[1]);
    if (addresses.length === listenersCount) {
      return { child, address: addresses[0], operator: addresses[1] };
    }
  }
  throw new Error("the process has exited");
}

export const serve = (listen, terms) =>
  start(
    "serve", ...ledger("writer", "secret", terms),
    "--bank", bank.address,
    "--host", "vouchers.example",
    "--timeout", "3s",
    "--notice-file", file("notice.toml"),
    "--listen", listen,
    "--gateway-token-file", file("gateway"),
    "--operator-listen", "127.0.0.1:0",
    "--operator-token-file", file("operator"),
  );

/** Kills the service while `work` runs, so that no request is answered, not even the service worker's. */
export async function withoutService(work) {
  service.child.kill("SIGKILL");
  await once(service.child, "exit");
  try {
    await work();
  } finally {
    service = await serve(service.address);
  }
}

/**
 * Calls the service as a gateway does, and returns the response's JSON with its status `code` and its `headers`.
 * `changes` replace the request's headers or, as `undefined`, remove them. `address` selects another listener.
 */
export async function call(actor, route, body, { address, ...changes } = {}) {
  const [method, path] = route.split(" ");
  const isOperator = actor === "operator";
  address ??= isOperator ? service.operator : service.address;
  const allHeaders = {
    "voucher-actor": actor,
    authorization: bearer(isOperator ? "operator" : "gateway"),
    "content-type": "application/json",
    ...changes,
  };
  const headers = Object.fromEntries(Object.entries(allHeaders).filter(([, value]) => value !== undefined));

  const response = await new Promise((resolve, reject) => {
    const sending = request(`http://${address}${path}`, { method, headers }, resolve);
    sending.on("error", reject);
    sending.end(body && JSON.stringify(body));
  });
  const json = JSON.parse(Buffer.concat(await response.toArray()));
  return { ...json, code: response.statusCode, headers: response.headers };
}

/** Asserts the HTTP status of a call, and returns its response. */
export async function expect(code, ...words) {
  const answer = await call(...words);
  assert.equal(answer.code, code, `${JSON.stringify(words)}: ${answer.detail ?? answer.status}`);
  return answer;
}

/** Buys vouchers for a wallet, at any price. */
export const buy = (wallet, amount, id = 1) =>
  expect(201, `person:${wallet}`, `PUT /v1/purchases/${id}`, { wallet, amount, price: amount });

/** Starts the cluster, and creates a writer's and a reader's token for the vouchers' ledger. */
function startCluster() {
  endpoints = JSON.parse(dev("start", "-o", "json")).endpoints.join(",");
  admin = [
    "--endpoints", endpoints,
    "--ca", certificate("client-authority.crt"),
    "--cert", certificate("client-dev.crt"),
    "--key", certificate("client-dev.key"),
  ];
  for (const role of ["writer", "reader"]) {
    jangbu("token", "create", role, "--role", role, "--ledgers", "410", "--out", file(`${role}.token`), ...admin);
  }
}

/** Writes the published terms, with the changes that the head of this file names. */
function writeTerms() {
  const paperKey = succeed(["paper", "new-key", file("sign.key")]).trim();
  const changes = { paper_keys: `["${paperKey}"]`, offline_cap: 30_000, settlement_days: 0 };
  let terms = readFileSync(new URL("../../terms.toml", import.meta.url), "utf8");
  for (const [name, value] of Object.entries(changes)) {
    terms = terms.replace(new RegExp(`^${name} = .*`, "m"), `${name} = ${value}`);
  }
  writeFileSync(file("terms.toml"), terms);
}

before(async () => {
  startCluster();
  for (const name of ["secret", "other-secret", "gateway", "operator"]) succeed(["new-secret", file(name)]);
  writeTerms();

  bank = await start("bank", "--listen", "127.0.0.1:0");
  const merchants = Object.entries(SHOPS).map(([id, name]) => (name ? `${id},${name}\n` : `${id}\n`));
  succeed(["setup", ...ledger("writer"), "--merchants", "-"], merchants.join(""));
  service = await serve("127.0.0.1:0");
  browser = await launchBrowser();
}, { timeout: 5 * DEADLINE_MS });

after(async () => {
  await browser?.close();
  programs.forEach((program) => program.kill("SIGKILL"));
  dev("stop");
  rmSync(CLUSTER, { recursive: true });
});

/** Returns a list that collects uncaught errors, violations of the CSP, and requests to other hosts than `address`. */
function collectFaults(context, address) {
  const faults = [];
  context.on("weberror", (error) => faults.push(String(error.error().stack)));
  context.on("console", (line) => {
    if (line.text().includes("Content Security Policy")) faults.push(line.text());
  });
  context.on("request", (request) => {
    if (!request.url().startsWith(`http://${address}/`)) faults.push(`request to ${request.url()}`);
  });
  return faults;
}

/**
 * Opens the page at `path` as a phone does, and returns the page with functions that operate it. `extraHTTPHeaders` are
 * what a gateway adds.
 */
export async function telephone(locale, address, path, extraHTTPHeaders) {
  const screen = { viewport: { width: 390, height: 720 }, hasTouch: true };
  const context = await browser.newContext({ ...screen, locale, timezoneId: "Asia/Seoul", extraHTTPHeaders });
  context.setDefaultTimeout(DEADLINE_MS);
  const faults = collectFaults(context, address);

  const end = async () => {
    assert.deepEqual(faults, []);
    await context.close();
  };
  const openTab = async (path) => {
    const page = await context.newPage();
    await page.goto(`http://${address}${path}`);
    // Playwright's `tap` waits until the button takes taps again.
    const tap = (id, name) => page.locator(`#${id}`).getByRole("button", { name }).first().tap();
    const submit = async (form, fields) => {
      const isInTab = form === "pay" || form === "buy";
      if (isInTab && (await page.locator(`#${form}`).isHidden())) await page.locator(`.tabs [value=${form}]`).tap();
      for (const [name, value] of Object.entries(fields)) await page.locator(`#${form} [name=${name}]`).fill(value);
      await page.locator(`#${form} .primary`).tap();
    };
    const confirm = () => page.locator("#dialog .primary").tap();
    const shows = async (id, text, timeout) => {
      try {
        await page.locator(`#${id}`, { hasText: text }).waitFor({ timeout });
      } catch {
        assert.fail(`#${id} lacks "${text}":\n${await page.innerText("body")}`);
      }
    };
    // A page that becomes visible refreshes at once.
    const comeBack = () => page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
    return { page, tap, submit, confirm, shows, comeBack, openTab, end };
  };
  return openTab(path);
}

export const signedIn = (locale, actor, path = actor.startsWith("merchant") ? "/merchant" : "/") =>
  telephone(locale, service.address, path, gatewayHeaders(actor, "session"));

const gatewayHeaders = (actor, tag) => ({ "voucher-actor": actor, "voucher-session": tag, authorization: bearer("gateway") });

/** Sets the clock of all tabs of a phone to some time after its present time, and stops it there. */
export async function advanceClock({ page }, ms) {
  await page.clock.setFixedTime((await page.evaluate(() => Date.now())) + ms);
}

/**
 * Starts a gateway. The path `/sign-in/ACTOR` opens a session, and `/sign-out` ends it. Returns an object with its
 * `address` and `sessions`, and with these fields for a test to use:
 * - `loses(request)`: whether it responds with 502, as it does while the service is down.
 * - `upstream`: the address of another instance of the service.
 * - `responses`: the method, the path and the status of each response that it has forwarded.
 * - `stripsApprovals`: whether it drops the header `Voucher-Approved-By`, as a misconfigured gateway does.
 */
export async function startGateway({ hasTags = true } = {}) {
  const gateway = { sessions: new Map(), loses: () => false, upstream: undefined, responses: [] };
  const server = createServer((incoming, outgoing) => {
    const { url, method } = incoming;
    const [, newActor] = url.split("/sign-in/");
    if (newActor || url === "/sign-out") gateway.sessions.delete(incoming.headers.cookie);
    if (url === "/sign-out") return outgoing.writeHead(200, { "content-type": "text/plain" }).end("Signed out");
    if (newActor) {
      const cookie = `session=${randomUUID()}`;
      gateway.sessions.set(cookie, gatewayHeaders(newActor, hasTags ? randomUUID() : ""));
      const location = newActor.startsWith("merchant") ? "/merchant" : "/";
      return outgoing.writeHead(303, { location, "set-cookie": `${cookie}; Path=/; HttpOnly` }).end();
    }
    if (gateway.loses(incoming)) return outgoing.writeHead(502).end();
    const session = gateway.sessions.get(incoming.headers.cookie);
    if (!session) return outgoing.writeHead(401).end("Unauthorized");

    const headers = { ...incoming.headers, ...session };
    if (gateway.stripsApprovals) delete headers["voucher-approved-by"];
    const forwarded = request(`http://${gateway.upstream ?? service.address}${url}`, { method, headers });
    forwarded.on("response", (response) => {
      gateway.responses.push(`${method} ${url} ${response.statusCode}`);
      response.pipe(outgoing.writeHead(response.statusCode, response.headers));
    });
    forwarded.on("error", () => (outgoing.headersSent ? outgoing.destroy() : outgoing.writeHead(502).end()));
    incoming.pipe(forwarded);
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return Object.assign(gateway, { address: `127.0.0.1:${server.address().port}` });
}

/** Signs in at a gateway with a new phone, and waits until the phone has cached the pages. */
export async function signInAt(gateway, actor) {
  const phone = await telephone("en-US", gateway.address, `/sign-in/${actor}`);
  await phone.page.locator("#working").waitFor();
  await phone.page.evaluate(() => navigator.serviceWorker.ready.then(() => {}));
  return phone;
}

/** Returns the text of the QR code that the page displays. It is decoded from a screenshot, as a camera sees it. */
export async function readQrCode(page) {
  const screenshot = () => page.locator("#sale canvas").screenshot();
  // The page replaces the canvas when the service's status or the sale's state arrives.
  const png = await screenshot().catch(screenshot).catch(screenshot);
  const picture = await page.evaluate(async (bytes) => {
    const bitmap = await createImageBitmap(new Blob([new Uint8Array(bytes)]));
    const { width, height } = bitmap;
    const context = new OffscreenCanvas(width, height).getContext("2d");
    context.drawImage(bitmap, 0, 0);
    return { width, height, data: context.getImageData(0, 0, width, height).data };
  }, [...png]);
  return decodeQr(picture);
}

/** Checks accessibility and width in both colour schemes, and leaves pictures. */
export async function inspect(page, name) {
  await page.evaluate(axe);
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate(() => globalThis.axe.run());
    const problems = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html)}`);
    assert.deepEqual(problems, [], `${name}, ${colorScheme}`);
    await page.screenshot({ path: join(PICTURES, `${name}-${colorScheme}.png`), fullPage: true });
  }
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
}
