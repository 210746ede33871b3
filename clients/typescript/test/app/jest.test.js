const { Client, Unavailable, accountId } = require("jangbu");

test("in Jest's sandbox, a write without a connection is known not to be sent", async () => {
  const client = new Client("127.0.0.1:1", { timeoutMs: 500 });
  const id = accountId(Buffer.alloc(16), 700, "rider:1");
  await expect(client.createAccount({ id, ledger: 700, code: 1 })).rejects.toBeInstanceOf(Unavailable);
});
