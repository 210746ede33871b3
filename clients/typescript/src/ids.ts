// Makes ids: time-ordered ones, and the ids of accounts from an application's own keys.
//
// A time-ordered id has 48 bits of milliseconds and 80 random bits. Within a generator each is above the one before,
// even if the clock jumps back.

import { hmacSha256, randomBytes } from "#platform";

import { brand } from "./brand.ts";
import { InvalidRequest } from "./errors.ts";
import { toWhole } from "./items.ts";

// A shorter secret could be guessed from an id whose key is known.
const SECRET_BYTES_MIN = 16;
const RANDOM_BITS = 80n;
const MILLISECONDS_MAX = (1n << 48n) - 1n;

function fromBigEndian(bytes: ArrayLike<number>): bigint {
  return Array.from(bytes).reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
}

/** Generates time-ordered ids. `clock` returns milliseconds since 1970, and `randomness` returns random bytes. */
export class IdGenerator {
  static {
    brand(this, "IdGenerator");
  }

  readonly #clock: () => number;
  readonly #randomness: (count: number) => ArrayLike<number>;
  #last = 0n;

  constructor(clock: () => number = Date.now, randomness: (count: number) => ArrayLike<number> = randomBytes) {
    this.#clock = clock;
    this.#randomness = randomness;
  }

  next(): bigint {
    const now = BigInt(this.#clock());
    const milliseconds = now < MILLISECONDS_MAX ? now : MILLISECONDS_MAX;
    if (milliseconds > this.#last >> RANDOM_BITS) {
      // The top bit stays 0, so that the steps within one millisecond don't overflow into the next.
      const random = BigInt.asUintN(Number(RANDOM_BITS) - 1, fromBigEndian(this.#randomness(10)));
      this.#last = (milliseconds << RANDOM_BITS) | random;
    } else {
      // A random step, so that the next id can't be guessed, and two generators with equal ids diverge.
      this.#last += 1n + fromBigEndian(this.#randomness(4));
    }
    return this.#last;
  }
}

/**
 * Derives an account id from an application key, such as `rider:1`. All client libraries derive the same id.
 *
 * The secret prevents other clients from predicting an id and claiming it first. It must contain at least 16 random
 * bytes and must never change. This function throws in a browser, where the secret would be public.
 *
 * The key must be in Unicode form NFC, because keys that look the same would otherwise lead to different accounts.
 */
export function accountId(secret: Uint8Array, ledger: number, key: string): bigint {
  const id = accountIdUnchecked(secret, ledger, key);
  if (key !== key.normalize("NFC")) {
    throw new InvalidRequest(
      "key",
      `isn't in Unicode form NFC: normalize new keys with key.normalize("NFC"). ` +
        "To reach an account that was created with this key, use accountIdUnchecked",
    );
  }
  return id;
}

/** Derives the same id as `accountId`, but accepts a key that isn't in form NFC. Use it only for existing accounts. */
export function accountIdUnchecked(secret: Uint8Array, ledger: number, key: string): bigint {
  if (!(secret instanceof Uint8Array) || secret.length < SECRET_BYTES_MIN) {
    throw new InvalidRequest("secret", `must be a Uint8Array of at least ${SECRET_BYTES_MIN} bytes`);
  }
  const ledgerBytes = new Uint8Array(4);
  new DataView(ledgerBytes.buffer).setUint32(0, toWhole("ledger", ledger, 32));
  // Keys that differ only in an unpaired surrogate would get the same id.
  if (typeof key !== "string" || /\p{Surrogate}/u.test(key)) {
    throw new InvalidRequest("key", "must be a string without an unpaired surrogate");
  }

  const utf8 = new TextEncoder();
  const message = new Uint8Array([...utf8.encode("jangbu account id v1\0"), ...ledgerBytes, ...utf8.encode(key)]);
  const hashed = fromBigEndian(hmacSha256(secret, message).subarray(0, 16));
  // With bit 127 set and bit 126 cleared, the id is neither 0, nor the maximum, nor reserved.
  return (hashed | (1n << 127n)) & ~(1n << 126n);
}
