// The queue of a client's calls: bounds the requests in flight, and batches the calls that wait.
//
//     call ─► waits with the others of its kind ─► a request, alone or as a batch ─► Cluster.send ─► its own result
//
// A call is sent at once if the bounds allow it. A request that pauses before a retry gives up its place among
// those in flight, and takes the next free one afterwards.
//
// Invariants
// * A call's result is what it would have been alone, and its events stay together in one request.
// * A call ends by its own deadline or signal. If it ends while it waits, also for its first connection, it is not sent.
// * A write in doubt never ends with an error that says that nothing was done.

import { NotAllowed, OutcomeUnknown, Overloaded, Refused, Unavailable } from "./errors.js";
import { Payload } from "./payload.js";
import { AT_LIMIT, Reason } from "./schema.js";

// The most events of a batch: with full text, its body stays far below a node's limit of 4 MiB.
const BATCH_EVENTS_MAX = 1_000;
// About as long as a few full batches take.
const RETRY_AFTER_MS = 100;
// The HTTP statuses of a batch that may be the fault of one call. Only one kind of 429 is final (cluster.js).
const ONE_CALLS_FAULT = [400, 403, 409, 413, 422, 429];

export class Queue {
  #cluster;
  #settings;
  // By kind: the calls that wait, oldest first, and the requests in flight. `undefined`: those sent alone.
  #lanes = new Map();
  // The lane of calls sent again singly. They are many and the oldest, so they get only half of the connections.
  #resent = { waiting: new Set(), inFlight: new Set() };
  #inFlight = new Set();
  // The requests that gave up their place, and those of them whose pause is over.
  #paused = new Set();
  #due = new Set();
  #calls = new Set();
  // One listener serves all calls of a signal: Node.js warns of more than ten.
  #bySignal = new Map();
  #callCount = 0;
  #isClosed = false;

  constructor(cluster, settings) {
    this.#cluster = cluster;
    this.#settings = settings;
    this.#lanes.set("resent", this.#resent);
  }

