// The queue of a client's calls: bounds the requests in flight, and batches the calls that wait.
//
//     call ─► waits in its lane ─► a request, alone or as a batch ─► Cluster.send ─► its own result
//
// A lane is the queue of one kind of calls. A flight is a request with its calls, through all of its attempts. A slot
// is the right to have a request in flight: there are `connectionsMax` slots, and a long poll needs none.
//
// A call is sent at once if the bounds allow it. A request that pauses before a retry gives up its slot, and takes the
// next free one afterwards.
//
// Invariants
// * A call's result is what it would have been alone, and its events stay together in one request.
// * A call ends by its own deadline or signal. If it ends before its request has had a connection, it is not sent.
// * Only a new write that was never sent ends early, and only under sustained overload (overload.js).
// * A write in doubt never ends with an error that says that nothing was done.

import { NotAllowed, OutcomeUnknown, Overloaded, Refused, Unavailable } from "./errors.js";
import { CallClass, Lane } from "./lane.js";
import { Payload } from "./payload.js";
import { AT_LIMIT, Reason } from "./schema.js";

/** The most events or legs of a call that is batched: a larger one gains little. */
export const BATCHED_EVENTS_MAX = 16;
/** The most events of a batch: with full text, its body stays far below a node's limit of 4 MiB. */
export const BATCH_EVENTS_MAX = 1_000;
// The delay that the client's own `Overloaded` advises: about as long as a few full batches take.
const RETRY_AFTER_MS = 100;
// The HTTP statuses of a batch that may be the fault of one call. Only one kind of 429 is final (cluster.js).
const ONE_CALLS_FAULT = [400, 403, 409, 413, 422, 429];

/** A call's `share` returns this value if the call must be sent again, in a request of its own. */
export const SEND_ALONE = Symbol("send alone");

export class Queue {
  #cluster;
  #settings;
  // The lane of the calls that are sent again singly, except urgent writes.
  #resent;
  // All lanes. The lane for a class and a kind is added with its first call.
  #lanes = [];
  // The flights that hold a slot.
  #inFlight = new Set();
  // The flights that have given up their slot until their retry.
  #paused = new Set();
  // All calls that haven't ended.
  #calls = new Set();
  // The calls of each abort signal. One listener serves them all, because Node.js warns of more than ten.
  #bySignal = new Map();
  #callCount = 0;
  #isClosed = false;

  constructor(cluster, settings) {
    this.#cluster = cluster;
    this.#settings = settings;
    // Resent calls are many and the oldest, so they would take all slots.
    const resentMax = Math.max(1, Math.floor(settings.connectionsMax / 2));
    this.#resent = new Lane(CallClass.OTHER_CALLS, undefined, resentMax, settings.attemptTimeoutMs);
    this.#lanes.push(this.#resent);
  }

  /**
   * Queues a call, and resolves to its result. `request` is what the call sends if it is alone, and `ids` are the ids
   * that a write creates. `isUrgent` tells whether the call captures, posts or voids a hold, or has a control transfer
   * such as a freeze. A call that may be batched has more properties:
   *
   * - `events` is what the call adds to a batch.
   * - `batchKind` is the same object for all calls that can share a request. Its `request(events)` returns the request
   *   of a batch, and its `eventsMax` is the most events of a batch.
   * - `share(response, offset)` picks the call's outcome from the batch's response: `{ value }`, `{ error }` or
   *   `SEND_ALONE`. `offset` is the position of the call's first event in the batch.
   */
  call({ request, ids = [], isUrgent = false, batchKind, events, share }, { timeoutMs, signal }) {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (this.#isClosed) throw new Unavailable("the client is closed");
      const calledAt = performance.now();
      const lane = this.#laneOf(classOf({ request, ids, isUrgent }), this.#settings.batching ? batchKind : undefined);
      lane.noteArrival(calledAt);
      const isLongPoll = request.waitMs > 0;
      if (!isLongPoll && this.#isFull(lane)) {
        throw new Overloaded(RETRY_AFTER_MS, "the client's queue is full (queueMax)");
      }

      this.#callCount += 1;
      const limitMs = timeoutMs + (request.waitMs ?? 0);
      const call = {
        request, ids, events, share, calledAt, timeoutMs, signal, resolve, reject, lane,
        // The call's position in the order of arrival.
        number: this.#callCount,
        endsAt: calledAt + limitMs,
        inDoubt: false,
        // The address and the response of a node of another cluster, if an attempt has met one.
        wrongCluster: undefined,
        // The flight that carries the call, once the call has left its lane.
        flight: undefined,
        timer: setTimeout(() => this.#leave(call), limitMs),
      };
      if (signal) this.#callsOf(signal).add(call);
      this.#calls.add(call);

      if (isLongPoll) {
        // A long poll has a connection of its own.
        this.#send([call]);
      } else {
        lane.waiting.add(call);
        this.#dispatch();
      }
    });
  }

