// The queue of a client's calls: bounds the requests in flight, and batches the calls that wait.
//
//     call ─► waits in its lane ─► a request, alone or as a batch ─► Cluster.send ─► its own result
//
// A lane is the queue of one kind of calls. A flight is a request with its calls, through all of its attempts. A slot
// is the right to have a request in flight: there are `connectionsMax` slots, and a long poll needs none.
//
// A call is sent at once if the bounds allow it. A request that pauses before a retry gives up its slot, and takes the
// next free one afterwards. The rule for a backlog is in clients/README.md, under "Overload".
//
// A mixed request has the waiting steps of several lanes, and counts towards the limit of the least urgent lane. The
// lanes themselves stay separate, so captures keep their own slots and are never shed.
//
// Invariants
// * A call's result is what it would have been alone, and its events stay together in one request.
// * A call ends by its own deadline or signal. If it ends before its request has had a connection, it is not sent.
// * Only a new write that was never sent ends early, after half of its timeout.
// * A write in doubt never ends with an error that says that nothing was done.
// * A request with one call runs in the context of that call's caller. A batch runs in no caller's context.

import { captureContext, runOutsideCallers } from "#platform";

import type { Cluster } from "./cluster.ts";
import { NotAllowed, OutcomeUnknown, Overloaded, Refused, Unavailable } from "./errors.ts";
import { batchingOf, type Call, CallClass, type Flight, Lane } from "./lane.ts";
import type { Settings } from "./options.ts";
import { Payload } from "./payload.ts";
import { type BatchKind, type NewCall, type Outcome, type Request, SEND_ALONE, isWrite } from "./request.ts";
import { AT_LIMIT, Reason } from "./schema.ts";
import { stringifiable } from "./stringify.ts";
import type { Created } from "./types.ts";

/** The most events or legs of a call that is batched: a larger one gains little. */
export const BATCHED_EVENTS_MAX = 16;
/** The most events of a batch: with full text, its body stays far below a node's limit of 4 MiB. */
export const BATCH_EVENTS_MAX = 1_000;
// The delay that the client's own `Overloaded` advises: about as long as a few full batches take.
const RETRY_AFTER_MS = 100;
// A request is never late before this time, which is longer than a write takes across a continent.
const LATE_AFTER_MS_MIN = 500;
// The HTTP statuses of a batch that may be the fault of one call. Only one kind of 429 is final (cluster.ts).
const ONE_CALLS_FAULT = [400, 403, 409, 413, 422, 429];

export type QueueSettings = Required<
  Pick<Settings, "attemptTimeoutMs" | "batching" | "batchesMax" | "connectionsMax" | "queueMax">
>;

type LaneFilter = (lane: Lane) => boolean;

export class Queue {
  readonly #cluster: Cluster;
  readonly #settings: QueueSettings;
  // The lane of the calls that are sent again singly, except urgent writes.
  readonly #resent: Lane;
  // All lanes. The lane for a class and a kind is added with its first call.
  readonly #lanes: Lane[] = [];
  // The flights that hold a slot.
  readonly #inFlight = new Set<Flight>();
  // The flights that have given up their slot until their retry.
  readonly #paused = new Set<Flight>();
  // All calls that haven't ended.
  readonly #calls = new Set<Call>();
  // The calls of each abort signal. One listener serves them all, because Node.js warns of more than ten.
  readonly #bySignal = new Map<AbortSignal, Set<Call>>();
  // Until this time the client is under pressure, and starts no mixed request.
  #pressureEndsAt = 0;
  #callCount = 0;
  #isClosed = false;

  constructor(cluster: Cluster, settings: QueueSettings) {
    this.#cluster = cluster;
    this.#settings = settings;
    // Resent calls are many and the oldest, so they would take all slots.
    const resentMax = Math.max(1, Math.floor(settings.connectionsMax / 2));
    this.#resent = new Lane(CallClass.OTHER_CALLS, undefined, resentMax);
    this.#lanes.push(this.#resent);
  }

