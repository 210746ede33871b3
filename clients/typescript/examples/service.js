// A web service that takes payments, and pays each order once, even if it is killed at any moment.
//
//     eval "$(jangbu dev env)"
//     jangbu ledger apply clients/rust/examples/eur.toml
//     node clients/typescript/examples/service.js eur 8080
//     curl -X POST localhost:8080/customers/alice/orders/18/pizza
//
// The service stores nothing. The request determines the transaction's id and body, so the customer's app resends it
// until the response is 200 or a refusal. A real service takes the customer from the session, and the price from a
// signed quote, as examples/marketplace in Jangbu's repository does.

import { createServer } from "node:http";

import { AlreadyBooked, Client, InvalidRequest, JangbuError, StepRefused } from "jangbu";

const PRICES = new Map([["pizza", 12_00n], ["salad", 8_50n]]);
const ROUTE = /^\/customers\/([\w-]+)\/orders\/([\w-]+)\/(\w+)$/;

const [ledgerName, port] = process.argv.slice(2);
const ledger = Client.fromEnv().ledger(ledgerName);

/** Pays for an order, or finds that it was paid. Returns the status and the text of the response. */
async function checkOut(customer, order, amount) {
  const sources = [{ accountId: `wallet:${customer}` }];
  const splits = [{ accountId: "fees", kind: "fee", share: "10/100" }];
  const food = { name: "food", amount, sources, to: "restaurant:luigi", splits };
  try {
    await ledger.pay(`order:${customer}:${order}`, [food]);
    return { status: 200, text: "paid" };
  } catch (error) {
    if (error instanceof StepRefused) return { status: 402, text: `declined: ${error.cause}` };
    if (error instanceof AlreadyBooked) return { status: 409, text: "this order was already paid, for another dish" };
    if (error instanceof InvalidRequest) return { status: 400, text: error.message };
    if (!(error instanceof JangbuError)) throw error;
    // Never report a failure here. Even after `Unavailable`, an earlier request may have paid the order.
    console.error(error.message);
    return { status: 503, text: "the outcome isn't known yet: send the same request again" };
  }
}

const server = createServer(async (request, response) => {
  const [, customer, order, dish = ""] = ROUTE.exec(request.url ?? "") ?? [];
  const amount = PRICES.get(dish);
  if (request.method !== "POST" || !amount) {
    response.writeHead(404).end("POST /customers/KEY/orders/NUMBER/DISH");
    return;
  }
  const { status, text } = await checkOut(customer, order, amount);
  response.writeHead(status).end(text);
});
server.listen(Number(port), "127.0.0.1", () => console.log(JSON.stringify(server.address())));
