// Makes the calls of clients/conformance with this library: reads a script's client and calls as a line of JSON, writes what
// they reported.
//
//     ../conformance/node.py node test/vectors.js
//     ../conformance/node.py node --conditions=browser test/vectors.js     with the `fetch` of browsers

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

import { Client, IdGenerator, JangbuError } from "../src/index.js";
import { fromJson } from "../src/records.js";

/** What JSON can hold: a bigint as a string. */
const plain = (value) => JSON.parse(JSON.stringify(value, (_, each) => (typeof each === "bigint" ? `${each}` : each)));

/** Is false for a string or a number, which `plain` would let pass for a bigint. */
const wide = (value) => typeof value === "bigint" && value;

const calls = {
  async create_account(client, { account }) {
    return (await client.createAccount(fromJson(account))).status;
  },
  async create_transfer(client, { transfer }) {
    const { status, amount } = await client.createTransfer(fromJson(transfer));
    return { status, amount };
  },
  async create_transfers(client, { transfers }) {
    return (await client.createTransfers(fromJson(transfers))).map(({ status }) => status);
  },
  async get_transfer(client, { id }) {
    const found = await client.getTransfer(BigInt(id));
    return found ? { id: found.id, amount: found.amount, state: found.pending.state } : "absent";
  },
  async get_refunds(client, { id }) {
    const { refunded, refunds } = await client.getTransfer(BigInt(id));
    return [wide(refunded), refunds.map(({ amount, memo }) => [wide(amount), memo])];
  },
  async query_accounts(client, { filter }) {
    const rows = [];
    for await (const row of client.queryAccounts(filter)) rows.push([row.reference, row.memo, wide(row.limit), row.flags]);
    return rows;
  },
  async query_transfers(client, { filter }) {
    const rows = [];
    for await (const row of client.queryTransfers(filter)) rows.push([row.reference, row.memo]);
    return rows;
  },
  async get_balance_at(client, { id, at }) {
    const found = await client.getBalanceAt(BigInt(id), new Date(at));
    return found ? [found.at, found.debitsPosted, found.balance] : "absent";
  },
  async account_transfers(client, { id, until, limit, filter }) {
    const rows = [];
    for await (const row of client.accountTransfers(BigInt(id), { until: BigInt(until), ...filter, limit })) {
      rows.push([row.id, row.balanceAfter]);
    }
    return rows;
  },
  async events(client, { after, polls }) {
    const pages = [];
    for await (const page of client.events(BigInt(after))) {
      pages.push([page.events.map(({ timestamp }) => timestamp), page.nextAfter]);
      if (pages.length === polls) return pages;
    }
  },
  async ids(_, { clock, randomness }) {
    const bytes = [...Buffer.from(randomness, "hex")];
    const times = [...clock];
    const generator = new IdGenerator(() => times.shift(), (count) => bytes.splice(0, count));
    return clock.map(() => generator.next());
  },
};

async function report(client, call) {
  try {
    return plain(await calls[call.call](client, call));
  } catch (error) {
    if (!(error instanceof JangbuError)) throw error;
    if (error.ids && error.message.includes("nothing was done by this call")) throw error;
    const { name, status, reason, field, ids, retryAfterMs, results } = error;
    const statuses = results?.length ? results.map((result) => result.status) : undefined;
    return plain({ error: name, status, reason, field, ids, retry_after_ms: retryAfterMs, results: statuses });
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const script = JSON.parse(line);
  const { nodes, timeout_ms: timeoutMs = 10_000, attempt_timeout_ms: attemptTimeoutMs = 2_000, token } = script.client;
  const settings = { timeoutMs, attemptTimeoutMs, token };
  for (const name of ["ca", "certificate", "key"]) {
    if (script.client[name]) settings[name] = readFileSync(script.client[name]);
  }
  const client = nodes.length > 0 ? new Client(nodes, settings) : undefined;
  const reports = [];
  for (const call of script.calls) reports.push(await report(client, call));
  client?.close();
  console.log(JSON.stringify(reports));
}