  close() {
    this.#isClosed = true;
    for (const call of this.#calls) this.#leave(call);
  }

  /** Returns the set of a signal's calls, and starts to listen to the signal if it is new. */
  #callsOf(signal) {
    if (!this.#bySignal.has(signal)) {
      this.#bySignal.set(signal, new Set());
      signal.addEventListener("abort", this.#onAbort);
    }
    return this.#bySignal.get(signal);
  }

  #onAbort = ({ target: signal }) => {
    for (const call of this.#bySignal.get(signal)) this.#leave(call);
  };

  /** Returns the lane for the calls of this class and kind, and adds the lane if they are the first. */
  #laneOf(callClass, batchKind) {
    const fits = (known) => known.callClass === callClass && known.batchKind === batchKind && known !== this.#resent;
    let lane = this.#lanes.find(fits);
    if (!lane) {
      const { batchesMax, connectionsMax, attemptTimeoutMs } = this.#settings;
      lane = new Lane(callClass, batchKind, batchKind ? batchesMax : connectionsMax, attemptTimeoutMs);
      this.#lanes.push(lane);
    }
    return lane;
  }

  /** Returns whether one more call in this lane would exceed `queueMax`. */
  #isFull(lane) {
    // Paused requests count even while a slot is free: they leave room for new requests, which may pause too.
    let count = this.#paused.size;
    if (!this.#hasRoom(lane)) {
      count += 1;
      for (const { waiting } of this.#lanes) count += waiting.size;
    }
    // Urgent writes have as much room again, so that a queue full of new holds keeps no capture out.
    const { queueMax } = this.#settings;
    return count > (lane.isUrgent ? 2 * queueMax : queueMax);
  }

