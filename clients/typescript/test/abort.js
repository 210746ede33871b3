// node test/abort.js

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { test } from "node:test";

import { Client, OutcomeUnknown } from "../src/index.js";
import { toJson } from "../src/records.js";

test("an aborted write that was sent is in doubt; anything else ends with the signal's reason", async (t) => {
  let abort;
  const silent = createServer(() => abort.abort("shutting down")).listen(0, "127.0.0.1");
  await new Promise((resolve) => silent.on("listening", resolve));
  const client = new Client(`http://127.0.0.1:${silent.address().port}`);
  t.after(() => (client.close(), silent.close()));
  const transfer = { id: 7n, debitAccountId: 1n, creditAccountId: 2n, amount: 5n, ledger: 700, code: 1 };

  abort = new AbortController();
  await assert.rejects(client.createTransfer(transfer, { signal: abort.signal }), (error) => {
    assert.ok(error instanceof OutcomeUnknown);
    assert.deepEqual([error.ids, error.cause], [[7n], "shutting down"]);
    return true;
  });
  const isReason = (reason) => reason === "shutting down";
  await assert.rejects(client.createTransfer(transfer, { signal: abort.signal }), isReason);
  abort = new AbortController();
  await assert.rejects(client.getTransfer(7n, { signal: abort.signal }), isReason);
});

test("a number is no amount: it may have been rounded", async () => {
  const client = new Client("127.0.0.1:1");
  await assert.rejects(client.createTransfer({ id: 7n, amount: 5 }), { name: "InvalidRequest", field: "amount" });
});

test("a time limit that is no number would never end a call", () => {
  assert.throws(() => new Client("127.0.0.1:1", { timeoutMs: NaN }), { name: "InvalidRequest", field: "timeoutMs" });
});

test("nothing of a request is dropped: a hold must not become a payment", async () => {
  const client = new Client("127.0.0.1:1", { timeoutMs: 50 });
  const transfer = { id: 7n, debitAccountId: 1n, creditAccountId: 2n, amount: 5n, ledger: 700, code: 1 };
  const refused = (field, ...call) => assert.rejects(client.createTransfer(...call), { name: "InvalidRequest", field });
  await refused("pending", { ...transfer, pending: true });
  await refused("pending", transfer, { pending: true });
  await refused("flags", { ...transfer, flags: () => ["pending"] });
  await refused("debit_account_id", { ...transfer, debit_account_id: 3n });
  class Hold {
    get flags() {
      return ["pending"];
    }
  }
  assert.deepEqual(toJson(Object.assign(new Hold(), transfer)).flags, ["pending"]);
  assert.throws(() => new Client("127.0.0.1:1", { timeout: 5 }), { name: "InvalidRequest", field: "timeout" });
});

test("a read checks its arguments as a write does", async () => {
  const client = new Client("127.0.0.1:1", { timeoutMs: 50 });
  const refused = (field, call) => assert.rejects(call, { name: "InvalidRequest", field });
  for (const id of [2 ** 53, "1/../3"]) {
    await refused("id", client.getAccount(id));
    await refused("id", client.getTransfer(id));
    await refused("id", client.accountTransfers(id).next());
    await refused("ids", client.lookupAccounts([id]));
    await refused("after", client.events(id).next());
  }
  await refused("waitMs", client.events(0n, { waitMs: "1ms#" }).next());
  assert.throws(() => new Client("127.0.0.1:1", { read: "local#" }), { name: "InvalidRequest", field: "read" });
});
