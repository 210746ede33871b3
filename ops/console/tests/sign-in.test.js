/** Sign-in by OIDC against the provider of tests/oidc: people in the console, and a service. Started by run.sh. */

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, renameSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { after, before } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { Client } from "../../../clients/typescript/dist/cjs/index.js";
import { CLUSTER, dev, launchBrowser, test } from "../../../tests/browser/harness.js";
import { api } from "./books.js";
import { inspect, WORDS } from "./pages.js";

const { BINARIES, WORK } = process.env;
const JANGBU = join(BINARIES, "jangbu");
const TRIAL = fileURLToPath(new URL("../../../tests/oidc/", import.meta.url));
const KEYS_FILE = join(WORK, "keys.json");
const FETCHED_FILE = join(WORK, "fetched.json");
const SECRET_FILE = join(WORK, "client.secret");
const CA = join(CLUSTER, "certs/client-authority.crt");

/** This is far longer than anything here takes. */
const DEADLINE_MS = 30_000;
/** Every JWT begins with this text, which is an encoded `{"`, and has it again after a dot. */
const JWT = /eyJ[\w-]+\.eyJ/;

let browser;
let cluster;
let provider;
let issuer;
let follower;
/** The address of a console that has no client secret, and passes the ID token on. */
let publicConsole;
/** The address of a console that has a client secret, and passes the access token on. */
let confidentialConsole;
const running = [];

async function until(what, condition) {
  const deadline = Date.now() + DEADLINE_MS;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out until ${what}`);
    await sleep(50);
  }
}

/** Starts a process, and waits until its output matches `ready`. */
async function start(ready, command, ...words) {
  const started = { child: spawn(command, words), output: "" };
  running.push(started);
  for (const stream of [started.child.stdout, started.child.stderr]) {
    stream.on("data", (text) => (started.output += text));
  }
  await until(`${command} is ready`, () => {
    assert.equal(started.child.exitCode, null, started.output);
    return ready.test(started.output);
  });
  return started;
}

async function freeAddress() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  server.close();
  return `http://127.0.0.1:${port}/`;
}

function serve(address, ...options) {
  const own = ["--listen", new URL(address).host];
  const nodes = ["--endpoints", cluster.endpoints.join(","), "--ca", CA];
  const oidc = ["--oidc-issuer", issuer, "--oidc-redirect-url", address];
  return start(/Ctrl-C/, JANGBU, "console", ...own, ...nodes, ...oidc, ...options);
}

async function declare(declaration) {
  const file = join(WORK, "ledger.toml");
  writeFileSync(file, declaration);
  const own = ["--cert", join(CLUSTER, "certs/client-dev.crt"), "--key", join(CLUSTER, "certs/client-dev.key")];
  const nodes = ["--endpoints", cluster.endpoints.join(","), "--ca", CA];
  await promisify(execFile)(JANGBU, ["ledger", "apply", file, ...nodes, ...own]);
}

async function startCluster() {
  const sections = readFileSync(join(TRIAL, "oidc.toml"), "utf8")
    .replace("http://127.0.0.1:7490", issuer)
    .replace("jangbu-dev/trial-keys.json", KEYS_FILE);
  writeFileSync(join(WORK, "oidc.toml"), sections);
  cluster = JSON.parse(dev("start", "--nodes", "1", "--oidc", join(WORK, "oidc.toml"), "-o", "json"));
  await declare('name = "shop"\nnumber = 700\nlabel = "Shop"\ncurrency = "KRW"\ndecimals = 0\n');
  await declare('name = "payroll"\nnumber = 978\nlabel = "Payroll"\ncurrency = "EUR"\ndecimals = 2\n');
  const accounts = [
    { id: "1", ledger: 700, code: 1, reference: "customer:17" },
    { id: "2", ledger: 700, code: 1, reference: "merchant:4" },
    { id: "3", ledger: 978, code: 1, reference: "salary:9" },
  ];
  assert.equal((await api(cluster)("POST", "/v1/accounts", { accounts })).status, 200);
}

