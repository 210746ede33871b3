// A client of a cluster: makes each call on one node after another, until there is a response or no time left.
//
//     answer                                     ─► return it
//     refused by the rules, malformed, forbidden ─► throw it
//     overloaded                                 ─► the same node, after the delay that it asks for
//     unavailable, no connection                 ─► the next node
//     cut, silent, or no response of ours          ─► the next node; the call is now in doubt
//
// Invariants
// * A retry has the same ids and the same content, byte for byte.
// * A call in doubt never ends with an error that says that nothing was done.
// * Every call ends by its time limit.

import { Connections } from "#platform";

import { AT_LIMIT, InvalidRequest, NotAllowed, OutcomeUnknown, Overloaded, Refused, Unavailable } from "./errors.js";
import { IdGenerator } from "./ids.js";
import { fromJson, refuseUnknown, toDecimal, toJson, toQuery } from "./records.js";

// The most attempts of a call that reach a node: one for each of a small cluster.
const ATTEMPTS_MAX = 3;
// The most records of one response.
const PAGE_MAX = 8189;
// The bounds of the random pauses: the longest is about as long as an election takes.
const PAUSE_MIN_MS = 20;
const PAUSE_MAX_MS = 500;
// How long a failed node is avoided, on average: about as long as a restart takes.
const AVOIDED_FOR_MS = 5_000;

// An attempt that may be followed by another one.
class Failed {
  constructor(error, { inDoubt = false, reached = true, atFault = true } = {}) {
    // `error`: the call's if this was the last attempt and nothing was done. `inDoubt`: whether the request may have
    // been carried out. `reached`: whether there was a connection. `atFault`: whether other calls should avoid the
    // node.
    Object.assign(this, { error, inDoubt, reached, atFault });
  }
}

// A node has read its state, and the record isn't there. Any other 404 may be a proxy's.
class Absent extends InvalidRequest {}

const stands = ({ status }) => status === "created" || status === "exists";

export class Client {
  #nodes;
  #headers = { Accept: "application/json", "Content-Type": "application/json" };
  #connections;
  #settings;
  #ids = new IdGenerator();

  constructor(nodes, settings = {}) {
    const { ca, certificate, key, token: tokenText, ...others } = settings;
    const { timeoutMs = 10_000, attemptTimeoutMs = 2_000, read = "linearizable", ...unknown } = others;
    refuseUnknown(unknown);
    for (const [name, limit] of Object.entries({ timeoutMs, attemptTimeoutMs })) {
      if (!(Number.isFinite(limit) && limit > 0)) throw new InvalidRequest(name, "must be a number above 0");
    }
    if (!/^[\w.]+$/.test(read)) throw new InvalidRequest("read", "must be linearizable, local, or such as 500ms");
    this.#settings = { timeoutMs, attemptTimeoutMs, read };
    const token = tokenText?.trim(); // its file ends with a newline
    if (token && /[^!-~]/.test(token)) throw new InvalidRequest("token", "has characters that no token has");
    this.#nodes = [nodes].flat().map((address) => ({ url: urlOf(address), avoidedUntil: 0 }));
    if (this.#nodes.length === 0) throw new InvalidRequest("nodes", "is empty");
    if (token && this.#nodes.some(({ url }) => url.protocol === "http:")) {
      throw new InvalidRequest("token", "would be sent in plain text: use https");
    }
    if (token) this.#headers.Authorization = `Bearer ${token}`;
    this.#connections = new Connections({ ca, certificate, key });
  }

  close() {
    this.#connections.close();
  }

  nextId() {
    return this.#ids.next();
  }

  // --- writes

  createAccount(account, options) {
    return this.#create("/v1/accounts", account, options);
  }

  createTransfer(transfer, options) {
    return this.#create("/v1/transfers", transfer, options);
  }

  createAccounts(accounts, options) {
    return this.#createAll("accounts", accounts, options);
  }

  createTransfers(transfers, options) {
    return this.#createAll("transfers", transfers, options);
  }

  async #create(path, record, options) {
    const { id: idText, ...body } = toJson(record);
    const { id } = record; // now: the caller may change its record while the call is under way
    const parse = (answer) => {
      const created = { id, ...answer };
      if (created.id !== id || !stands(created)) throw new TypeError(`the status is ${created.status}`);
      return created;
    };
    return this.#call("PUT", `${path}/${idText}`, parse, { ...options, body, ids: [id] });
  }

