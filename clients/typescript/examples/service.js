// A web service that takes payments, and pays each order once, whenever it is killed.
//
//     JANGBU_CA=FILE JANGBU_TOKEN=TOKEN node examples/service.js JOURNAL PORT NODE…
//     curl -X POST 'localhost:PORT/orders/A-17?from=1&to=2&amount=50000'
//
// 1. The order is stored.
// 2. The order is paid. Its number is the transaction's id, which makes every repetition safe.
// 3. The outcome is stored.
//
// If the service dies or learns no outcome in between, the order stays `open`, and step 2 is repeated with the
// same id: at the next start, every few seconds, and when the customer asks again.

import { existsSync, fdatasyncSync, openSync, readFileSync, writeSync } from "node:fs";
import { createServer } from "node:http";
import { unescape } from "node:querystring";

import { ALL, AlreadyBooked, Client, JangbuError, StepRefused } from "jangbu";

/** Stands for your database: a file of JSON lines, of which the last one of each order counts. */
class Orders {
  #orders = new Map();

  constructor(path) {
    const lines = existsSync(path) ? readFileSync(path, "utf8").split("\n") : [];
    for (const line of lines) {
      // A line without its end was being written when the service died, and nothing was done for it yet.
      if (line.endsWith("}")) this.#keep(JSON.parse(line));
    }
    this.file = openSync(path, "a");
  }

  get = (number) => this.#orders.get(number);
  open = () => [...this.#orders.values()].filter(({ state }) => state === "open");

  /** Returns when the order is on the disk: a paid order must never be forgotten. */
  store(order) {
    writeSync(this.file, `\n${JSON.stringify(order)}`);
    fdatasyncSync(this.file);
    return this.#keep(order);
  }

  #keep(order) {
    this.#orders.set(order.number, order);
    return order;
  }
}

const [path, port, ...nodes] = process.argv.slice(2);
const { JANGBU_CA: caFile, JANGBU_TOKEN: token } = process.env;
const client = new Client(nodes, { caFile, token });
const orders = new Orders(path);

/** Pays an open order, or finds that it was paid. Returns the order. */
async function settle(order) {
  if (order.state !== "open") return order;
  const sources = [{ accountId: BigInt(order.from) }];
  const item = { amount: BigInt(order.amount), code: 1, sources, to: BigInt(order.to) };
  try {
    await client.transactions(700).pay(order.number, [item]);
    return orders.store({ ...order, state: "paid" });
  } catch (error) {
    if (error instanceof AlreadyBooked) return orders.store({ ...order, state: "another order has this number" });
    if (error instanceof StepRefused) return orders.store({ ...order, state: error.cause });
    if (!(error instanceof JangbuError)) throw error;
    // No outcome yet. `Unavailable`, too, says nothing about earlier attempts with this id.
    console.error(`order ${order.number} stays open: ${error.message}`);
    return order;
  }
}

async function pay(number, { from, to, amount }) {
  const order = orders.get(number) ?? orders.store({ number, from, to, amount, state: "open" });
  if (order.from !== from || order.to !== to || order.amount !== amount) return "another order has this number";
  return (await settle(order)).state;
}

async function settleOpen() {
  for (const order of orders.open()) await settle(order);
  setTimeout(settleOpen, 5_000);
}

createServer(async (request, response) => {
  // Neither `new URL` nor `decodeURIComponent`: they throw on what a caller may send.
  const [, target = "", query] = /^([^?]*)(.*)$/.exec(request.url ?? "") ?? [];
  const [, number] = /^\/orders\/([A-Za-z0-9][\w-]{0,63})$/.exec(unescape(target)) ?? [];
  const { from = "", to = "", amount = "" } = Object.fromEntries(new URLSearchParams(query));
  // Checked before it is stored: an order that can't be paid would stay open for ever.
  const isNumber = (text) => /^\d+$/.test(text) && BigInt(text) > 0n && BigInt(text) < ALL;
  if (request.method !== "POST" || !number || ![from, to, amount].every(isNumber) || BigInt(from) === BigInt(to)) {
    response.writeHead(400).end("POST /orders/NUMBER with from, a different to, and amount, each from 1 to 2^128 - 2");
    return;
  }
  const state = await pay(number, { from, to, amount });
  // 202: "we are on it, ask again", and never "it failed".
  response.writeHead({ paid: 200, open: 202 }[state] ?? 409).end(state);
}).listen(Number(port), "127.0.0.1");
settleOpen();