before(async () => {
  [publicConsole, confidentialConsole] = await Promise.all([freeAddress(), freeAddress()]);
  const redirects = ["--redirect-url", publicConsole, "--redirect-url", confidentialConsole];
  const issuerLine = /^http:\S+$/m;
  provider = await start(issuerLine, join(TRIAL, "start.sh"), "--port", "0", ...redirects);
  [issuer] = issuerLine.exec(provider.output);
  const follow = ["--file", KEYS_FILE, "--follow", "--interval", "500ms"];
  follower = await start(/now has/, JANGBU, "oidc", "keys", issuer, ...follow);
  await startCluster();

  writeFileSync(SECRET_FILE, "outdated-secret\n");
  const client = ["--oidc-client-id", "console", "--oidc-client-secret-file", SECRET_FILE];
  await serve(confidentialConsole, ...client, "--oidc-token", "access");
  // Each sign-in at this console succeeds only if the console has picked up the rotated secret.
  writeFileSync(SECRET_FILE, "console-secret\n");
  await serve(publicConsole, "--oidc-client-id", "jangbu");
  browser = await launchBrowser();
});

after(async () => {
  await browser?.close();
  running.forEach(({ child }) => child.kill());
  dev("stop", "--remove");
});

/** Opens an address in a new browser profile. `end` fails if a script has failed, or if a token has leaked. */
async function open(address, { language = "en", viewport = { width: 1120, height: 420 } } = {}) {
  const context = await browser.newContext({ locale: language, viewport });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  const urls = [];
  const faults = [];
  page.on("request", (request) => urls.push(request.url()));
  page.on("pageerror", (error) => faults.push(error.stack));
  await page.goto(address);

  const words = WORDS[language];
  const click = (name) => page.getByRole("button", { name, exact: true }).click();
  return {
    page,
    words,
    urls,
    click,
    see: (text) => page.getByText(text).first().waitFor(),
    menu: () => page.locator("header nav a").allTextContents(),
    signIn: async (name) => {
      await click(words.sign_in);
      await click(name);
    },
    end: async () => {
      const stored = await page.evaluate(() => JSON.stringify([localStorage, sessionStorage]));
      const nodeLog = readFileSync(join(CLUSTER, "node-1/log"), "utf8");
      assert.doesNotMatch([stored, nodeLog, ...urls, ...running.map(({ output }) => output)].join("\n"), JWT);
      assert.deepEqual(faults, []);
      await context.close();
    },
  };
}

async function postToProvider(path, options) {
  const response = await fetch(`${issuer}/${path}`, { method: "POST", ...options });
  assert.equal(response.status, 200, path);
  return response;
}

async function serviceToken() {
  const headers = { authorization: `Basic ${btoa("checkout:checkout-secret")}` };
  const body = new URLSearchParams({ grant_type: "client_credentials" });
  const response = await postToProvider("token", { headers, body });
  return (await response.json()).access_token;
}

/** Returns the HTTP status of a read with this token, which a node checks. */
async function statusWith(token) {
  const response = await fetch(`${publicConsole}api/session`, { headers: { authorization: `Bearer ${token}` } });
  await response.text();
  return response.status;
}

test("a person signs in, sees only one ledger, and signs out", async () => {
  const { page, words, see, menu, signIn, end } = await open(`${publicConsole}accounts`);
  await see(words["sign_in.why"]);
  await inspect(page, "sign-in");
  await signIn("Kim Minji");
  await see("customer:17");
  await see("Signed in as Kim Minji");
  assert.equal(page.url(), `${publicConsole}accounts`);
  assert.deepEqual(await menu(), [words.accounts, words.trial, words["menu.events"]]);
  assert.doesNotMatch(await page.content(), /Payroll|salary:9|All ledgers/);
  await inspect(page, "console-signed-in");
  await page.getByRole("spinbutton", { name: words.ledger }).fill("978");
  await page.keyboard.press("Enter");
  await see(words["why.denied"]);

  // The provider remembers the person, so a second tab needs one click. A sign-out there ends both sessions.
  const tab = await page.context().newPage();
  await tab.goto(publicConsole);
  await tab.getByRole("button", { name: words.sign_in }).click();
  await tab.getByRole("button", { name: words.sign_out }).click();
  await tab.getByText(words["sign_in.why"]).waitFor();
  await see(words["sign_in.why"]);

  // After a sign-out the provider asks again. An operator has no page of a ledger, and no search.
  await signIn("Omar Haddad");
  await page.getByRole("link", { name: words["menu.status"] }).waitFor();
  assert.deepEqual(await menu(), [words["menu.status"], words["menu.books"]]);
  assert.equal(await page.getByRole("search").count(), 0);
  await end();
});