  /** Queues a call, and resolves to its result. */
  call<Value>(newCall: NewCall<Value>, timeoutMs: number, signal?: AbortSignal): Promise<Value> {
    const { request, ids = [], batching } = newCall;
    const { waitMs = 0 } = request;
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (this.#isClosed) throw new Unavailable("the client is closed");
      const calledAt = performance.now();
      const lane = this.#laneOf(classOf(newCall), this.#settings.batching ? batching?.kind : undefined);
      const isLongPoll = waitMs > 0;
      if (!isLongPoll && this.#isFull(lane)) throw queueOverloaded("the client's queue is full (queueMax)");

      this.#callCount += 1;
      const call: Call = {
        request, ids, batching, calledAt, timeoutMs, signal, resolve, reject, lane,
        number: this.#callCount,
        endsAt: calledAt + timeoutMs + waitMs,
        runInContext: captureContext(),
        inDoubt: false,
        doubtCause: undefined,
        wrongCluster: undefined,
        flight: undefined,
        timer: setTimeout(() => this.#refuseIfUnsent(call), timeoutMs / 2),
      };
      if (signal) this.#callsOf(signal).add(call);
      this.#calls.add(call);

      if (isLongPoll) {
        // A long poll has a connection of its own.
        void this.#send([call], lane, { takesSlot: false });
      } else {
        lane.add(call);
        this.#gather(lane);
        this.#dispatch();
      }
    });
  }

  close(): void {
    this.#isClosed = true;
    for (const call of this.#calls) this.#leave(call);
  }

  /** Ends a new write that is still waiting for its first request. Any other call may wait until its deadline. */
  #refuseIfUnsent(call: Call): void {
    if (!call.flight && call.lane.callClass === CallClass.NEW_WRITES) {
      this.#end(call, { error: queueOverloaded("the call spent half of its timeout in the client's queue") });
    } else {
      call.timer = setTimeout(() => this.#leave(call), call.endsAt - performance.now());
    }
  }

  /**
   * Delays the first call in a lane of steps by a microtask. A batch of holds wakes all its callers, whose first
   * captures would otherwise be sent alone, and make the others wait for a response.
   */
  #gather(lane: Lane): void {
    const isFirst = lane.waiting.length === 1 && this.#hasRoom(lane);
    if (!isFirst || !lane.isMixable) return;
    lane.isGathering = true;
    void Promise.resolve().then(this.#endGathering);
  }

  // All lanes stop gathering together, so that their calls can share a mixed request.
  readonly #endGathering = (): void => {
    for (const lane of this.#lanes) lane.isGathering = false;
    this.#dispatch();
  };

  /** Returns the set of a signal's calls, and starts to listen to the signal if it is new. */
  #callsOf(signal: AbortSignal): Set<Call> {
    let calls = this.#bySignal.get(signal);
    if (!calls) {
      calls = new Set();
      this.#bySignal.set(signal, calls);
      signal.addEventListener("abort", this.#onAbort);
    }
    return calls;
  }

  readonly #onAbort = ({ target }: Event): void => {
    for (const call of this.#bySignal.get(target as AbortSignal) ?? []) this.#leave(call);
  };

  /** Returns the lane for the calls of this class and kind, and adds the lane if they are the first. */
  #laneOf(callClass: CallClass, batchKind: BatchKind | undefined): Lane {
    const fits = (known: Lane) =>
      known.callClass === callClass && known.batchKind === batchKind && known !== this.#resent;
    let lane = this.#lanes.find(fits);
    if (!lane) {
      const { batchesMax, connectionsMax } = this.#settings;
      lane = new Lane(callClass, batchKind, batchKind ? batchesMax : connectionsMax);
      this.#lanes.push(lane);
    }
    return lane;
  }

  /** Returns whether one more call in this lane would exceed `queueMax`. */
  #isFull(lane: Lane): boolean {
    // Paused requests count even while a slot is free: they leave room for new requests, which may pause too.
    let count = this.#paused.size;
    if (!this.#hasRoom(lane)) {
      count += 1;
      for (const { waiting } of this.#lanes) count += waiting.length;
    }
    // Urgent writes have as much room again, so that a queue full of new holds keeps no capture out.
    const { queueMax } = this.#settings;
    return count > (lane.isUrgent ? 2 * queueMax : queueMax);
  }

  #hasFreeSlot(): boolean {
    return this.#inFlight.size < this.#settings.connectionsMax;
  }

