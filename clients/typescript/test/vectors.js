// Makes the calls of clients/conformance with this library: reads a script's client and calls as a line of JSON,
// and writes what they reported.
//
//     ../conformance/node.py node test/vectors.js
//     ../conformance/node.py node --conditions=browser test/vectors.js     with the `fetch` of browsers

import { once } from "node:events";
import { connect } from "node:net";
import { createInterface } from "node:readline";

import { ALL, AlreadyBooked, Client, IdGenerator, JangbuError, StepRefused, Steps, accountId } from "jangbu";
import { fromJson } from "#internal/records";

/** Connects to the script's gate, and waits until the gate closes the connection. */
const passGate = (port) => once(connect(port, "127.0.0.1").resume(), "close");

/** What JSON can hold: a bigint as a string. */
const plain = (value) => JSON.parse(JSON.stringify(value, (_, each) => (typeof each === "bigint" ? `${each}` : each)));

/** Is false for a string or a number, which `plain` would let pass for a bigint. */
const wide = (value) => typeof value === "bigint" && value;

/** Converts the JSON of a step to the library's arguments. */
function argumentsOf(body) {
  const bigints = ["to", "max", "min_balance", "max_balance", "max_debits", "max_credits"];
  const convert = (name, value) => {
    if (name === "amount" && value === "all") return ALL;
    // `fromJson` would read `account_id` as a decimal, and passes `accountId` on.
    if (/^[a-z]/.test(value?.account_id ?? "")) {
      const { account_id: accountId, ...others } = value;
      return { accountId, ...others };
    }
    return bigints.includes(name) && !/^[a-z]/.test(value) ? BigInt(value) : value;
  };
  return fromJson(JSON.parse(JSON.stringify(body), convert));
}

async function step(client, call, callOptions) {
  return stepReport(await callStep(client.ledger(call.ledger), call, callOptions));
}

/** Calls a step's method of `Transactions` or of `Steps`. */
function callStep(orders, { call, transaction_id: id, refund_id: refundId, body }, callOptions) {
  const { items, all, hold, ...details } = argumentsOf(body);
  const options = { ...callOptions, ...hold, ...details };
  if (call === "void") return orders.void(id, options);
  if (call !== "refund") return orders[call](id, all ? ALL : items, options);
  // Scripts list a refund's items by name, and the library must restore that order.
  const amounts = all ? ALL : Object.fromEntries(items.map(({ name, amount }) => [name, amount]).reverse());
  return orders.refund(id, refundId, amounts, options);
}

function stepReport({ status, state, booked, amounts, legs }) {
  const line = (each) => `${each.leg.item} ${each.debitAccountId} ${each.creditAccountId} ${wide(each.amount)}`;
  return booked ? { status, state, amounts, legs: legs.map(line) } : { status, state };
}

/** Returns the time and the numbers of a refusal or an error, if it has a limit. */
function numbersOf({ timestamp, limit, before, after }) {
  return limit === undefined ? undefined : [timestamp, limit, before, after].map(wide);
}

/** Returns what an error says about a step. */
function stepFields(error) {
  const { cause, item, accountId, nextAttempt, state, result, transactionId } = error;
  if (error instanceof StepRefused) {
    return { cause, item, account_id: accountId, numbers: numbersOf(error), next_attempt: nextAttempt, state };
  }
  return { result: result && stepReport(result), transaction_id: transactionId };
}

/** Returns what an error says about a group. The error of a lone step must have one result, and no index. */
function groupFields({ results, stepIndex }) {
  const booked = results.length === 1 ? undefined : results.map((result) => result.booked);
  return { results: undefined, booked, step_index: stepIndex };
}

