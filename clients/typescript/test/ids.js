// What the conformance scripts don't cover about ids: the source of their randomness, and keys that aren't normalized.

import assert from "node:assert/strict";
import crypto from "node:crypto";
import { syncBuiltinESMExports } from "node:module";
import { test } from "node:test";

import { IdGenerator, accountId, accountIdUnchecked } from "jangbu";

test("ids differ even if the process's own generator repeats itself", { skip: process.platform !== "linux" }, (t) => {
  // Clones of a memory snapshot have the same clock, and get the same bytes from `node:crypto`.
  t.mock.method(crypto, "randomBytes", (count) => Buffer.alloc(count, 7));
  t.mock.method(crypto, "randomFillSync", (bytes) => bytes.fill(7));
  syncBuiltinESMExports();
  const clock = () => 1_800_000_000_000;
  assert.notEqual(new IdGenerator(clock).next(), new IdGenerator(clock).next());
});

test("a key that isn't in form NFC is refused, and its account can still be reached", () => {
  const secret = Buffer.alloc(16, 1);
  const [composed, decomposed] = ["caf\u00e9", "cafe\u0301"];
  assert.throws(() => accountId(secret, 700, decomposed), { field: "key", message: /NFC.* accountIdUnchecked/ });
  assert.equal(accountIdUnchecked(secret, 700, composed), accountId(secret, 700, composed));
  assert.notEqual(accountIdUnchecked(secret, 700, decomposed), accountId(secret, 700, composed));
});
