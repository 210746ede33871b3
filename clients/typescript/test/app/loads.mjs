// Checks that `import` and `require` give the same working classes. It uses no API that a browser lacks.

import { AlreadyBooked, Client, HoldEnded, StepRefused, Unavailable } from "jangbu";

import required from "./required.cjs";

function createError(errorClass) {
  const results = [{ step: "pay", transactionId: "A-17", status: "exceeds_credits" }];
  if (errorClass === AlreadyBooked) return new AlreadyBooked(results);
  if (errorClass === StepRefused || errorClass === HoldEnded) return new errorClass(results, 0, "exceeds_credits");
  return new errorClass("a", "b");
}

async function main() {
  if (required.Client !== Client) throw new Error("there are two copies of the library");

  for (const [name, exported] of Object.entries(required)) {
    if (!(exported.prototype instanceof Error)) continue;
    const logged = JSON.parse(JSON.stringify(createError(exported)));
    if (logged.name !== name) throw new Error(`${name} has the name ${logged.name}`);
  }

  const client = new required.Client("127.0.0.1:1", { timeoutMs: 500 });
  const error = await client.getAccount(client.nextId()).catch((thrown) => thrown);
  if (!(error instanceof Unavailable && error.message.includes("no response"))) throw error;
}

main();