  /**
   * Resolves to the call's result. `request`: what it sends alone. `ids`: those that a write creates. One that may be
   * batched has a `kind`, which makes a request of the `events` of many calls, and `share(response, offset)`, which
   * returns its own `{ value }` or `{ error }` of the batch's response, or `undefined` if it must be sent again singly.
   */
  call({ request, ids = [], kind, events, share }, { timeoutMs, signal }) {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (this.#isClosed) throw new Unavailable("the client is closed");
      const lane = this.#lane(this.#settings.batching ? kind : undefined);
      const waitingCount = [...this.#lanes.values()].reduce((sum, { waiting }) => sum + waiting.size, 0);
      // Paused requests leave room for new ones, which may pause too.
      const isFull = this.#paused.size + (this.#hasRoom(lane) ? 0 : waitingCount + 1) > this.#settings.queueMax;
      if (isFull && !request.waitMs) throw new Overloaded(RETRY_AFTER_MS, "the client's queue is full (queueMax)");
      const limitMs = timeoutMs + (request.waitMs ?? 0);
      const call = {
        request, ids, events, share, timeoutMs, signal, resolve, reject, lane,
        number: this.#callCount++,
        endsAt: performance.now() + limitMs,
        inDoubt: false,
        // The address and the response of a node of another cluster, if an attempt has met one.
        wrongCluster: undefined,
        // While it is in flight: the calls that still wait for its request, and how to abort that.
        flight: undefined,
        timer: setTimeout(() => this.#leave(call), limitMs),
      };
      if (signal) this.#callsOf(signal).add(call);
      this.#calls.add(call);
      // A long poll has a connection of its own.
      if (request.waitMs) return void this.#send([call]);
      lane.waiting.add(call);
      this.#dispatch();
    });
  }

  close() {
    this.#isClosed = true;
    for (const call of this.#calls) this.#leave(call);
  }

  #callsOf(signal) {
    if (!this.#bySignal.has(signal)) {
      this.#bySignal.set(signal, new Set());
      signal.addEventListener("abort", this.#onAbort);
    }
    return this.#bySignal.get(signal);
  }

  #onAbort = ({ target: signal }) => this.#bySignal.get(signal).forEach((call) => this.#leave(call));

  #lane(kind) {
    if (!this.#lanes.has(kind)) this.#lanes.set(kind, { kind, waiting: new Set(), inFlight: new Set() });
    return this.#lanes.get(kind);
  }

  #hasRoom({ kind, inFlight }) {
    const { connectionsMax, batchesMax } = this.#settings;
    if (inFlight === this.#resent.inFlight && inFlight.size >= Math.max(1, connectionsMax >> 1)) return false;
    return this.#inFlight.size < connectionsMax && (!kind || inFlight.size < batchesMax);
  }

  /** Starts requests while there is room, first the retries, then for the kind with the oldest call. */
  #dispatch() {
    for (const flight of this.#due) {
      if (!this.#hasRoom({})) return;
      if (flight.lane === this.#resent) {
        if (!this.#hasRoom(flight.lane)) continue;
        flight.lane.inFlight.add(flight);
      }
      this.#inFlight.add(flight);
      flight.resume();
    }
    const oldest = ({ waiting: [call] }) => call.number;
    while (true) {
      const ready = [...this.#lanes.values()].filter((lane) => lane.waiting.size > 0 && this.#hasRoom(lane));
      const [lane] = ready.sort((a, b) => oldest(a) - oldest(b));
      if (!lane) return;
      const calls = this.#take(lane);
      if (calls.length > 0) this.#send(calls, lane);
    }
  }

  /** Removes the calls of the next request from `waiting`. */
  #take({ kind, waiting }) {
    const [calls, now] = [[], performance.now()];
    let room = BATCH_EVENTS_MAX;
    for (const call of waiting) {
      // Its timer or listener may not have run yet.
      if (call.endsAt <= now || call.signal?.aborted) {
        this.#leave(call);
        continue;
      }
      room -= kind ? call.events.length : BATCH_EVENTS_MAX;
      if (room < 0) break;
      waiting.delete(call);
      calls.push(call);
    }
    return calls;
  }

  /** Never rejects: nothing awaits it, so that would end the process. */
  async #send(calls, lane) {
    const flight = { calls: new Set(calls), abort: new AbortController(), lane, isBatch: calls.length > 1 };
    if (lane) for (const places of [this.#inFlight, lane.inFlight]) places.add(flight);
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

  async #exchange(calls, flight) {
    for (const call of calls) call.flight = flight;
    const { lane, isBatch } = flight;
    const batchOf = (members) => lane.kind(members.flatMap((call) => call.events));
    const payload = new Payload(calls, isBatch ? batchOf : () => calls[0].request);
    flight.payload = payload;
    const { endsAt, timeoutMs } = calls.reduce((latest, call) => (call.endsAt > latest.endsAt ? call : latest));
    const { signal } = flight.abort;
    const pause = this.#pause.bind(this, flight);
    const outcome = await this.#cluster.send(payload.request, { endsAt, timeoutMs, signal, isBatch, pause, payload });
    for (const call of calls) call.inDoubt ||= outcome.inDoubt;
    if (isBatch && outcome.error && ONE_CALLS_FAULT.includes(outcome.status) && !signal.aborted) {
      return this.#requeueSingly(flight.calls);
    }
    let offset = 0;
    for (const call of payload.calls) {
      const own = isBatch && !outcome.error ? call.share(outcome.value, offset) : outcome;
      if (own && flight.calls.delete(call)) this.#end(call, own);
      if (isBatch) offset += call.events.length;
    }
    if (flight.calls.size > 0) this.#requeueSingly(flight.calls);
    // A call that left while the response arrived isn't sent again.
    if (signal.aborted) flight.calls.forEach((call) => this.#leave(call));
  }

  /** Resolves when the time has passed and the request has a place again, or when it is aborted. */
  #pause(flight, milliseconds, signal) {
    return new Promise((resolve) => {
      flight.resume = () => {
        clearTimeout(timer);
        signal.removeEventListener("abort", flight.resume);
        this.#paused.delete(flight);
        this.#due.delete(flight);
        resolve();
      };
      const onDue = () => {
        this.#due.add(flight);
        this.#dispatch();
      };
      // A long poll has no place to give up.
      const givesWay = milliseconds > 0 && this.#inFlight.delete(flight);
      const timer = setTimeout(givesWay ? onDue : flight.resume, milliseconds);
      signal.addEventListener("abort", flight.resume);
      if (!givesWay) return;
      this.#paused.add(flight);
      // A batch keeps its place among the batches: the next one would meet the same overload.
      if (!flight.isBatch) flight.lane.inFlight.delete(flight);
      this.#dispatch();
    });
  }

  #requeueSingly(calls) {
    const lane = this.#resent;
    for (const call of calls) Object.assign(call, { lane, flight: undefined });
    lane.waiting = new Set([...calls, ...lane.waiting].sort((a, b) => a.number - b.number));
  }

  /** Ends a call whose deadline has passed, whose signal is aborted, or whose client is closed. */
  #leave(call) {
    const { flight } = call;
    // The last call of a request aborts it, and ends with its outcome, which tells whether anything was sent.
    if (flight?.calls.size === 1) return flight.abort.abort();
    // A batch that was sent goes on for the others, with this call's events.
    if (flight && !flight.payload.withdraw(call)) call.inDoubt = true;
    flight?.calls.delete(call);
    const error = flight
      ? new Unavailable("no response in time")
      : new Overloaded(RETRY_AFTER_MS, "the call timed out in the client's queue");
    this.#end(call, { error });
  }

  #end(call, { value, error, status }) {
    clearTimeout(call.timer);
    const others = this.#bySignal.get(call.signal);
    if (others?.delete(call) && others.size === 0) {
      this.#bySignal.delete(call.signal);
      call.signal.removeEventListener("abort", this.#onAbort);
    }
    call.lane.waiting.delete(call);
    this.#calls.delete(call);
    const { ids, signal } = call;
    const inDoubt = call.inDoubt && ids.length > 0;
    if (!error) {
      // A limit burns no id, so the earlier attempt may still create what this one wasn't admitted for.
      const isOpen = inDoubt && Array.isArray(value) && value.some((result) => AT_LIMIT.includes(result.status));
      return isOpen ? call.reject(new OutcomeUnknown(ids, "the cluster has reached a limit")) : call.resolve(value);
    }
    if (error instanceof Refused) return call.reject(error);
    if (this.#isClosed && !status) error = new Unavailable("the client is closed");
    const { wrongCluster } = call;
    if (!inDoubt) {
      const isUnserved = error instanceof Unavailable || error instanceof Overloaded;
      if (wrongCluster && isUnserved) error = new NotAllowed(Reason.WRONG_CLUSTER, wrongCluster);
      return call.reject(signal?.aborted ? signal.reason : error);
    }
    // Without the errors whose message says that nothing was done.
    const cause = signal?.aborted ? signal.reason : error.detail ? error.cause : error;
    let message = signal?.aborted ? "aborted" : error.detail ?? error.message;
    if (wrongCluster && !message.includes(wrongCluster)) message += `; ${wrongCluster}`;
    call.reject(new OutcomeUnknown(ids, message, { cause }));
  }
}
