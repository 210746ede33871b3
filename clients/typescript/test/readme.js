// Prints the code blocks of README.md and of the page on single transfers as one program, followed by the calls that
// those pages only mention. The program needs the variables that `jangbu dev env` sets.
//
//     node test/readme.js >readme.js

import { readFileSync } from "node:fs";

function blocksOf(path) {
  const page = readFileSync(new URL(path, import.meta.url), "utf8");
  return [...page.matchAll(/^```ts\n(.*?)^```/gms)].map(([, code]) => code);
}

const otherCalls = `
import assert from "node:assert/strict";
import { ALL, StepRefused, Steps } from "jangbu";

const account = await client.getAccount(wallet);
if (account?.balance !== 3700n) throw new Error("the README shows another balance");
const [first, second] = ["coffee:" + wallet, "coffee:" + wallet + ":2"];
const coffee = [{ amount: 400n, code: 3, sources: [{ accountId: wallet, upToBalance: true }], to: shop }];
const tooHigh = { accountId: wallet, minBalance: 3301n };
await assert.rejects(orders.hold(first, coffee, { conditions: [tooHigh] }), StepRefused);
await orders.hold(first, coffee, { attempt: 2, conditions: [{ accountId: wallet, unchanged: account }] });
const steps = new Steps(700);
await client.together([steps.void(first), steps.hold(second, coffee)]);

async function count(list) {
  let length = 0;
  for await (const _ of list) length++;
  return length;
}
assert.equal(await client.getBalanceAt(wallet, new Date("2020-01-01")), undefined);
assert.equal(await count(client.accountTransfers(wallet, { open: true, side: "debit" })), 1);
assert.equal(await count(client.accountTransfers(wallet, { postedOnly: true })), 3);
assert.equal(await count(client.accountTransfers(wallet, { control: true, side: "debit", reversed: true })), 0);
assert.notEqual(await count(client.queryTransfers({ reference: "A-17", ledger: 700 })), 0);
await orders.capture(second, ALL, { timeoutMs: 30_000, signal: new AbortController().signal });
for await (const { events } of client.events("0-0", { ledger: 700 })) {
  if (events.length > 0) break;
}
`;

const blocks = [...blocksOf("../README.md"), ...blocksOf("../../../docs/reference/library-transfers.md")];
console.log([...blocks, otherCalls].join("\n"));
