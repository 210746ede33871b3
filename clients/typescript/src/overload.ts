// Detects a sustained overload of one lane of new writes, and says how the lane responds to it.
//
// Time is divided into rounds. A round lasts at least `lateAfterMs`, and ends only with a request. The lane has fallen
// behind in a round if all requests ended late, and clearly more calls have arrived than were served.
//
// A long wait alone is not an overload:
// * A failover is one round, however long it takes. Afterwards, more calls are served than arrive.
// * A burst of calls soon stops arriving, however long it takes to serve them.
// * Callers that wait for their results make only as many calls as are served.
//
// The reasons for the rules are in docs/internals/decisions/0045-client-load-shedding.md.

// This time is more than a write takes across a continent.
const LATE_AFTER_MS_MIN = 500;
// This ratio leaves a margin, because calls are served in batches.
const ARRIVALS_PER_SERVED_MAX = 1.1;
// Waiting calls end early only after this many rounds of falling behind.
const ROUNDS_BEFORE_SHEDDING = 4;
// A small batch is a full batch halved this many times: 32 steps instead of 127.
const HALVINGS_SMALL = 2;
// While even small batches take twice `lateAfterMs`, they are halved further, down to 8 steps.
const HALVINGS_MAX = 4;
// A backlog is kept if it can be served within the time limit divided by this number.
const BACKLOG_DIVISOR = 3;
// Under overload, a call may wait in its lane for its time limit divided by this number.
const WAIT_DIVISOR = 10;

/** All times are milliseconds on the clock of `performance.now`. */
export class OverloadDetector {
  /** The least length of a round, and the time after which a call is late and a request is slow. */
  readonly lateAfterMs: number;
  // Whether even the last request that ended in time took more than a third of `lateAfterMs`.
  #wasStrained = false;
  // In how many rounds in a row the lane has fallen behind.
  #roundsBehind = 0;
  // How often the size of a full batch is halved.
  #halvings = 0;

  // These fields describe the time since a request last ended in time, up to the end of the last round.
  #inTimeAt = 0;
  #arrivedTotal = 0;
  #servedTotal = 0;

  // The remaining fields describe the current round.
  #startedAt = 0;
  #arrivedCount = 0;
  #servedCount = 0;
  #hasShed = false;

  constructor(attemptTimeoutMs: number) {
    this.lateAfterMs = Math.max(LATE_AFTER_MS_MIN, attemptTimeoutMs / 4);
  }

  reset(now: number): void {
    this.#roundsBehind = 0;
    this.#halvings = 0;
    this.#inTimeAt = now;
    this.#arrivedTotal = 0;
    this.#servedTotal = 0;
    this.#startRound(now);
  }

  noteArrival(): void {
    this.#arrivedCount += 1;
  }

  /** Records the end of a request that left its lane at `sentAt`, and whose oldest call was made at `calledAt`. */
  noteEnd(now: number, calledAt: number, sentAt: number, servedCount: number): void {
    const tookMs = now - sentAt;
    if (now - calledAt <= this.lateAfterMs) {
      this.#wasStrained = tookMs > this.lateAfterMs / 3;
      this.reset(now);
      return;
    }
    this.#servedCount += servedCount;
    if (now - this.#startedAt >= this.lateAfterMs) {
      // Shedding goes on until the queue is short, or the backlog would outlast the overload.
      const isBehind = this.#hasShed || this.#arrivedCount > ARRIVALS_PER_SERVED_MAX * this.#servedCount;
      this.#roundsBehind = isBehind ? this.#roundsBehind + 1 : 0;
      this.#arrivedTotal += this.#arrivedCount;
      this.#servedTotal += this.#servedCount;
      this.#startRound(now);
    }
    this.#resizeBatches(tookMs);
  }

  /** Batches shrink long before calls end early, because the full batches of many clients would time out. */
  #resizeBatches(tookMs: number): void {
    // A single round may be a failover, but only an overload slows requests down before they are late.
    const isOverloaded = this.#roundsBehind > 1 || (this.#roundsBehind === 1 && this.#wasStrained);
    // If requests are fast, the limit is the distance or the client, and small batches would only lower the rate.
    const isSlow = tookMs > this.lateAfterMs;
    if (!isOverloaded || !isSlow) {
      this.#halvings = Math.max(0, this.#halvings - 1);
    } else if (this.#halvings < HALVINGS_SMALL) {
      this.#halvings = HALVINGS_SMALL;
    } else if (tookMs > 2 * this.lateAfterMs) {
      this.#halvings = Math.min(HALVINGS_MAX, this.#halvings + 1);
    }
  }

  /** Whether batches are small now. */
  get hasShrunk(): boolean {
    return this.#halvings > 0;
  }

  /** Returns the most events of the next batch, given the size of a full batch. */
  batchSize(fullSize: number): number {
    return Math.ceil(fullSize / 2 ** this.#halvings);
  }

  /** Returns whether a waiting call must end now. If so, the current round counts as fallen behind. */
  sheds(now: number, { calledAt, timeoutMs }: { calledAt: number; timeoutMs: number }): boolean {
    if (!this.#isSustained(timeoutMs) || now - calledAt <= timeoutMs / WAIT_DIVISOR) return false;
    this.#hasShed = true;
    return true;
  }

  /** Returns whether the overload is so long and so large that calls with this time limit must fail. */
  #isSustained(timeoutMs: number): boolean {
    const lateForMs = this.#startedAt - this.#inTimeAt;
    // A busy client takes seconds to make a burst of calls, and serves few of them meanwhile.
    if (this.#roundsBehind < ROUNDS_BEFORE_SHEDDING || lateForMs < timeoutMs / 2) return false;
    // A large backlog would delay the recovery, because new calls wait behind it.
    const backlogCount = this.#arrivedTotal - this.#servedTotal;
    const servedPerMs = this.#servedTotal / lateForMs;
    return backlogCount > (servedPerMs * timeoutMs) / BACKLOG_DIVISOR;
  }

  #startRound(now: number): void {
    this.#startedAt = now;
    this.#arrivedCount = 0;
    this.#servedCount = 0;
    this.#hasShed = false;
  }
}
