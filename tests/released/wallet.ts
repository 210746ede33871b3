// A wallet application in TypeScript, written from the released documents. See README.md before you change it.

import assert from "node:assert/strict";
import { Client, StepRefused, accountId } from "jangbu";

const ledger = 802;
const secret = new TextEncoder().encode("0123456789abcdef");

const { JANGBU_HTTP_ENDPOINTS = "", JANGBU_CA, JANGBU_CERT, JANGBU_KEY } = process.env;
const credentials = { caFile: JANGBU_CA, certificateFile: JANGBU_CERT, keyFile: JANGBU_KEY };
const client = new Client(JANGBU_HTTP_ENDPOINTS.split(","), credentials);

const [bank, shop, fees, wallet] = ["bank", "shop", "fees", "wallet"].map((key) => accountId(secret, ledger, key));
assert.equal(wallet, 222354328881299595579787753665056206930n);
await client.createAccounts([bank, shop, fees].map((id) => ({ id, ledger, code: 1 })));
await client.createAccount({ id: wallet, ledger, code: 2, flags: ["debits_must_not_exceed_credits"] });

const orders = client.transactions(ledger);
const topUp = { amount: 5000n, code: 1, sources: [{ accountId: bank }], to: wallet };
await orders.pay("deposit:1", [topUp]);
const retried = await orders.pay("deposit:1", [topUp]);
assert.equal(retried.status, "exists");

const goods = { name: "goods", amount: 2000n, code: 2, sources: [{ accountId: wallet }], to: shop };
const reserved = await orders.hold("order:1", [goods], { timeout: 3600 });
assert.equal(reserved.state, "held");
const splits = [{ accountId: fees, code: 3, share: "10/100" }];
await orders.capture("order:1", [{ name: "goods", amount: 1800n, splits }]);
await orders.refund("order:1", "case-4", { goods: 500n });

await assert.rejects(
  orders.pay("order:2", [{ ...goods, amount: 4000n }]),
  (error) => error instanceof StepRefused && error.cause === "exceeds_credits",
);

assert.equal((await client.getAccount(wallet))?.balance, 3700n);
assert.equal((await client.getAccount(fees))?.balance, 130n);
client.close();