  /** Returns whether another request of the lane may start. */
  #hasRoom(lane: Lane): boolean {
    return this.#hasFreeSlot() && lane.inFlight.size < lane.flightsMax && !lane.isGathering;
  }

  /** Gives out the free slots, first to urgent writes. */
  #dispatch(): void {
    this.#dispatchAmong((lane) => this.#goesFirst(lane));
    this.#dispatchAmong(() => true);
  }

  /**
   * Returns whether a lane has priority. Urgent writes have it until they hold three quarters of the slots, so that a
   * job with many posts can't starve other calls.
   */
  #goesFirst(lane: Lane): boolean {
    if (!lane.isUrgent) return false;
    const urgentCount = [...this.#inFlight].filter((flight) => flight.lane.isUrgent).length;
    return urgentCount < Math.max(1, Math.floor((this.#settings.connectionsMax * 3) / 4));
  }

  /** Gives free slots to some lanes: first to the retries that are due, then to waiting calls. */
  #dispatchAmong(isEligible: LaneFilter): void {
    while (this.#hasFreeSlot()) {
      const retry = this.#nextRetry(isEligible);
      if (retry) {
        if (retry.lane === this.#resent) retry.lane.inFlight.add(retry);
        this.#inFlight.add(retry);
        retry.resume?.();
        continue;
      }

      const lane = this.#nextLane(isEligible);
      if (!lane) return;
      const calls = this.#lanesOfRequest(lane).flatMap((sharing) => this.#take(sharing));
      const leastUrgent = calls.at(-1)?.lane;
      if (leastUrgent) void this.#send(calls, leastUrgent, { takesSlot: true });
    }
  }

  /** Returns the lanes that share the next request of a ready lane, the most urgent lane first. */
  #lanesOfRequest(ready: Lane): Lane[] {
    if (!ready.isMixable || this.#isUnderPressure()) return [ready];
    const lanes = this.#lanes.filter((lane) => lane.isMixable && lane.waiting.length > 0);
    lanes.sort((a, b) => a.rank - b.rank);
    const leastUrgent = lanes[lanes.length - 1];
    const mayStart = this.#hasRoom(leastUrgent) && !this.#wouldOvertake(leastUrgent);
    return mayStart && fitInBatch(lanes, leastUrgent.eventsMax) ? lanes : [ready];
  }

  /** Returns whether a lane would take the last slot from an older call that can't be mixed. */
  #wouldOvertake(lane: Lane): boolean {
    if (this.#inFlight.size + 1 < this.#settings.connectionsMax) return false;
    const other = this.#nextLane((candidate) => !candidate.isMixable);
    return other !== undefined && other.oldestCall.number < lane.oldestCall.number;
  }

  #isUnderPressure(): boolean {
    return performance.now() < this.#pressureEndsAt;
  }

  /** Returns whether a flight has taken long enough to put the client under pressure. */
  #isLate({ startedAt }: Flight): boolean {
    return performance.now() - startedAt > Math.max(LATE_AFTER_MS_MIN, this.#settings.attemptTimeoutMs / 4);
  }

  /** Suspends mixed requests, because a request of this lane was refused or late. */
  #notePressure(lane: Lane): void {
    if (lane.isMixable) this.#pressureEndsAt = performance.now() + this.#settings.attemptTimeoutMs;
  }

  /** Records a failed attempt. After an overload, or if the flight is late, more urgent calls return to their lanes. */
  #noteFailure(flight: Flight, payload: Payload<Call>, error: Error, inDoubt: boolean): void {
    if (!(error instanceof Overloaded) && !this.#isLate(flight)) return;
    this.#notePressure(flight.lane);
    const urgentCalls = [...flight.calls].filter((call) => call.lane !== flight.lane);
    if (urgentCalls.length === 0 || flight.abort.signal.aborted) return;

    for (const call of flight.calls) call.inDoubt ||= inDoubt;
    this.#requeue(flight, urgentCalls);
    payload.reopen();
    for (const call of payload.calls) {
      if (!flight.calls.has(call)) payload.withdraw(call);
    }
    if (flight.calls.size === 0) flight.abort.abort();
    this.#dispatch();
  }

  /** Returns the flight that has been due for the longest time and may start, if there is any. */
  #nextRetry(isEligible: LaneFilter): Flight | undefined {
    let next: Flight | undefined;
    for (const lane of this.#lanes) {
      if (lane.due.size === 0 || !isEligible(lane)) continue;
      if (lane === this.#resent && !this.#hasRoom(lane)) continue;
      const flight = lane.firstDueFlight;
      if (!next || flight.dueAt < next.dueAt) next = flight;
    }
    return next;
  }

  /** Returns the lane that is next among the eligible lanes that have waiting calls and room, if there is any. */
  #nextLane(isEligible: LaneFilter): Lane | undefined {
    let next: Lane | undefined;
    for (const lane of this.#lanes) {
      if (lane.waiting.length === 0 || !this.#hasRoom(lane) || !isEligible(lane)) continue;
      if (!next || lane.precedes(next)) next = lane;
    }
    return next;
  }

  /** Removes and returns the calls of a lane's next request. Ends the expired and aborted calls that it meets. */
  #take(lane: Lane): Call[] {
    const calls: Call[] = [];
    const now = performance.now();
    for (const call of lane.take()) {
      // The call's timer or listener may not have run yet.
      if (call.endsAt <= now || call.signal?.aborted) {
        this.#leave(call);
      } else {
        calls.push(call);
      }
    }
    return calls;
  }

  /**
   * Takes a slot, sends the calls in one request, and frees the slot. A long poll takes no slot.
   *
   * The promise never rejects: nothing awaits it, so a rejection would end the process.
   */
  async #send(calls: Call[], lane: Lane, { takesSlot }: { takesSlot: boolean }): Promise<void> {
    const flight: Flight = {
      calls: new Set(calls),
      abort: new AbortController(),
      lane,
      isBatch: calls.length > 1,
      startedAt: performance.now(),
      dueAt: 0,
    };
    if (takesSlot) {
      this.#inFlight.add(flight);
      lane.inFlight.add(flight);
    }

    // The current context may be that of another caller, whose request has just freed the slot.
    const runInContext = flight.isBatch ? runOutsideCallers : calls[0].runInContext;
    try {
      await runInContext(() => this.#exchange(calls, flight));
    } catch (cause) {
      const error = new Unavailable(`the client failed: ${String(cause)}`, { cause });
      for (const call of flight.calls) {
        call.inDoubt = true;
        call.doubtCause = error;
        if (this.#calls.has(call)) this.#end(call, { error });
      }
    }
    this.#inFlight.delete(flight);
    lane.inFlight.delete(flight);
    this.#dispatch();
  }

  /** Sends a flight's request, with retries. Then ends each call, or queues it to be sent again singly. */
  async #exchange(calls: Call[], flight: Flight): Promise<void> {
    for (const call of calls) call.flight = flight;
    const { lane, isBatch } = flight;
    const payload = new Payload(calls, isBatch ? batchRequest : () => calls[0].request);
    flight.payload = payload;

    // The request goes on until the latest deadline of its calls.
    const { endsAt, timeoutMs } = calls.reduce((latest, call) => (call.endsAt > latest.endsAt ? call : latest));
    const { signal } = flight.abort;
    const pause = this.#pause.bind(this, flight);
    const onFailure = this.#noteFailure.bind(this, flight, payload);
    const outcome = await this.#cluster.send(payload, { endsAt, timeoutMs, signal, isBatch, onFailure, pause });
    for (const call of flight.calls) call.inDoubt ||= outcome.inDoubt;
    if (this.#isLate(flight)) this.#notePressure(lane);

    if (isBatch && outcome.status !== undefined && ONE_CALLS_FAULT.includes(outcome.status) && !signal.aborted) {
      this.#requeueSingly(flight);
      return;
    }

    let offset = 0;
    for (const call of payload.calls) {
      const own = isBatch && !outcome.error ? batchingOf(call).share(outcome.value, offset) : outcome;
      if (own !== SEND_ALONE && flight.calls.has(call)) {
        this.#end(call, own);
        flight.calls.delete(call);
      }
      if (isBatch) offset += batchingOf(call).events.length;
    }
    const resent = [...flight.calls];
    if (resent.length > 0) this.#requeueSingly(flight);
    // A call that left while the response arrived isn't sent again.
    if (signal.aborted) resent.forEach((call) => this.#leave(call));
  }

  /** Gives up a flight's slot. Resolves when the time has passed and the flight has a slot again, or on an abort. */
  #pause(flight: Flight, milliseconds: number, signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const resume = () => {
        clearTimeout(timer);
        signal.removeEventListener("abort", resume);
        this.#paused.delete(flight);
        flight.lane.due.delete(flight);
        resolve();
      };
      const onDue = () => {
        flight.dueAt = performance.now();
        flight.lane.due.add(flight);
        this.#dispatch();
      };
      flight.resume = resume;
      signal.addEventListener("abort", resume);

      // An immediate retry keeps its slot, and a long poll has no slot to give up.
      const givesUpSlot = milliseconds > 0 && this.#inFlight.has(flight);
      const timer = setTimeout(givesUpSlot ? onDue : resume, milliseconds);
      if (!givesUpSlot) return;

      this.#inFlight.delete(flight);
      this.#paused.add(flight);
      // A batch still counts towards its lane's limit, because the next batch would meet the same overload.
      if (!flight.isBatch) flight.lane.inFlight.delete(flight);
      this.#dispatch();
    });
  }

  /** Queues the remaining calls of a batch again, in a lane that sends them singly and never sheds them. */
  #requeueSingly(flight: Flight): void {
    this.#notePressure(flight.lane);
    for (const call of flight.calls) {
      call.lane = call.lane.isUrgent ? this.#laneOf(CallClass.URGENT_WRITES, undefined) : this.#resent;
    }
    this.#requeue(flight, [...flight.calls]);
  }

  /** Moves calls from their flight to their lanes. */
  #requeue(flight: Flight, calls: Call[]): void {
    for (const call of calls) {
      flight.calls.delete(call);
      call.flight = undefined;
    }
    const lanes = new Set(calls.map((call) => call.lane));
    for (const lane of lanes) lane.merge(calls.filter((call) => call.lane === lane));
  }

  /** Ends a call whose deadline has passed, whose signal is aborted, or whose client is closed. */
  #leave(call: Call): void {
    const { flight } = call;
    if (!flight) {
      this.#end(call, { error: queueOverloaded("the call timed out in the client's queue") });
      return;
    }

    // The last call of a request aborts it, and ends with its outcome, which tells whether anything was sent.
    if (flight.calls.size === 1) {
      flight.abort.abort();
      return;
    }

    // A batch that was sent goes on for the other calls, and still has this call's events.
    const isWithdrawn = flight.payload?.withdraw(call);
    const error = new Unavailable("no response within the timeout");
    if (!isWithdrawn) {
      call.inDoubt = true;
      call.doubtCause ??= error;
    }
    flight.calls.delete(call);
    this.#end(call, { error });
  }

  /** Settles a call's promise, given the last attempt's outcome and what earlier attempts may have done. */
  #end(call: Call, { value, error, status }: Outcome): void {
    this.#forget(call);
    if (error) {
      call.reject(this.#finalError(call, error, status));
    } else if (isWriteInDoubt(call) && hasResultAtLimit(value)) {
      // A limit burns no id, so the earlier attempt may still create what this one wasn't admitted for.
      call.reject(unknownOutcome(call, call.doubtCause));
    } else {
      call.resolve(stringifiable(value));
    }
  }

  /** Removes a call from the queue, with its timer, and with its signal's listener unless other calls need that. */
  #forget(call: Call): void {
    clearTimeout(call.timer);
    const callsOfSignal = call.signal && this.#bySignal.get(call.signal);
    if (call.signal && callsOfSignal) {
      callsOfSignal.delete(call);
      if (callsOfSignal.size === 0) {
        this.#bySignal.delete(call.signal);
        call.signal.removeEventListener("abort", this.#onAbort);
      }
    }
    if (!call.flight) call.lane.remove(call);
    this.#calls.delete(call);
  }

  /** Returns the error that the caller gets. `status` is the HTTP status, if there was a final response. */
  #finalError(call: Call, lastError: Error, status: number | undefined): unknown {
    // A refusal by the ledger's rules resolves any doubt.
    if (lastError instanceof Refused) return lastError;

    const closed = this.#isClosed && !status ? new Unavailable("the client is closed") : undefined;
    if (isWriteInDoubt(call)) return unknownOutcome(call, closed ?? call.doubtCause);
    if (call.signal?.aborted) return call.signal.reason;

    const error = closed ?? lastError;
    if (call.wrongCluster && isUnserved(error)) return new NotAllowed(Reason.WRONG_CLUSTER, call.wrongCluster);
    return error;
  }
}

