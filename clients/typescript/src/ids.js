// Time-ordered ids: 48 bits of milliseconds, 80 random bits. Within a generator each is above the one before, even if
// the clock jumps back.

import { randomBytes } from "#platform";

const RANDOM_BITS = 80n;
const MILLISECONDS_MAX = (1n << 48n) - 1n;

const fromBigEndian = (bytes) => bytes.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);

export class IdGenerator {
  #clock;
  #randomness;
  #last = 0n;

  constructor(clock = Date.now, randomness = randomBytes) {
    this.#clock = clock;
    this.#randomness = randomness;
  }

  next() {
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
