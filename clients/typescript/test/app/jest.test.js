const { statSync } = require("node:fs");

const { Client, OutcomeUnknown, Unavailable, accountId } = require("jangbu");

test("in Jest's sandbox, a write without a connection is known not to be sent", async () => {
  const client = new Client("127.0.0.1:1", { clusterId: "a1".repeat(16), timeoutMs: 500 });
  const id = accountId(Buffer.alloc(16), 700, "rider:1");
  await expect(client.createAccount({ id, ledger: 700, code: 1 })).rejects.toBeInstanceOf(Unavailable);
});

test("an error with an id can be sent from a worker, which copies it without its prototype", () => {
  const error = new OutcomeUnknown([7n], "the leader is gone");
  const copy = Object.defineProperties({}, Object.getOwnPropertyDescriptors(error));
  expect(JSON.parse(JSON.stringify(copy)).ids).toEqual(["7"]);
});

test("a Date from outside the sandbox is a valid time", async () => {
  const client = new Client("127.0.0.1:1", { timeoutMs: 500 });
  await expect(client.getBalanceAt(1n, statSync(__filename).mtime)).rejects.toBeInstanceOf(Unavailable);
});
