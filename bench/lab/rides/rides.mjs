// The load generator of `jangbu-lab overload` for TypeScript. ../src/overload/generator.rs has the protocol.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";

const { Client, JangbuError } = await import(pathToFileURL(process.env.JANGBU_LIBRARY));

const LEDGER = 700;
const FARE = 2000n;
const HOLD_SECONDS = 3600;
const SPLITS = [
  { accountId: 1n, code: 2, amount: 400n },
  { accountId: 2n, code: 3, amount: 100n },
];

async function outcomeOf(step) {
  try {
    await step;
    return "ok";
  } catch (error) {
    if (!(error instanceof JangbuError)) throw error;
    return error.isLocal ? "OverloadedLocally" : error.name;
  }
}

/** Starts each ride when it is due, and returns the results when all rides have ended. */
async function run(ledgers, plan) {
  const began = performance.now();
  const nowMs = () => Math.floor(performance.now() - began);

  async function ride(dueMs, ledger, id, rider, driver) {
    const startedMs = nowMs();
    const held = { amount: FARE, code: 1, sources: [{ accountId: rider }], to: driver };
    const hold = await outcomeOf(ledger.hold(id, [held], { timeout: HOLD_SECONDS }));
    let capture = "-";
    if (hold === "ok") capture = await outcomeOf(ledger.capture(id, [{ amount: FARE, splits: SPLITS }]));
    return `${dueMs} ${startedMs} ${nowMs()} ${hold} ${capture}\n`;
  }

  const rides = [];
  // This time advances only in a sleep, so that a late generator still lets the library read its responses.
  let wokeMs = 0;
  for (const line of plan) {
    const [dueMs, client, id, rider, driver] = line.split(" ");
    if (Number(dueMs) > wokeMs) {
      await sleep(Math.max(1, Number(dueMs) - nowMs()));
      wokeMs = nowMs();
    }
    rides.push(ride(dueMs, ledgers[Number(client)], id, BigInt(rider), BigInt(driver)));
  }
  return Promise.all(rides);
}

const credentials = { ca: readFileSync(process.env.JANGBU_CA), token: process.env.JANGBU_TOKEN };
const ledgers = process.argv.slice(2).map((nodes) => new Client(nodes.split(","), credentials).transactions(LEDGER));
let plan = [];
for await (const line of createInterface({ input: process.stdin })) {
  if (line !== "run") {
    plan.push(line);
    continue;
  }
  const results = await run(ledgers, plan);
  process.stdout.write(results.join(""));
  plan = [];
}