function classOf(call: NewCall): CallClass {
  if (call.isUrgent) return CallClass.URGENT_WRITES;
  return isWrite(call) ? CallClass.NEW_WRITES : CallClass.OTHER_CALLS;
}

const queueOverloaded = (message: string) => new Overloaded(RETRY_AFTER_MS, message, { isLocal: true });
const isWriteInDoubt = (call: Call) => call.inDoubt && isWrite(call);
const isUnserved = (error: Error) => error instanceof Unavailable || error instanceof Overloaded;

function hasResultAtLimit(value: unknown): boolean {
  return Array.isArray(value) && value.some(({ status }: Created) => AT_LIMIT.includes(status));
}

function fitInBatch(lanes: Lane[], eventsMax: number): boolean {
  let eventCount = 0;
  for (const lane of lanes) {
    for (const call of lane.waiting) {
      eventCount += batchingOf(call).events.length;
      if (eventCount > eventsMax) return false;
    }
  }
  return true;
}

/** Returns the request for a batch of calls. The kinds in a mixed request all build the same request. */
function batchRequest(calls: Call[]): Request {
  const events = calls.flatMap((call) => batchingOf(call).events);
  return batchingOf(calls[0]).kind.request(events);
}

/**
 * Returns the error of a write in doubt. `doubtCause` is absent only in a browser, where even an attempt that a node
 * refused is in doubt.
 */
function unknownOutcome({ request, ids, signal }: Call, doubtCause: Unavailable | undefined): OutcomeUnknown {
  const { transactionId } = request;
  if (signal?.aborted) return new OutcomeUnknown(ids, "aborted", { cause: signal.reason, transactionId });
  // The message of `doubtCause` claims that nothing was done, so only its detail and its cause are passed on.
  const message = doubtCause?.detail ?? "the browser may have sent the request more than once";
  return new OutcomeUnknown(ids, message, { cause: doubtCause?.cause, transactionId });
}
