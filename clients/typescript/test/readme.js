// Prints the code blocks of README.md and of the page on single transfers as one program, followed by the calls that
// those pages only mention. The program needs the variables that `jangbu dev env` sets.
//
//     node test/readme.js >readme.js

import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

function blocksOf(path) {
  const page = readFileSync(new URL(path, import.meta.url), "utf8");
  return [...page.matchAll(/^```ts\n(.*?)^```/gms)].map(([, code]) => code);
}

const declaration = fileURLToPath(new URL("../../rust/examples/eur.toml", import.meta.url));
const declareLedger = `
import { execFileSync } from "node:child_process";

execFileSync("jangbu", ["ledger", "apply", ${JSON.stringify(declaration)}, "--timeout", "60s"]);
`;

// The page on single transfers uses these accounts.
const createAccounts = `
await client.createAccounts([1n, 2n, 3n].map((id) => ({ id, ledger: 700, code: 1 })));
`;

const otherCalls = `
import assert from "node:assert/strict";
import { ALL, StepRefused, Steps } from "jangbu";

assert.deepEqual(lines.map((line) => line.balanceAfter), [3700n, 3200n, 5000n]);
const account = await eur.account(wallet);
const [first, second] = ["coffee:" + key, "coffee:" + key + ":2"];
const coffee = [{ amount: 400n, sources: [{ accountId: wallet, upToBalance: true }], to: "restaurant:luigi" }];
const tooHigh = { accountId: wallet, minBalance: 3301n };
await assert.rejects(eur.hold(first, coffee, { conditions: [tooHigh] }), StepRefused);
await eur.hold(first, coffee, { attempt: 2, conditions: [{ accountId: wallet, unchanged: account }] });
const steps = new Steps("eur");
await client.together([steps.void(first), steps.hold(second, coffee)]);

async function count(list) {
  let length = 0;
  for await (const _ of list) length++;
  return length;
}
assert.equal(await client.getBalanceAt(account.id, new Date("2020-01-01")), undefined);
assert.equal(await count(client.accountTransfers(account.id, { open: true, side: "debit" })), 1);
assert.equal(await count(client.accountTransfers(account.id, { postedOnly: true })), 3);
assert.equal(await count(client.accountTransfers(account.id, { control: true, side: "debit", reversed: true })), 0);
assert.notEqual(await count(client.queryTransfers({ reference: "A-17", ledger: 700 })), 0);
assert.notEqual(await count(eur.accounts("wallet", { minBalance: 3700n })), 0);
await eur.capture(second, ALL, { timeoutMs: 30_000, signal: new AbortController().signal });
for await (const { events } of client.events("0-0", { ledger: 700 })) {
  if (events.length > 0) break;
}
`;

const readme = blocksOf("../README.md");
const singleTransfers = blocksOf("../../../docs/reference/library-transfers.md");
console.log([declareLedger, ...readme, createAccounts, ...singleTransfers, otherCalls].join("\n"));
