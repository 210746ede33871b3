/** Measures what a tab that is left open costs, and fails beyond the limits: run.sh --cost [processor|memory] */

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { launchBrowser } from "../../../tests/browser/harness.js";

const { BINARIES, WORK } = process.env;
const [jangbu, directory] = [join(BINARIES, "jangbu"), join(WORK, "cluster")];
const dev = (dir, ...words) => JSON.parse(execFileSync(jangbu, ["dev", ...words, "--dir", dir, "-o", "json"]));

/** As in status.js. */
const PAUSE_MS = 10_000;
/** One tab is lost in the noise of a node's heartbeats. Each has a console of its own, as tabs of one share samples. */
const TABS = 10;

const { endpoints } = dev(directory, "start", "--network", "metro");
/** A cluster without tabs. What idle nodes use changes with the other work of the machine, and this one shows how. */
const control = join(WORK, "control");
dev(control, "start", "--network", "metro");
const browser = await launchBrowser();
const consoles = [];

async function openTab(script = () => {}) {
  const file = (name) => join(directory, "certs", `client-${name}`);
  const credentials = ["--ca", file("authority.crt"), "--cert", file("dev.crt"), "--key", file("dev.key")];
  const served = spawn(jangbu, ["console", "--port", "0", "--endpoints", endpoints.join(","), ...credentials]);
  consoles.push(served);
  const [text] = await once(served.stdout, "data");
  const page = await browser.newPage();
  await page.addInitScript(script, PAUSE_MS);
  await page.goto(String(text).split("\n")[0]);
  const shown = await page.waitForFunction(() => document.querySelector(".verdict") && performance.now());
  return { page, pid: served.pid, shownMs: Math.round(await shown.jsonValue()) };
}

const sum = (numbers) => numbers.reduce((one, other) => one + other);

/** Percent of a core that each node uses in the next time. */
async function used(dir, ms) {
  const pids = dev(dir, "status").nodes.map((node) => node.pid);
  const ofThread = (pid, thread) => parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "utf8"));
  const ns = (pid) => sum(readdirSync(`/proc/${pid}/task`).map((thread) => ofThread(pid, thread)));
  const before = pids.map(ns);
  await sleep(ms);
  return pids.map((pid, index) => (ns(pid) - before[index]) / ms / 10_000);
}

async function processor() {
  const both = (ms) => Promise.all([used(directory, ms), used(control, ms).then(sum)]);
  const [idle, controlBefore] = await both(PAUSE_MS);
  const tabs = [];
  while (tabs.length < TABS) tabs.push(await openTab());
  console.log(`first screen, with an empty cache: ${tabs.map((tab) => tab.shownMs).join(", ")} ms`);
  await sleep(3000);
  const [watched, controlNow] = await both(2 * PAUSE_MS);
  const each = watched.map((percent, index) => (percent - (idle[index] * controlNow) / controlBefore) / TABS);
  const list = (percents) => percents.map((percent) => percent.toFixed(3)).join(", ");
  console.log(`idle nodes use ${list(idle)} % of a core; a tab adds ${list(each)} %`);
  assert.ok(Math.max(...each) < 0.1);
  for (const { page } of tabs) await page.close();
}

/** The refreshes of a day, without the pauses between them. */
async function memory() {
  const { page, pid } = await openTab((pauseMs) => {
    const later = setTimeout;
    globalThis.setTimeout = (step, ms) => (ms === pauseMs ? globalThis.onPause(step) : later(step, ms));
    let paused = new Promise((resolve) => (globalThis.onPause = resolve));
    globalThis.refresh = async (count) => {
      while (count--) {
        const step = await paused;
        paused = new Promise((resolve) => (globalThis.onPause = resolve));
        step();
      }
    };
  });
  const tools = await page.context().newCDPSession(page);
  const rows = [];
  for (const hours of [6, 12, 18, 24]) {
    await page.evaluate((count) => globalThis.refresh(count), (6 * 3_600_000) / PAUSE_MS);
    await tools.send("HeapProfiler.collectGarbage");
    const { nodes, jsEventListeners: listeners } = await tools.send("Memory.getDOMCounters");
    const heapKib = (await tools.send("Runtime.getHeapUsage")).usedSize >> 10;
    const consoleKib = Number(/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))[1]);
    rows.push({ hours, heapKib, nodes, listeners, consoleKib });
  }
  console.table(rows);
  const grown = (name) => rows.at(-1)[name] - rows[0][name];
  assert.ok(grown("heapKib") < 200 && grown("nodes") < 50 && grown("listeners") <= 0 && grown("consoleKib") < 2000);
}

try {
  for (const part of [processor, memory]) if ((process.argv[2] ?? part.name) === part.name) await part();
} finally {
  consoles.forEach((served) => served.kill());
  dev(control, "stop");
  await browser.close();
}
