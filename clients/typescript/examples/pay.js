// Opens two accounts and pays from one to the other: node examples/pay.js HOST:PORT…   (listen.api of each node)
// JANGBU_CA (a file) and JANGBU_TOKEN are its credentials.
import { readFileSync } from "node:fs";
import { Client } from "jangbu";

const { JANGBU_CA: ca, JANGBU_TOKEN: token } = process.env;
const client = new Client(process.argv.slice(2), { ca: ca && readFileSync(ca), token });
for (const id of [1n, 2n]) await client.createAccount({ id, ledger: 700, code: 1 });

// Store the id with your order before you pay: whatever happens then, a retry with it never moves money twice.
const id = client.nextId();
console.log(await client.createTransfer({
  id, debitAccountId: 1n, creditAccountId: 2n, amount: 50_000n, ledger: 700, code: 1,
}));
