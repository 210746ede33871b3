// Opens two accounts and pays from one to the other: node examples/pay.js
// Its cluster: JANGBU_HTTP_ENDPOINTS, the listen.api of each node, separated by commas.
// Its credentials: JANGBU_CA, and JANGBU_TOKEN or JANGBU_CERT and JANGBU_KEY, as `jangbu dev env` sets them.
import { Client } from "jangbu";

const client = Client.fromEnv();
for (const id of [1n, 2n]) await client.createAccount({ id, ledger: 700, code: 1 });

// In an application, this is the order's number. A retry with the same number never moves money twice.
const order = `order-${client.nextId()}`;
const goods = { name: "goods", amount: 50_000n, code: 1, sources: [{ accountId: 1n }], to: 2n };
const paid = await client.transactions(700).pay(order, [goods]);
console.log(order, paid.status, paid.amounts);
