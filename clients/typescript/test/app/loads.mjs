// Checks that `import` and `require` give the same working classes. It uses no API that a browser lacks.

import { Client, Unavailable } from "jangbu";

import required from "./required.cjs";

async function main() {
  if (required.Client !== Client) throw new Error("there are two copies of the library");

  for (const [name, exported] of Object.entries(required)) {
    if (!(exported.prototype instanceof Error)) continue;
    const logged = JSON.parse(JSON.stringify(new exported("a", "b")));
    if (logged.name !== name) throw new Error(`${name} has the name ${logged.name}`);
  }

  const client = new required.Client("127.0.0.1:1", { timeoutMs: 500 });
  const error = await client.getAccount(client.nextId()).catch((thrown) => thrown);
  if (!(error instanceof Unavailable && error.message.includes("no response"))) throw error;
}

main();