  #hasFreeSlot() {
    return this.#inFlight.size < this.#settings.connectionsMax;
  }

  /** Returns whether another request of the lane may start. */
  #hasRoom(lane) {
    return this.#hasFreeSlot() && lane.inFlight.size < lane.flightsMax;
  }

  /** Sheds the calls of overloaded lanes. Then gives out the free slots, first to urgent writes. */
  #dispatch() {
    const now = performance.now();
    for (const lane of this.#lanes) this.#shed(lane, now);
    this.#dispatchAmong((lane) => this.#goesFirst(lane));
    this.#dispatchAmong(() => true);
  }

  /** Ends the calls that have waited too long in an overloaded lane. */
  #shed(lane, now) {
    while (lane.waiting.size > 0 && lane.overload.sheds(now, lane.oldestCall)) {
      const message = "calls arrive faster than the cluster serves them, so this call wasn't sent";
      this.#end(lane.oldestCall, { error: new Overloaded(RETRY_AFTER_MS, message) });
    }
  }

  /**
   * Returns whether a lane has priority. Urgent writes have it until they hold three quarters of the slots, so that a
   * job with many posts can't starve other calls.
   */
  #goesFirst(lane) {
    if (!lane.isUrgent) return false;
    const urgentCount = [...this.#inFlight].filter((flight) => flight.lane.isUrgent).length;
    return urgentCount < Math.max(1, Math.floor((this.#settings.connectionsMax * 3) / 4));
  }

  /** Gives free slots to some lanes: first to the retries that are due, then to the oldest call. */
  #dispatchAmong(isEligible) {
    while (this.#hasFreeSlot()) {
      const retry = this.#nextRetry(isEligible);
      if (retry) {
        if (retry.lane === this.#resent) retry.lane.inFlight.add(retry);
        this.#inFlight.add(retry);
        retry.resume();
        continue;
      }

      const lane = this.#nextLane(isEligible);
      if (!lane) return;
      const calls = this.#take(lane);
      if (calls.length > 0) this.#send(calls, lane);
    }
  }

  /** Returns the flight that has been due for the longest time and may start, if there is any. */
  #nextRetry(isEligible) {
    let next;
    for (const lane of this.#lanes) {
      if (lane.due.size === 0 || !isEligible(lane)) continue;
      if (lane === this.#resent && !this.#hasRoom(lane)) continue;
      const flight = lane.firstDueFlight;
      if (!next || flight.dueAt < next.dueAt) next = flight;
    }
    return next;
  }

  /** Returns the lane with the oldest waiting call among the eligible lanes that have room, if there is any. */
  #nextLane(isEligible) {
    let next;
    for (const lane of this.#lanes) {
      if (lane.waiting.size === 0 || !this.#hasRoom(lane) || !isEligible(lane)) continue;
      if (!next || lane.oldestCall.number < next.oldestCall.number) next = lane;
    }
    return next;
  }

  /** Removes and returns the calls of a lane's next request. Ends the expired and aborted calls that it meets. */
  #take(lane) {
    const calls = [];
    const now = performance.now();
    let eventCount = 0;
    for (const call of lane.waiting) {
      // The call's timer or listener may not have run yet.
      if (call.endsAt <= now || call.signal?.aborted) {
        this.#leave(call);
        continue;
      }
      if (lane.batchKind) {
        eventCount += call.events.length;
        if (calls.length > 0 && eventCount > lane.overload.batchSize(lane.batchKind.eventsMax)) break;
      } else if (calls.length === 1) {
        break;
      }
      lane.waiting.delete(call);
      calls.push(call);
    }
    return calls;
  }

  /**
   * Takes a slot, sends the calls in one request, and frees the slot. A long poll has no `lane`, and takes no slot.
   *
   * The promise never rejects: nothing awaits it, so a rejection would end the process.
   */
  async #send(calls, lane) {
    const flight = {
      // The calls that still wait for the response.
      calls: new Set(calls),
      abort: new AbortController(),
      lane,
      isBatch: calls.length > 1,
      startedAt: performance.now(),
      // When the flight's last pause was over. `#pause` sets it.
      dueAt: undefined,
      // What the request carries. `#exchange` sets it.
      payload: undefined,
      // The function that ends the current pause. `#pause` sets it.
      resume: undefined,
    };
    if (lane) {
      this.#inFlight.add(flight);
      lane.inFlight.add(flight);
    }

    try {
      await this.#exchange(calls, flight);
    } catch (cause) {
      const error = new Unavailable(`the client failed: ${cause}`, { cause });
      for (const call of calls) {
        call.inDoubt = true;
        if (this.#calls.has(call)) this.#end(call, { error });
      }
    }
    this.#inFlight.delete(flight);
    lane?.inFlight.delete(flight);
    this.#dispatch();
  }

  /** Sends a flight's request, with retries. Then ends each call, or queues it to be sent again singly. */
  async #exchange(calls, flight) {
    for (const call of calls) call.flight = flight;
    const { lane, isBatch } = flight;
    const batchOf = (members) => lane.batchKind.request(members.flatMap((call) => call.events));
    const payload = new Payload(calls, isBatch ? batchOf : () => calls[0].request);
    flight.payload = payload;

    // The request goes on until the latest deadline of its calls.
    const { endsAt, timeoutMs } = calls.reduce((latest, call) => (call.endsAt > latest.endsAt ? call : latest));
    const { signal } = flight.abort;
    const pause = this.#pause.bind(this, flight);
    const outcome = await this.#cluster.send(payload.request, { endsAt, timeoutMs, signal, isBatch, pause, payload });
    for (const call of calls) call.inDoubt ||= outcome.inDoubt;
    lane?.noteOutcome(flight, outcome);

    if (isBatch && outcome.error && ONE_CALLS_FAULT.includes(outcome.status) && !signal.aborted) {
      this.#requeueSingly(flight);
      return;
    }

    let offset = 0;
    for (const call of payload.calls) {
      const own = isBatch && !outcome.error ? call.share(outcome.value, offset) : outcome;
      if (own !== SEND_ALONE && flight.calls.has(call)) {
        flight.calls.delete(call);
        this.#end(call, own);
      }
      if (isBatch) offset += call.events.length;
    }
    if (flight.calls.size > 0) this.#requeueSingly(flight);
    // A call that left while the response arrived isn't sent again.
    if (signal.aborted) flight.calls.forEach((call) => this.#leave(call));
  }

  /** Gives up a flight's slot. Resolves when the time has passed and the flight has a slot again, or on an abort. */
  #pause(flight, milliseconds, signal) {
    return new Promise((resolve) => {
      flight.resume = () => {
        clearTimeout(timer);
        signal.removeEventListener("abort", flight.resume);
        this.#paused.delete(flight);
        flight.lane?.due.delete(flight);
        resolve();
      };
      const onDue = () => {
        flight.dueAt = performance.now();
        flight.lane.due.add(flight);
        this.#dispatch();
      };
      signal.addEventListener("abort", flight.resume);

      // An immediate retry keeps its slot, and a long poll has no slot to give up.
      const givesUpSlot = milliseconds > 0 && this.#inFlight.has(flight);
      const timer = setTimeout(givesUpSlot ? onDue : flight.resume, milliseconds);
      if (!givesUpSlot) return;

      this.#inFlight.delete(flight);
      this.#paused.add(flight);
      // A batch still counts towards its lane's limit, because the next batch would meet the same overload.
      if (!flight.isBatch) flight.lane.inFlight.delete(flight);
      this.#dispatch();
    });
  }

  /** Queues the remaining calls of a batch again, in a lane that sends them singly and never sheds them. */
  #requeueSingly(flight) {
    const lane = flight.lane.isUrgent ? this.#laneOf(CallClass.URGENT_WRITES, undefined) : this.#resent;
    for (const call of flight.calls) {
      call.lane = lane;
      call.flight = undefined;
    }
    lane.merge(flight.calls);
  }

  /** Ends a call whose deadline has passed, whose signal is aborted, or whose client is closed. */
  #leave(call) {
    const { flight } = call;
    if (!flight) {
      this.#end(call, { error: new Overloaded(RETRY_AFTER_MS, "the call timed out in the client's queue") });
      return;
    }

    // The last call of a request aborts it, and ends with its outcome, which tells whether anything was sent.
    if (flight.calls.size === 1) {
      flight.abort.abort();
      return;
    }

    // A batch that was sent goes on for the other calls, and still has this call's events.
    const isWithdrawn = flight.payload.withdraw(call);
    if (!isWithdrawn) call.inDoubt = true;
    flight.calls.delete(call);
    this.#end(call, { error: new Unavailable("no response in time") });
  }

  /** Settles a call's promise, given the last attempt's outcome and what earlier attempts may have done. */
  #end(call, { value, error, status }) {
    this.#forget(call);
    if (error) {
      call.reject(this.#finalError(call, error, status));
    } else if (isWriteInDoubt(call) && hasResultAtLimit(value)) {
      // A limit burns no id, so the earlier attempt may still create what this one wasn't admitted for.
      call.reject(new OutcomeUnknown(call.ids, "the cluster has reached a limit"));
    } else {
      call.resolve(value);
    }
  }

  /** Removes a call from the queue, with its timer, and with its signal's listener unless other calls need that. */
  #forget(call) {
    clearTimeout(call.timer);
    const callsOfSignal = this.#bySignal.get(call.signal);
    if (callsOfSignal) {
      callsOfSignal.delete(call);
      if (callsOfSignal.size === 0) {
        this.#bySignal.delete(call.signal);
        call.signal.removeEventListener("abort", this.#onAbort);
      }
    }
    call.lane.waiting.delete(call);
    this.#calls.delete(call);
  }

  /** Returns the error that the caller gets. `status` is the HTTP status, if there was a final response. */
  #finalError(call, lastError, status) {
    // A refusal by the ledger's rules resolves any doubt.
    if (lastError instanceof Refused) return lastError;

    const error = this.#isClosed && !status ? new Unavailable("the client is closed") : lastError;
    if (isWriteInDoubt(call)) return unknownOutcome(call, error);
    if (call.signal?.aborted) return call.signal.reason;

    const isUnserved = error instanceof Unavailable || error instanceof Overloaded;
    if (call.wrongCluster && isUnserved) return new NotAllowed(Reason.WRONG_CLUSTER, call.wrongCluster);
    return error;
  }
}

function classOf(call) {
  if (call.isUrgent) return CallClass.URGENT_WRITES;
  return isWrite(call) ? CallClass.NEW_WRITES : CallClass.OTHER_CALLS;
}

const isWrite = ({ ids, request }) => ids.length > 0 || request.isStep;
const isWriteInDoubt = (call) => call.inDoubt && isWrite(call);
const hasResultAtLimit = (value) => Array.isArray(value) && value.some(({ status }) => AT_LIMIT.includes(status));

/** Returns the error of a write in doubt, whose last attempt has ended with `error`. */
function unknownOutcome({ request, ids, signal, wrongCluster }, error) {
  // An error with a `detail` claims that nothing was done, so it must be neither the message nor the cause.
  let message = error.detail ?? error.message;
  let cause = error.detail ? error.cause : error;
  if (signal?.aborted) {
    message = "aborted";
    cause = signal.reason;
  }
  if (wrongCluster && !message.includes(wrongCluster)) message += `; ${wrongCluster}`;
  return new OutcomeUnknown(ids, message, { cause, transactionId: request.transactionId });
}
