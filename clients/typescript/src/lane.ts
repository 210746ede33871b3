// A lane is the queue of the calls of one class and one kind, with their flights.
//
// Not here: which lane gets a free slot (queue.ts), and what counts as an overload (overload.ts).

import { Overloaded } from "./errors.ts";
import { OverloadDetector } from "./overload.ts";
import type { Payload } from "./payload.ts";
import type { RunInContext } from "./platform.ts";
import type { BatchKind, Batching, Outcome, Request } from "./request.ts";

/** The class decides how a lane's calls are treated when there are more calls than can be sent. */
export const CallClass = Object.freeze({
  /** These calls get free slots first, and have room in a full queue. */
  URGENT_WRITES: "urgent writes",
  /** These calls are sent in small batches, and end early, under sustained overload. */
  NEW_WRITES: "new writes",
  /** These calls wait for their turn: reads, and new writes that were sent before and so may be in doubt. */
  OTHER_CALLS: "other calls",
});
export type CallClass = (typeof CallClass)[keyof typeof CallClass];

export class Lane {
  readonly callClass: CallClass;
  /** The kind of the lane's batches. A lane without a kind sends each call alone. */
  readonly batchKind: BatchKind | undefined;
  /** The calls that wait, the oldest first. */
  waiting = new Set<Call>();
  /** The flights that count towards `flightsMax`. */
  readonly inFlight = new Set<Flight>();
  /** The paused flights whose pause is over, and which wait for a slot. */
  readonly due = new Set<Flight>();
  /** The detector never detects an overload unless the class is `NEW_WRITES`. */
  readonly overload: OverloadDetector;
  /** Whether the lane starts no request now, because more calls are expected. */
  isGathering = false;
  readonly #flightsMax: number;
  // The oldest call is cached, because a set finds its first element only by skipping the deleted elements.
  #oldestCall: Call | undefined;

  constructor(callClass: CallClass, batchKind: BatchKind | undefined, flightsMax: number, attemptTimeoutMs: number) {
    this.callClass = callClass;
    this.batchKind = batchKind;
    this.#flightsMax = flightsMax;
    this.overload = new OverloadDetector(attemptTimeoutMs);
  }

  /** The most flights that the lane may have now. Small batches go one at a time. */
  get flightsMax(): number {
    return this.batchKind && this.overload.hasShrunk ? 1 : this.#flightsMax;
  }

  /** The most events of the lane's next batch. */
  get eventsMax(): number {
    return this.overload.batchSize(this.batchKind?.eventsMax ?? 1);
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
    if (!this.#oldestCall || !this.waiting.has(this.#oldestCall)) [this.#oldestCall] = this.waiting;
    return this.#oldestCall;
  }

  /** The flight that has been due longest. The lane must have a due flight. */
  get firstDueFlight(): Flight {
    const [flight] = this.due;
    return flight;
  }

  /** Adds calls that may be older than the waiting calls, and keeps the order of arrival. */
  merge(calls: Iterable<Call>): void {
    this.waiting = new Set([...calls, ...this.waiting].sort((a, b) => a.number - b.number));
    this.#oldestCall = undefined;
  }

  /** Counts a new call, even if the queue has no room for it. */
  noteArrival(calledAt: number): void {
    if (this.waiting.size === 0 && this.inFlight.size === 0) this.overload.reset(calledAt);
    this.overload.noteArrival();
  }

  /** Counts the end of a flight. A flight that has run out of attempts or time has served no call. */
  noteOutcome(flight: Flight, calls: Call[], { error, status }: Outcome): void {
    if (this.callClass !== CallClass.NEW_WRITES) return;
    const own = calls.filter((call) => call.lane === this);
    if (own.length === 0) return;
    const isFinal = !error || status !== undefined;
    const isServed = isFinal && !(error instanceof Overloaded);
    this.overload.noteEnd(performance.now(), own[0].calledAt, flight.startedAt, isServed ? own.length : 0);
  }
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
  readonly timer: ReturnType<typeof setTimeout>;
  readonly signal: AbortSignal | undefined;
  /** Runs a function in the context of the call's caller. */
  readonly runInContext: RunInContext;
  lane: Lane;
  /** The flight that carries the call, once the call has left its lane. */
  flight: Flight | undefined;
  /** Whether a failed attempt may have been carried out. */
  inDoubt: boolean;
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