test("a person without a rule is told so, in Korean on a phone", async () => {
  const options = { language: "ko", viewport: { width: 390, height: 600 } };
  const { page, words, click, see, menu, signIn, end } = await open(publicConsole, options);
  const withToken = page.waitForRequest((request) => request.headers().authorization !== undefined);
  await signIn("Guest");
  const headers = { authorization: (await withToken).headers().authorization };
  assert.equal((await page.request.get(`${publicConsole}api/status`, { headers })).status(), 403);
  await see(words["sign_in.no_rule"]);
  assert.deepEqual(await menu(), []);
  await inspect(page, "no-rule-ko");
  await click(words.sign_out);
  await see(words["sign_in.why"]);
  await end();
});

test("a response with a wrong state, issuer, verifier or nonce is refused", async () => {
  const { page, words, urls, click, see, end } = await open(`${publicConsole}?code=planted&state=planted`);
  await see(words["sign_in.wrong_state"]);

  // The provider issues a valid code, but for another state than the tab's.
  await page.route(`${issuer}/auth?*`, (route) => {
    const url = new URL(route.request().url());
    url.searchParams.set("state", "another");
    return route.fulfill({ status: 302, headers: { location: url.href } });
  });
  await click(words.sign_in);
  await click("Ada Okafor");
  await see(words["sign_in.wrong_state"]);
  assert.ok(!urls.some((url) => url.endsWith("/finish")), "the code is not exchanged");
  assert.equal(page.url(), publicConsole);

  const forgeries = [
    [{ issuer: "https://other.example.com" }, "doesn't specify the issuer"],
    [{ verifier: "v".repeat(43) }, "invalid_grant"],
    [{ nonce: "another" }, "wrong nonce"],
  ];
  for (const [change, message] of forgeries) {
    await page.unrouteAll();
    await page.route("**/sign-in/finish", (route) =>
      route.continue({ postData: { ...route.request().postDataJSON(), ...change } }),
    );
    await click(words.sign_in);
    await see(message);
  }
  await end();
});

test("an expired token leads to the sign-in, and from there back to the page", async () => {
  await postToProvider("token-lifetime?seconds=1");
  const expired = await serviceToken();
  await postToProvider("token-lifetime?seconds=3600");

  // A redirect to this path would lead to another site.
  const address = `${confidentialConsole}/other.invalid/`;
  const { page, words, click, see, signIn, end } = await open(address);
  await signIn("Ada Okafor");
  await see("Signed in as Ada Okafor");
  assert.equal(page.url(), address);

  // The token is swapped, because a short-lived token could expire before a slow machine has signed in.
  await until("the token has expired", async () => (await statusWith(expired)) === 401);
  await page.route("**/api/accounts*", (route) => route.continue({ headers: { authorization: `Bearer ${expired}` } }));
  await page.getByRole("navigation").getByRole("link", { name: words.accounts }).click();
  await see(words["sign_in.expired"]);
  await page.unrouteAll();
  await click(words.sign_in);
  await see("customer:17");
  await see("Payroll");
  await see(words["ledger.all"]);
  await end();
});

function fetchKeys(...words) {
  return promisify(execFile)(JANGBU, ["oidc", "keys", "--file", FETCHED_FILE, ...words]);
}