const calls = {
  pay: step,
  hold: step,
  capture: step,
  void: step,
  refund: step,
  async group(client, { steps, attempt, include_legs: includeLegs }, options) {
    const members = steps.map((member) => callStep(new Steps(member.ledger), member));
    const results = await client.together(members, { ...options, attempt, includeLegs });
    return includeLegs ? results.map(stepReport) : results.map(({ state }) => state);
  },
  async get_transaction(client, { ledger, transaction_id: id }, options) {
    const found = await client.transactions(ledger).get(id, options);
    if (!found) return "absent";
    const items = found.items.map(({ name, amount, refunded }) => `${name} ${wide(amount)} ${wide(refunded)}`);
    const steps = found.steps.map((each) => [each.step, each.refundId, each.legs.length]);
    return { state: found.state, items, steps };
  },
  async get_refusal(client, { ledger, transaction_id: id }, options) {
    const found = await client.transactions(ledger).getRefusal(id, options);
    return found ? { cause: found.cause, numbers: numbersOf(found) } : "absent";
  },
  async open_account(client, { ledger, name }, options) {
    const { status, id } = await client.ledger(ledger).open(name, options);
    return [status, wide(id)];
  },
  async get_named_account(client, { ledger, name }, options) {
    return wide((await client.ledger(ledger).account(name, options)).balance);
  },
  async account_id(_, { secret, ledger, key }) {
    return accountId(Buffer.from(secret, "hex"), ledger, key);
  },
  async close_period(client, { id, closed_until: time, account, against, ledger, code }) {
    const ids = { id: BigInt(id), account: BigInt(account), against: BigInt(against) };
    return (await client.closePeriod({ ...ids, closedUntil: new Date(time), ledger, code })).status;
  },
  async create_account(client, { account }, options) {
    return (await client.createAccount(fromJson(account), options)).status;
  },
  async create_transfer(client, { transfer }, options) {
    const { status, amount } = await client.createTransfer(fromJson(transfer), options);
    return { status, amount };
  },
  async create_transfers(client, { transfers }, options) {
    return (await client.createTransfers(fromJson(transfers), options)).map(({ status }) => status);
  },
  async get_account(client, { id }, options) {
    const found = await client.getAccount(BigInt(id), options);
    return found ? wide(found.balance) : "absent";
  },
  async lookup_accounts(client, { ids }, options) {
    return (await client.lookupAccounts(ids.map(BigInt), options)).map(({ id }) => id);
  },
  async get_transfer(client, { id }, options) {
    const found = await client.getTransfer(BigInt(id), options);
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
    const end = typeof until === "string" ? new Date(until) : BigInt(until);
    for await (const row of client.accountTransfers(BigInt(id), { until: end, ...filter, limit })) {
      rows.push([row.id, row.balanceAfter]);
    }
    return rows;
  },
  async events(client, { cursor, filter = {}, polls }) {
    const pages = [];
    for await (const page of client.events(cursor, fromJson(filter))) {
      const events = page.events.map((each) => [each.cursor, wide(each.timestamp), each.continues]);
      pages.push([events, page.cursor, page.hasMore]);
      if (pages.length === polls) return pages;
    }
  },
  async together(client, { calls: concurrent, gate }) {
    const reports = [];
    for (const call of concurrent) {
      if (call.gate) await passGate(call.gate);
      reports.push(report(client, call));
    }
    if (gate) await passGate(gate);
    return Promise.all(reports);
  },
  async load(client, { kind, callers, count, seconds, first_id: firstId, accounts: texts, ledger }) {
    const accounts = texts.map(BigInt);
    const account = (index) => accounts[index % accounts.length];
    const lookup = async (index) => ((await client.getAccount(account(index))) ? "found" : "absent");
    const pay = async (index) => {
      const sides = { debitAccountId: account(index), creditAccountId: account(index + 1) };
      const id = BigInt(firstId) + BigInt(index);
      return (await client.createTransfer({ id, ...sides, amount: 1n, ledger, code: 1 })).status;
    };
    const transactions = client.transactions(ledger);
    const fare = (index) => {
      const sources = [{ accountId: account(index) }];
      return { amount: 10n, code: 1, sources, to: account(index + 1) };
    };
    const splits = (index) => [
      { accountId: account(index + 2), code: 2, amount: 2n },
      { accountId: account(index + 3), code: 3, amount: 1n },
    ];
    const order = async (index) => {
      const item = { ...fare(index), splits: splits(index) };
      return (await transactions.pay(`${firstId}-${index}`, [item])).status;
    };
    const ride = async (index) => {
      const id = `${firstId}-${index}`;
      await transactions.hold(id, [fare(index)], { timeout: 3600 });
      return (await transactions.capture(id, [{ amount: 10n, splits: splits(index) }])).status;
    };
    const [outcomes, startedAt] = [[], performance.now()];
    const elapsed = () => (performance.now() - startedAt) / 1_000;
    const caller = async () => {
      while (outcomes.length < count && elapsed() < seconds) {
        const index = outcomes.push(undefined) - 1;
        outcomes[index] = await { pay, lookup, order, ride }[kind](index).catch((error) => error.name);
      }
    };
    await Promise.all(Array.from({ length: callers }, caller));
    return { seconds: elapsed(), outcomes };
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
    return plain(await calls[call.call](client, call, { timeoutMs: call.timeout_ms }));
  } catch (error) {
    if (!(error instanceof JangbuError)) throw error;
    if (error.ids && error.message.includes("this call had no effect")) throw error;
    const { name, status, reason, ids, retryAfterMs, lastCommon, results } = error;
    const field = error.field === "clusterId" ? "cluster_id" : error.field;
    const statuses = results?.length ? results.map((result) => result.status) : undefined;
    const isLocal = error.isLocal || undefined;
    const renamed = { retry_after_ms: retryAfterMs, is_local: isLocal, last_common: lastCommon, results: statuses };
    const message = call.says && error.message;
    const group = error instanceof StepRefused || error instanceof AlreadyBooked ? groupFields(error) : {};
    return plain({ error: name, status, reason, field, ids, message, ...renamed, ...stepFields(error), ...group });
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const script = JSON.parse(line);
  const { nodes, ca, certificate, key, ...others } = fromJson(script.client);
  const settings = { ...others, caFile: ca, certificateFile: certificate, keyFile: key };
  const client = nodes.length > 0 ? new Client(nodes, settings) : undefined;
  const reports = [];
  for (const call of script.calls) reports.push(await report(client, call));
  client?.close();
  console.log(JSON.stringify(reports));
}