  async #createAll(name, records, options) {
    const ids = records.map((record) => record.id);
    const parse = ({ results }) => {
      if (results.length !== ids.length || results.some(({ id }, index) => id !== ids[index])) {
        throw new TypeError("the results are of another request");
      }
      return results;
    };
    const body = { [name]: records.map(toJson) };
    const results = await this.#call("POST", `/v1/${name}`, parse, { ...options, body, ids });
    const refused = results.filter((result) => !stands(result));
    if (refused.length > 0) {
      // In a chain, only one event has a reason of its own.
      const first = refused.find(({ status }) => status !== "linked_event_failed") ?? refused[0];
      const message = `${name}[${results.indexOf(first)}], and ${refused.length} of ${results.length} in all`;
      throw new Refused(first.status, message, results);
    }
    return results;
  }

  // --- reads

  getAccount(id, options) {
    return this.#get("account", id, options);
  }

  async getBalanceAt(id, at, options) {
    const parse = ({ readAt, ...found }) => withId()(found);
    const path = `/v1/accounts/${toDecimal("id", id)}/balance?at=${toDecimal("at", at)}&read=${this.#settings.read}`;
    return this.#find(path, parse, options);
  }

  getTransfer(id, options) {
    return this.#get("transfer", id, options);
  }

  lookupAccounts(ids, options) {
    return this.#lookup("accounts", ids, options);
  }

  lookupTransfers(ids, options) {
    return this.#lookup("transfers", ids, options);
  }

  async *accountTransfers(id, filter, options) {
    yield* this.#list(`/v1/accounts/${toDecimal("id", id)}/transfers`, "transfers", filter, options);
  }

  queryAccounts(filter, options) {
    return this.#list("/v1/accounts", "accounts", filter, options);
  }

  queryTransfers(filter, options) {
    return this.#list("/v1/transfers", "transfers", filter, options);
  }

  async *events(after = 0n, { waitMs = 10_000, signal } = {}) {
    if (!(Number.isInteger(waitMs) && waitMs >= 0)) throw new InvalidRequest("waitMs", "must be a whole number");
    const parse = (page) => {
      if (!(page.nextAfter >= after)) throw new TypeError("the cursor went back");
      return { events: page.events.map(withId("transfer")), nextAfter: page.nextAfter };
    };
    while (true) {
      const path = `/v1/events?after=${toDecimal("after", after)}&wait=${waitMs}ms&read=${this.#settings.read}`;
      const page = await this.#call("GET", path, parse, { waitMs, signal });
      yield page;
      after = page.nextAfter;
    }
  }

  async #get(name, id, options) {
    const parse = (body) => {
      const details = Object.entries(body).filter(([key]) => ["pending", "refunded", "refunds"].includes(key));
      return { ...withId(name)(body)[name], ...Object.fromEntries(details) };
    };
    return this.#find(`/v1/${name}s/${toDecimal("id", id)}?read=${this.#settings.read}`, parse, options);
  }

  async #find(path, parse, options) {
    try {
      return await this.#call("GET", path, parse, options);
    } catch (error) {
      if (error instanceof Absent) return undefined;
      throw error;
    }
  }

  async #lookup(name, ids, options) {
    const body = { ids: ids.map((id) => toDecimal("ids", id)) };
    const parse = (answer) => answer[name].map(withId());
    return this.#call("POST", `/v1/${name}/lookup?read=${this.#settings.read}`, parse, { ...options, body });
  }

  async *#list(path, name, filter = {}, options) {
    const parse = (page) => {
      if (page.next && !page.next.startsWith(`${path}?`)) throw new TypeError("the next page is of another list");
      return { records: page[name].map(withId()), next: page.next };
    };
    const query = new URLSearchParams([...Object.entries(toQuery(filter)), ["read", this.#settings.read]]);
    if (filter.limit > PAGE_MAX) query.set("limit", PAGE_MAX);
    let left = filter.limit ?? Infinity;
    for (let next = `${path}?${query}`; next;) {
      const page = await this.#call("GET", next, parse, options);
      for (const record of page.records) {
        if (left-- > 0) yield record;
        if (left <= 0) return;
      }
      next = page.next;
    }
  }

  // --- attempts

  // `ids`: those that a write creates. `waitMs`: how long the node may wait for news before it answers.
  async #call(method, path, parse, { body, ids = [], waitMs = 0, signal, ...unknown } = {}) {
    refuseUnknown(unknown);
    signal?.throwIfAborted();
    const endsAt = performance.now() + this.#settings.timeoutMs + waitMs;
    // A retry without the time for a response could only put the call in doubt.
    const retriesEndAt = endsAt - Math.min(100, this.#settings.timeoutMs / 5);
    const data = body && JSON.stringify(body);
    const tries = new Map(this.#nodes.map((node) => [node, 0]));
    let [node, attempts, inDoubt] = [this.#pick(tries), 0, false];
    while (true) {
      const limitMs = Math.min(this.#settings.attemptTimeoutMs + waitMs, endsAt - performance.now());
      tries.set(node, tries.get(node) + 1);
      const outcome = await this.#attempt(node, method, path, data, { limitMs, waitMs, signal, parse });
      if (!(outcome instanceof Failed)) {
        // A limit burns no id, so the earlier attempt may still create what this one wasn't admitted for.
        if (inDoubt && Array.isArray(outcome) && outcome.some(({ status }) => AT_LIMIT.includes(status))) {
          throw new OutcomeUnknown(ids, "the cluster has reached a limit");
        }
        if (!(outcome instanceof Error)) return outcome;
        if (inDoubt && ids.length > 0 && !(outcome instanceof Refused)) {
          throw new OutcomeUnknown(ids, outcome.message, { cause: outcome });
        }
        throw outcome;
      }
      const { error, reached, atFault } = outcome;
      attempts += Number(reached);
      inDoubt ||= outcome.inDoubt || Connections.mayResend;
      let pauseMs;
      if (error instanceof Overloaded) {
        // Callers that were refused together must not return together.
        pauseMs = error.retryAfterMs * (1 + Math.random());
      } else {
        if (atFault) node.avoidedUntil = performance.now() + AVOIDED_FOR_MS * (0.5 + Math.random());
        node = this.#pick(tries);
        pauseMs = pauseAfter([...tries.values()].reduce((sum, count) => sum + count) - tries.size);
      }
      const isLast = attempts >= ATTEMPTS_MAX || performance.now() + pauseMs >= retriesEndAt;
      if (!isLast && !signal?.aborted) await pause(pauseMs, signal);
      if (isLast || signal?.aborted) {
        if (inDoubt && ids.length > 0) {
          // Without `error` itself, which says that nothing was done.
          throw new OutcomeUnknown(ids, error.detail, { cause: signal?.reason ?? error.cause });
        }
        throw signal?.aborted ? signal.reason : error;
      }
    }
  }

  /** Of those that this call has tried least often, the first that isn't avoided. */
  #pick(tries) {
    const now = performance.now();
    const isBetter = (a, b) =>
      tries.get(a) - tries.get(b) || Math.max(a.avoidedUntil, now) - Math.max(b.avoidedUntil, now);
    return [...this.#nodes].sort(isBetter)[0];
  }

  /** Returns the value, the call's final error, or `Failed`. */
  async #attempt(node, method, path, body, { limitMs, waitMs, signal, parse }) {
    if (node.avoidedUntil) {
      // One call tests the node; the others stay away until it has answered.
      node.avoidedUntil = Math.max(node.avoidedUntil, performance.now() + AVOIDED_FOR_MS);
    }
    const url = new URL(path, node.url);
    // The node ends a little earlier, so that its response arrives: it knows whether anything was done.
    if (!waitMs) url.searchParams.set("timeout", `${Math.max(1, Math.floor(limitMs * 0.9))}ms`);
    const abort = new AbortController();
    const stop = () => abort.abort(signal.reason);
    const timer = setTimeout(() => abort.abort(), limitMs);
    signal?.addEventListener("abort", stop);
    let answer;
    try {
      answer = await this.#connections.request(url, { method, headers: this.#headers, body, signal: abort.signal });
    } catch (cause) {
      const why = abort.signal.aborted ? "no response in time" : `no response: ${cause.message || cause.code}`;
      const error = new Unavailable(`${node.url.host}: ${why}`, { cause });
      return new Failed(error, { inDoubt: !cause.notSent, reached: !cause.notSent, atFault: !signal?.aborted });
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", stop);
    }
    let outcome;
    try {
      const body = JSON.parse(answer.text);
      // 422 with results: every event was refused.
      const isResult = answer.status === 200 || answer.status === 201 || (answer.status === 422 && "results" in body);
      outcome = isResult ? parse(fromJson(body)) : errorOf(node, answer, body);
    } catch (cause) {
      const message = `${node.url.host}: HTTP ${answer.status} ${answer.type}, which is no response of a node`;
      return new Failed(new Unavailable(message, { cause }), { inDoubt: true });
    }
    if (!(outcome instanceof Failed)) node.avoidedUntil = 0;
    return outcome;
  }
}

/** The error that a node reports: final, or `Failed`. */
function errorOf(node, { status, type }, problem) {
  const { reason, done, field = "" } = problem;
  if (type !== "application/problem+json" || !reason || !done) throw new TypeError("not a problem of ours");
  const message = problem.detail ?? problem.title ?? reason;
  if (done === "not_by_this_call") return new Refused(reason, message);
  const unavailable = new Unavailable(`${node.url.host}: ${message} (${reason})`);
  if (done !== "no") return new Failed(unavailable, { inDoubt: true, atFault: reason !== "OUTCOME_UNKNOWN" });
  if (reason === "OVERLOADED") {
    return new Failed(new Overloaded(problem.retry_after_ms ?? PAUSE_MAX_MS, message), { atFault: false });
  }
  if (status >= 500 || status === 429 || status === 408) return new Failed(unavailable);
  if (status === 401 || status === 403) return new NotAllowed(reason, message);
  return status === 404 && problem.read_at ? new Absent("id", message) : new InvalidRequest(field, message);
}

/** Throws if the record, or the one in its field `name`, has no id: then the response isn't one. */
const withId = (name) => (body) => {
  if (typeof (name ? body[name] : body).id !== "bigint") throw new TypeError("the id is missing");
  return body;
};

function urlOf(address) {
  const text = address.includes("://") ? address : `https://${address}`;
  const parts = /^(https?):\/\/(\[[^\]]+\]|[^/:@?#]+):(\d+)\/?$/.exec(text);
  if (!parts) {
    throw new InvalidRequest("nodes", `"${address}" must be host:port or https://host:port (listen.api of a node)`);
  }
  return new URL(text);
}

/** The random pause before the next attempt: none until each node was tried once. */
function pauseAfter(retriesAfterFirstRound) {
  if (retriesAfterFirstRound < 0) return 0;
  return Math.random() * Math.min(PAUSE_MAX_MS, PAUSE_MIN_MS * 2 ** retriesAfterFirstRound);
}

/** Ends early if the call is aborted. */
function pause(milliseconds, signal) {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", done);
      resolve();
    };
    const timer = setTimeout(done, milliseconds);
    signal?.addEventListener("abort", done);
  });
}
