// A lane is the queue of the calls of one class and one kind, with their flights.
//
// Not here: which lane gets a free slot (queue.ts).

import type { Unavailable } from "./errors.ts";
import type { Payload } from "./payload.ts";
import type { RunInContext } from "./platform.ts";
import type { BatchKind, Batching, Request } from "./request.ts";

// The number of batches of a backlog, of which the last takes the oldest calls. Otherwise, workers that call again
// after each result would overtake the other workers indefinitely.
const OLDEST_FIRST_INTERVAL = 8;

/** The class decides how a lane's calls are treated when there are more calls than can be sent. */
export const CallClass = Object.freeze({
  /** These calls get free slots first, and have room in a full queue. */
  URGENT_WRITES: "urgent writes",
  /** These calls are refused if they are still unsent after half of their timeout. */
  NEW_WRITES: "new writes",
  /** These calls wait for their turn: reads, and new writes that were sent before and so may be in doubt. */
  OTHER_CALLS: "other calls",
});
export type CallClass = (typeof CallClass)[keyof typeof CallClass];

export class Lane {
  readonly callClass: CallClass;
  /** The kind of the lane's batches. A lane without a kind sends each call alone. */
  readonly batchKind: BatchKind | undefined;
  /** The most flights that the lane may have. */
  readonly flightsMax: number;
  /** The flights that count towards `flightsMax`. */
  readonly inFlight = new Set<Flight>();
  /** The paused flights whose pause is over, and which wait for a slot. */
  readonly due = new Set<Flight>();
  /** Whether the lane starts no request until the next microtask, because more calls are expected. */
  isGathering = false;
  // The calls that wait, the oldest first.
  #waiting: Call[] = [];
  // The number of consecutive batches that left calls in the lane.
  #backlogBatchCount = 0;

  constructor(callClass: CallClass, batchKind: BatchKind | undefined, flightsMax: number) {
    this.callClass = callClass;
    this.batchKind = batchKind;
    this.flightsMax = flightsMax;
  }

  /** The calls that wait, the oldest first. */
  get waiting(): readonly Call[] {
    return this.#waiting;
  }

  /** The most events of a batch. */
  get eventsMax(): number {
    return this.batchKind?.eventsMax ?? 1;
  }

  /** The position of the lane's calls in a mixed request, or 0 if they never join one. */
  get rank(): number {
    return this.batchKind?.rank ?? 0;
  }

  get isMixable(): boolean {
    return this.rank > 0;
  }

  get isUrgent(): boolean {
    return this.callClass === CallClass.URGENT_WRITES;
  }

  /** The call that has waited longest. The lane must have a waiting call. */
  get oldestCall(): Call {
    return this.#waiting[0];
  }

  /** The flight that has been due longest. The lane must have a due flight. */
  get firstDueFlight(): Flight {
    const [flight] = this.due;
    return flight;
  }

  /**
   * Returns whether the lane gets a free slot before the other lane. The lane with fewer requests in flight goes first,
   * so that the backlog of one lane can't keep another lane's calls waiting until they are refused.
   */
  precedes(other: Lane): boolean {
    if (this.inFlight.size !== other.inFlight.size) return this.inFlight.size < other.inFlight.size;
    return this.oldestCall.number < other.oldestCall.number;
  }

  /** Adds a new call. */
  add(call: Call): void {
    this.#waiting.push(call);
  }

  /** Adds calls that may be older than the waiting calls, and keeps the order of arrival. */
  merge(calls: Iterable<Call>): void {
    this.#waiting = [...calls, ...this.#waiting].sort((a, b) => a.number - b.number);
  }

  /** Removes a call, if it is waiting. */
  remove(call: Call): void {
    const index = this.#waiting.indexOf(call);
    if (index >= 0) this.#waiting.splice(index, 1);
  }

  /** Removes and returns the calls of the lane's next request, in their order of arrival. */
  take(): Call[] {
    if (!this.batchKind) return this.#waiting.splice(0, 1);

    const takesNewest = !this.isUrgent && (this.#backlogBatchCount + 1) % OLDEST_FIRST_INTERVAL !== 0;
    const waitingCount = this.#waiting.length;
    let callCount = 0;
    let eventCount = 0;
    while (callCount < waitingCount) {
      const call = this.#waiting[takesNewest ? waitingCount - 1 - callCount : callCount];
      eventCount += batchingOf(call).events.length;
      if (callCount > 0 && eventCount > this.eventsMax) break;
      callCount += 1;
    }
    this.#backlogBatchCount = callCount < waitingCount ? this.#backlogBatchCount + 1 : 0;
    return this.#waiting.splice(takesNewest ? waitingCount - callCount : 0, callCount);
  }
}

/** Returns the `batching` that every call in a lane of batches has. */
export function batchingOf({ batching }: Call): Batching {
  if (!batching) throw new TypeError("a call that must be sent alone is in a batch");
  return batching;
}

/** A queued call. `NewCall` describes the first three properties. Times are on the clock of `performance.now`. */
export interface Call {
  readonly request: Request;
  readonly ids: bigint[];
  readonly batching: Batching | undefined;
  /** The call's position in the order of arrival. */
  readonly number: number;
  readonly calledAt: number;
  readonly timeoutMs: number;
  readonly endsAt: number;
  /** The timer first expires at half of the timeout, and then at `endsAt`. */
  timer: ReturnType<typeof setTimeout>;
  readonly signal: AbortSignal | undefined;
  /** Runs a function in the context of the call's caller. */
  readonly runInContext: RunInContext;
  lane: Lane;
  /** The flight that carries the call, once the call has left its lane. */
  flight: Flight | undefined;
  /** Whether a failed attempt may have been carried out. */
  inDoubt: boolean;
  /** The error of the latest attempt that may have been carried out. */
  doubtCause: Unavailable | undefined;
  /** The address and the response of a node of another cluster, if an attempt has met one. */
  wrongCluster: string | undefined;
  resolve(value: unknown): void;
  reject(reason: unknown): void;
}

/** A request with its calls, through all of its attempts. */
export interface Flight {
  /** The calls that still wait for the response. */
  readonly calls: Set<Call>;
  readonly abort: AbortController;
  /** The least urgent lane of the calls. A long poll doesn't count towards its lane's limit. */
  readonly lane: Lane;
  readonly isBatch: boolean;
  readonly startedAt: number;
  /** When the flight's last pause was over. */
  dueAt: number;
  /** What the request carries. The payload is made right after the flight. */
  payload?: Payload<Call>;
  /** Ends the current pause. */
  resume?: () => void;
}
