// A lane is the queue of the calls of one class and one kind, with their flights.
//
// Not here: which lane gets a free slot (queue.js), and what counts as an overload (overload.js).

import { Overloaded } from "./errors.js";
import { OverloadDetector } from "./overload.js";

/** The class decides how a lane's calls are treated when there are more calls than can be sent. */
export const CallClass = Object.freeze({
  /** These calls get free slots first, and have room in a full queue. */
  URGENT_WRITES: "urgent writes",
  /** These calls are sent in small batches, and end early, under sustained overload. */
  NEW_WRITES: "new writes",
  /** These calls wait for their turn: reads, and new writes that were sent before and so may be in doubt. */
  OTHER_CALLS: "other calls",
});

export class Lane {
  /** The calls that wait, the oldest first. */
  waiting = new Set();
  /** The flights that count towards `flightsMax`. */
  inFlight = new Set();
  /** The paused flights whose pause is over, and which wait for a slot. */
  due = new Set();
  /** The detector never detects an overload unless the class is `NEW_WRITES`. */
  overload;
  #flightsMax;
  // The oldest call is cached, because a set finds its first element only by skipping the deleted elements.
  #oldestCall;

  /** `batchKind` describes the lane's batches, as in `Queue.call`. A lane without it sends each call alone. */
  constructor(callClass, batchKind, flightsMax, attemptTimeoutMs) {
    this.callClass = callClass;
    this.batchKind = batchKind;
    this.#flightsMax = flightsMax;
    this.overload = new OverloadDetector(attemptTimeoutMs);
  }

  /** The most flights that the lane may have now. Small batches go one at a time. */
  get flightsMax() {
    return this.batchKind && this.overload.hasShrunk ? 1 : this.#flightsMax;
  }

  get isUrgent() {
    return this.callClass === CallClass.URGENT_WRITES;
  }

  get oldestCall() {
    if (!this.waiting.has(this.#oldestCall)) [this.#oldestCall] = this.waiting;
    return this.#oldestCall;
  }

  get firstDueFlight() {
    const [flight] = this.due;
    return flight;
  }

  /** Adds calls that may be older than the waiting calls, and keeps the order of arrival. */
  merge(calls) {
    this.waiting = new Set([...calls, ...this.waiting].sort((a, b) => a.number - b.number));
    this.#oldestCall = undefined;
  }

  /** Counts a new call, even if the queue has no room for it. */
  noteArrival(calledAt) {
    if (this.waiting.size === 0 && this.inFlight.size === 0) this.overload.reset(calledAt);
    this.overload.noteArrival();
  }

  /** Counts the end of a flight. A flight that has run out of attempts or time has served no call. */
  noteOutcome(flight, { error, status }) {
    if (this.callClass !== CallClass.NEW_WRITES) return;
    const { calls } = flight.payload;
    const isFinal = !error || status !== undefined;
    const isServed = isFinal && !(error instanceof Overloaded);
    this.overload.noteEnd(performance.now(), calls[0].calledAt, flight.startedAt, isServed ? calls.length : 0);
  }
}