test("`jangbu oidc keys` keeps the keys if it gets anything else", async () => {
  await fetchKeys(issuer);
  await assert.rejects(fetchKeys(issuer, "--jwks-url", `${issuer}/absent`), { code: 1, stderr: /404/ });
  await assert.rejects(fetchKeys(issuer, "--jwks-url", `${issuer}/.well-known/openid-configuration`), { code: 1 });
  await assert.rejects(fetchKeys(`${issuer}/`), { code: 2, stderr: /the provider's issuer is/ });
  assert.deepEqual(readFileSync(FETCHED_FILE), readFileSync(KEYS_FILE));
});

test("`jangbu oidc keys` renews the file's time only by a successful fetch", async () => {
  await fetchKeys(issuer);
  utimesSync(FETCHED_FILE, 1, 1);
  await assert.rejects(fetchKeys(issuer, "--jwks-url", `${issuer}/absent`));
  assert.equal(statSync(FETCHED_FILE).mtimeMs, 1000);
  assert.match((await fetchKeys(issuer)).stdout, /already has/);
  assert.ok(statSync(FETCHED_FILE).mtimeMs > 1000);
});

/** Answers every request with `document(url)`, and records the header `authorization` of each. */
async function serveJson(context, document) {
  const credentials = [];
  const server = createServer((request, response) => {
    credentials.push(request.headers.authorization);
    response.end(JSON.stringify(document(`http://${request.headers.host}`)));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close());
  return { url: `http://127.0.0.1:${server.address().port}`, credentials };
}

test("`jangbu oidc keys` withdraws the last key, and says so", async (context) => {
  const empty = await serveJson(context, () => ({ keys: [] }));
  await fetchKeys(issuer);
  await assert.rejects(fetchKeys(issuer, "--jwks-url", empty.url), { code: 1, stderr: /no signing key/ });
  assert.deepEqual(JSON.parse(readFileSync(FETCHED_FILE)), { keys: [] });
});

test("`jangbu oidc keys` sends its token only to origins that the operator has named", async (context) => {
  const other = await serveJson(context, () => JSON.parse(readFileSync(KEYS_FILE)));
  const discovery = await serveJson(context, (url) => ({ issuer: url, jwks_uri: other.url }));
  const tokenFile = join(WORK, "provider.token");
  writeFileSync(tokenFile, "secret");
  const withToken = ["--provider-token-file", tokenFile];

  await fetchKeys(issuer, ...withToken);
  await assert.rejects(fetchKeys(discovery.url, ...withToken), { code: 2, stderr: /--jwks-url/ });
  assert.deepEqual(other.credentials, []);
  await fetchKeys(discovery.url);
  await fetchKeys(discovery.url, ...withToken, "--jwks-url", other.url);
  assert.deepEqual(other.credentials, [undefined, "Bearer secret"]);
});

// This test comes last, because it stops the provider.
test("payments go on across rotations of the token and of the keys, and with the provider down", async (context) => {
  const tokenFile = join(WORK, "checkout.token");
  const renewToken = async () => {
    const token = await serviceToken();
    writeFileSync(`${tokenFile}.new`, token);
    renameSync(`${tokenFile}.new`, tokenFile);
    return token;
  };
  const firstToken = await renewToken();
  const clusterId = JSON.parse(dev("env", "-o", "json")).JANGBU_CLUSTER_ID;
  const client = new Client([cluster.nodes[0].api], { ca: readFileSync(CA), tokenFile, clusterId });
  context.after(() => client.close());
  const pay = async () => {
    const payment = { id: client.nextId(), debitAccountId: 1n, creditAccountId: 2n, amount: 1n, ledger: 700, code: 1 };
    assert.equal((await client.createTransfer(payment)).status, "created");
  };
  const payUntil = async (what, condition) => {
    await until(what, () => pay().then(condition));
    await pay();
  };
  await pay();

  // The second rotation withdraws the first token's key, and signs with a key that the node hasn't had at its start.
  await postToProvider("rotate-keys");
  await renewToken();
  await postToProvider("rotate-keys");
  await payUntil("the first key is withdrawn", async () => (await statusWith(firstToken)) === 401);
  const lastToken = await renewToken();

  provider.child.kill();
  await payUntil("the keys can't be fetched, several times", () => follower.output.split("warning:").length > 4);
  assert.equal(await statusWith(lastToken), 200);
  assert.equal(follower.child.exitCode, null);
});
