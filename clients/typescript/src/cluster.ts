// The nodes of a cluster: sends a request to one after another, until there is a response or no time left.
//
//     result                                     ─► return it
//     refused by the rules, malformed, forbidden ─► return the error
//     overloaded                                 ─► the same node, after the delay that it asks for
//     unavailable, no connection                 ─► the next node
//     credential refused, and its file is newer  ─► the same node, within the same attempt
//     of another cluster                         ─► the next node
//     cut, silent, or no response of ours        ─► the next node; the request is now in doubt
//
// A read first makes one short attempt at a read endpoint, if there is any. That attempt and its error don't count.
//
// Invariants
// * A retry has the same ids and the same content, byte for byte, unless the queue has divided a mixed request.
// * If the client has a cluster id, every request carries it. Without one, the client sends no writes (client.ts).
// * The doubt of an attempt is reported, whatever the later ones say.
//
// Not here: what doubt means for a call, and how many requests are in flight (queue.ts).

import { Connections, Resolver } from "#platform";

import { HistoryChanged, InvalidRequest, NotAllowed, Overloaded, Unavailable, refusal } from "./errors.ts";
import { Hook } from "./hook.ts";
import type { Settings } from "./options.ts";
import type { Sendable } from "./payload.ts";
import type { ConnectionError, ConnectionPool, HttpResponse } from "./platform.ts";
import { REPLICA_WAIT_MAX_MS, ReadEndpoints } from "./read-endpoints.ts";
import { fromJson } from "./records.ts";
import type { Outcome, Request } from "./request.ts";
import { Reason, type Status } from "./schema.ts";
import { TlsSource } from "./tls.ts";
import { TokenSource } from "./token.ts";
import type { StepRefusal } from "./types.ts";

// The most attempts of a call that reach a node: one for each of a small cluster.
const ATTEMPTS_MAX = 3;
// The bounds of the random pauses: the longest is about as long as an election takes.
const PAUSE_MIN_MS = 20;
const PAUSE_MAX_MS = 500;
// How long a failed node is avoided, on average: about as long as a restart takes.
const AVOIDED_FOR_MS = 5_000;
const TOO_LARGE_FOR_PROXY =
  "is too large for a proxy (HTTP 413): send smaller requests with the same ids, or raise the proxy's limit";

const listOf = (addresses: string | readonly string[]) => [addresses].flat();
const isRead = ({ method, path }: Request) => method === "GET" || /^\/v1\/\w+\/lookup\?/.test(path);
const isClusterId = (value: unknown): value is string => typeof value === "string" && /^[0-9a-f]{32}$/.test(value);

/** The client's settings, with the defaults that the cluster needs. */
type ClusterSettings = Settings & Required<Pick<Settings, "readEndpoints" | "attemptTimeoutMs" | "connectionsMax">>;

interface Node {
  readonly url: URL;
  /** Other nodes are preferred until this time. It is 0 unless the node has failed since its last final response. */
  avoidedUntil: number;
  readonly connections: ConnectionPool;
  readonly pollConnections: ConnectionPool;
}

interface SendOptions {
  /** The deadline, on the clock of `performance.now`. */
  endsAt: number;
  /** The time limit from which the deadline was computed. */
  timeoutMs: number;
  signal: AbortSignal;
  isBatch: boolean;
  /** Reports a failed attempt. `inDoubt` tells whether any attempt may have been applied. */
  onFailure: (error: Error, inDoubt: boolean) => void;
  /** Waits before a retry, perhaps longer than asked, but only until `signal` is aborted. */
  pause: (milliseconds: number, signal: AbortSignal) => Promise<void>;
}

/** The state that all attempts of a request share. */
interface Sending {
  readonly payload: Sendable;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  /** The number of HTTP requests so far, including those that don't count towards `ATTEMPTS_MAX`. */
  exchangeCount: number;
}

/** The body of a node's error response. */
interface Problem {
  reason?: string;
  done?: string;
  title?: string;
  detail?: string;
  field?: string;
  limit?: string;
  id?: string;
  transaction_id?: string;
  last_common?: string;
  retry_after_ms?: number;
  read_at?: unknown;
  refusal?: unknown;
}

/** An attempt that may be followed by another one. */
class Failed {
  /** The call's error if this was the last attempt and nothing was done. */
  readonly error: Error;
  /** Whether the request may have been carried out. */
  readonly inDoubt: boolean;
  /** Whether there was a connection. */
  readonly reached: boolean;
  /** Whether other calls should avoid the node. */
  readonly atFault: boolean;
  /** The limit that an overloaded node names. */
  readonly limit: string;

  constructor(error: Error, { inDoubt = false, reached = true, atFault = true, limit = "" } = {}) {
    this.error = error;
    this.inDoubt = inDoubt;
    this.reached = reached;
    this.atFault = atFault;
    this.limit = limit;
  }
}

/** A node has done nothing, because it belongs to a different cluster than the request names. */
class WrongCluster {
  readonly detail: string;

  constructor(detail: string) {
    this.detail = detail;
  }
}

// A node has read its state, and the record isn't there. Any other 404 may be a proxy's.
export class Absent extends InvalidRequest {
  /** The stored refusal, if the record is a transaction whose payment or hold was refused. */
  readonly refusal?: StepRefusal;

  constructor(message: string, stored: unknown) {
    super("id", message);
    this.refusal = fromJson(stored) as StepRefusal | undefined;
  }
}

export class Cluster {
  readonly #nodes: Node[];
  readonly #readEndpoints: ReadEndpoints<Node>;
  readonly #tls: TlsSource;
  readonly #token: TokenSource;
  readonly #readToken: TokenSource;
  readonly #clusterId: string | undefined;
  readonly #attemptTimeoutMs: number;
  readonly #hook: Hook | undefined;

  constructor(nodes: string | readonly string[], settings: ClusterSettings) {
    const { token, tokenFile, readToken, readTokenFile, clusterId, readEndpoints, onAttempt } = settings;
    this.#attemptTimeoutMs = settings.attemptTimeoutMs;
    this.#hook = onAttempt === undefined ? undefined : new Hook(onAttempt);
    if (clusterId !== undefined && !isClusterId(clusterId)) {
      throw new InvalidRequest("clusterId", "must be 32 lowercase hexadecimal digits, also in JANGBU_CLUSTER_ID");
    }
    this.#clusterId = clusterId;
    this.#tls = new TlsSource(settings);
    const currentTls = () => this.#tls.current();
    const resolver = new Resolver();
    const nodeOf = (setting: string, address: string): Node => ({
      url: urlOf(setting, address),
      avoidedUntil: 0,
      connections: new Connections(currentTls, resolver, settings.connectionsMax),
      pollConnections: new Connections(currentTls, resolver, Infinity),
    });
    this.#nodes = listOf(nodes).map((address) => nodeOf("nodes", address));
    this.#readEndpoints = new ReadEndpoints(listOf(readEndpoints), (address) => nodeOf("readEndpoints", address));
    if (this.#nodes.length === 0) throw new InvalidRequest("nodes", "is empty");
    for (const node of this.#allNodes()) resolver.add(node.url.hostname);
    this.#token = new TokenSource("token", token, tokenFile);
    this.#readToken = new TokenSource("readToken", readToken, readTokenFile);
    checkEncrypted(this.#token, this.#nodes);
    checkEncrypted(this.#readToken, this.#readEndpoints.nodes);
    if (this.#readEndpoints.nodes.length > 0) checkReadToken(this.#token.current(), this.#readToken.current());
  }

  #allNodes(): Node[] {
    return [...this.#nodes, ...this.#readEndpoints.nodes];
  }

  close(): void {
    for (const node of this.#allNodes()) {
      node.connections.close();
      node.pollConnections.close();
    }
  }

  /**
   * Sends a payload's request, with retries. The payload's calls may change until there is a connection.
   * `inDoubt` tells whether a failed attempt may have been carried out.
   */
  async send(payload: Sendable, options: SendOptions): Promise<Outcome & { inDoubt: boolean }> {
    const { endsAt, timeoutMs, signal, isBatch, onFailure, pause } = options;
    const { waitMs = 0 } = payload.request;
    const sending: Sending = { payload, timeoutMs, signal, exchangeCount: 0 };

    const mayUseReplica = isRead(payload.request) && !waitMs;
    const replica = mayUseReplica ? this.#readEndpoints.nextNode() : undefined;
    if (replica) {
      const outcome = await this.#tryReplica(replica, sending, endsAt);
      if (outcome) return { ...outcome, inDoubt: false };
    }

    // A retry without the time for a response could only put the call in doubt.
    const retriesEndAt = endsAt - Math.min(100, timeoutMs / 5);
    const tries = new Map<Node, number>();
    let node = this.#pick(tries);
    let attempts = 0;
    let inDoubt = false;
    while (true) {
      let limitMs = Math.min(this.#attemptTimeoutMs + waitMs, endsAt - performance.now());
      // A hung node must leave time for a retry.
      if (attempts === 0 && !waitMs) limitMs = Math.min(limitMs, timeoutMs / 3);
      tries.set(node, (tries.get(node) ?? 0) + 1);
      const outcome = await this.#attempt(node, sending, limitMs);
      if (!(outcome instanceof Failed)) return { ...outcome, inDoubt };

      const { error, reached, atFault } = outcome;
      if (reached) attempts += 1;
      inDoubt ||= outcome.inDoubt || Connections.mayResend;
      if (outcome.inDoubt && error instanceof Unavailable) payload.noteDoubt(error);
      let pauseMs: number;
      if (error instanceof Overloaded) {
        // One call's repeated id can reach this limit of the tenant for the whole batch.
        // With a final status, the queue sends the calls again singly.
        if (isBatch && outcome.limit === "tenant_lookups") return { error, status: 429, inDoubt };
        // Callers that were refused together must not return together.
        pauseMs = error.retryAfterMs * (1 + Math.random());
      } else {
        if (atFault) node.avoidedUntil = performance.now() + AVOIDED_FOR_MS * (0.5 + Math.random());
        node = this.#pick(tries);
        const tryCount = [...tries.values()].reduce((sum, count) => sum + count);
        pauseMs = pauseAfter(tryCount - this.#nodes.length);
      }
      onFailure(error, inDoubt);

      const isLast = attempts >= ATTEMPTS_MAX || performance.now() + pauseMs >= retriesEndAt;
      if (isLast || signal.aborted) return { error, inDoubt };
      await pause(pauseMs, signal);
      if (signal.aborted || performance.now() >= retriesEndAt) return { error, inDoubt };
    }
  }

  /** Makes a read's attempt at a read endpoint. Returns its outcome, or `undefined` if the voters must be asked. */
  async #tryReplica(node: Node, sending: Sending, endsAt: number): Promise<Outcome | undefined> {
    const sentAt = performance.now();
    const limitMs = Math.min(REPLICA_WAIT_MAX_MS, (endsAt - sentAt) / 4);
    const outcome = await this.#exchange(node, sending, this.#readToken.current(), limitMs);
    if (isUnauthenticated(outcome)) this.#readToken.reload();
    if (sending.signal.aborted) return { error: new Unavailable("no call is waiting for the response") };
    if (outcome instanceof Failed || outcome instanceof WrongCluster) {
      this.#readEndpoints.noteFailure(node, performance.now() - sentAt);
      return undefined;
    }
    // Only a voter's error is final.
    return !outcome.error || outcome.error instanceof Absent ? outcome : undefined;
  }

  /** Returns the node that was tried least often. A tie goes to the first node that is avoided least long. */
  #pick(tries: Map<Node, number>): Node {
    const now = performance.now();
    const triesOf = (node: Node) => tries.get(node) ?? 0;
    const bestFirst = (a: Node, b: Node) => {
      if (triesOf(a) !== triesOf(b)) return triesOf(a) - triesOf(b);
      return Math.max(a.avoidedUntil, now) - Math.max(b.avoidedUntil, now);
    };
    return [...this.#nodes].sort(bestFirst)[0];
  }

  /** Sends the request to one node: again if the node refuses a credential that has since been replaced. */
  async #attempt(node: Node, sending: Sending, limitMs: number): Promise<Outcome | Failed> {
    const { payload, signal } = sending;
    if (node.avoidedUntil) {
      // One call tests the node; the others stay away until it has answered.
      node.avoidedUntil = Math.max(node.avoidedUntil, performance.now() + AVOIDED_FOR_MS);
    }
    const endsAt = performance.now() + limitMs;
    while (true) {
      const sentToken = this.#token.current();
      const sentTls = this.#tls.current();
      const outcome = await this.#exchange(node, sending, sentToken, endsAt - performance.now());
      if (outcome instanceof WrongCluster) {
        // A browser may have sent the request before, unasked, and a proxy may have passed that one to another node.
        if (!Connections.mayResend) payload.unseal();
        const message = `${node.url.host}: ${outcome.detail}`;
        payload.noteWrongCluster(message);
        return new Failed(new Unavailable(message));
      }
      if (!isUnauthenticated(outcome)) return outcome;
      if (this.#token.reload() === sentToken && this.#tls.reload() === sentTls) return outcome;
      if (signal.aborted || performance.now() >= endsAt) {
        return new Failed(new Unavailable(`${node.url.host}: deadline exceeded`), { reached: false, atFault: false });
      }
    }
  }

  /** Sends the request once, and reports that to the application's hook. */
  async #exchange(
    node: Node, sending: Sending, token: string | undefined, limitMs: number,
  ): Promise<Outcome | Failed | WrongCluster> {
    const { payload, timeoutMs, signal } = sending;
    const { method, path, waitMs = 0 } = payload.request;
    const requestId = Math.random().toString(36).slice(2);
    const ownHeaders = { ...headersWith(token, this.#clusterId), "jangbu-request-id": requestId };
    const takeBody = () => payload.seal();
    const url = new URL(path, node.url);
    // The node gives up a little earlier, so that its response arrives: it knows whether anything was done.
    if (!waitMs) url.searchParams.set("timeout", `${Math.max(1, Math.floor(limitMs * 0.9))}ms`);

    const abort = new AbortController();
    const stop = () => abort.abort();
    const timer = setTimeout(stop, limitMs);
    const startedAt = performance.now();
    const connections = waitMs ? node.pollConnections : node.connections;
    signal.addEventListener("abort", stop);

    // The hook runs only now that the signal has its listener, because the hook might abort the call.
    sending.exchangeCount += 1;
    const attempt = { url: url.origin, method, path: url.pathname, number: sending.exchangeCount, headers: {} };
    const observation = this.#hook?.begin(attempt);
    const headers = { ...observation?.headers, ...ownHeaders };
    let response: HttpResponse;
    try {
      response = await connections.request(url, { method, headers, takeBody, signal: abort.signal });
      if (response.requestId && response.requestId !== requestId) {
        response.closeConnection();
        throw new Error("received the response to a different request");
      }
    } catch (thrown) {
      const cause = thrown as ConnectionError;
      const why = abort.signal.aborted
        ? "no response within the timeout"
        : `no response: ${cause.message || cause.code}`;
      const error = new Unavailable(`${node.url.host}: ${why}`, { cause });
      // An attempt that was cancelled early, or had little time left after the queue, says nothing about the node.
      const fairMs = waitMs + Math.min(this.#attemptTimeoutMs, timeoutMs / 3) / 2;
      const atFault = !abort.signal.aborted || performance.now() - startedAt >= fairMs;
      if (atFault && !cause.notSent) {
        // What has ended one connection, such as a NAT's failover, has probably ended the idle ones too.
        node.connections.closeIdle();
        node.pollConnections.closeIdle();
      }
      const failed = new Failed(error, { inDoubt: !cause.notSent, reached: !cause.notSent, atFault });
      // The hook doesn't get `error`, which claims that nothing was done.
      observation?.end({ error: new Error(why, { cause }) });
      return failed;
    } finally {
      clearTimeout(timer);
      signal.removeEventListener("abort", stop);
    }
    const outcome = outcomeOf(node, payload.request, response);
    observation?.end({ status: response.status });
    return outcome;
  }
}

function isUnauthenticated(outcome: Outcome | Failed | WrongCluster): boolean {
  return "status" in outcome && outcome.status === 401;
}

/** Interprets a response. After a value or a final error of the node, the node is no longer avoided. */
function outcomeOf(node: Node, request: Request, response: HttpResponse): Outcome | Failed | WrongCluster {
  const { status, type, text } = response;
  let outcome: unknown;
  try {
    const body = JSON.parse(text) as Problem;
    // A 409 or 422 with results means that every event or step was refused.
    const isResult = status === 200 || status === 201 || ([409, 422].includes(status) && "results" in body);
    if (isResult) {
      outcome = request.parse(fromJson(body));
    } else if (request.isStep && body.done === "not_by_this_call") {
      // The problem of a refused step is also the step's result, whose status is in `reason`.
      outcome = request.parse(fromJson({ ...body, status: body.reason }));
    } else if (request.isGroup && body.done === "not_by_this_call") {
      throw new TypeError("the refusal has no results");
    } else {
      outcome = errorOf(node, request, response, body);
    }
  } catch (cause) {
    // The response to this request may still come, and the next request would take it for its own.
    response.closeConnection();
    if (status === 413) return { error: new InvalidRequest("body", TOO_LARGE_FOR_PROXY), status };
    const why = `HTTP ${status} ${type}, which is not a valid node response to this request`;
    return new Failed(new Unavailable(`${node.url.host}: ${why}`, { cause }), { inDoubt: true });
  }

  if (outcome instanceof Failed || outcome instanceof WrongCluster) return outcome;
  node.avoidedUntil = 0;
  return outcome instanceof Error ? { error: outcome, status } : { value: outcome };
}

/** Returns the error that a node reports: a final one, `Failed` or `WrongCluster`. Throws for any other response. */
function errorOf(
  node: Node, { path, transactionId }: Request, { status, type }: HttpResponse, problem: Problem,
): Error | Failed | WrongCluster {
  const { reason, done, limit, field = "" } = problem;
  if (type !== "application/problem+json" || !reason || !done) throw new TypeError("not a Jangbu error response");
  const idInPath = /^\/v1\/(?:accounts|transfers)\/(\d+)/.exec(path)?.[1];
  // An error of a statement has the account's id only if the account wasn't found.
  const idOfStatement = /\/accounts\/(\d+)\/statement\?/.exec(path)?.[1];
  const hasOwnId = problem.id === idInPath || (idOfStatement !== undefined && problem.id === idOfStatement);
  const isOwn = hasOwnId && problem.transaction_id === transactionId;
  if (!isOwn) throw new TypeError("the error belongs to a different request");
  const message = problem.detail ?? problem.title ?? reason;

  // `done` is `not_by_this_call` if the ledger's rules refuse the request, and `no` if the node did nothing.
  // Any other value leaves the outcome unknown.
  if (done === "not_by_this_call") return refusal(reason as Status, message);
  const unavailable = new Unavailable(`${node.url.host}: ${message} (${reason})`);
  if (done !== "no") return new Failed(unavailable, { inDoubt: true, atFault: reason !== Reason.OUTCOME_UNKNOWN });
  if (reason === Reason.OVERLOADED) {
    return new Failed(new Overloaded(problem.retry_after_ms ?? PAUSE_MAX_MS, message), { atFault: false, limit });
  }
  if (reason === Reason.WRONG_CLUSTER) return new WrongCluster(message);
  if (reason === Reason.HISTORY_CHANGED) return new HistoryChanged(problem.last_common ?? "", message);
  if (status >= 500 || status === 429 || status === 408) return new Failed(unavailable);
  if (status === 401 || status === 403) return new NotAllowed(reason as Reason, message);
  if (status === 404 && problem.read_at) return new Absent(message, problem.refusal);
  return new InvalidRequest(field, message);
}

function urlOf(setting: string, address: string): URL {
  const text = `${address}`.includes("://") ? address : `https://${address}`;
  try {
    if (/^https?:\/\/(\[[^\]]+\]|[\p{L}\p{N}_.-]+):[1-9]\d*\/?$/u.test(text)) return new URL(text);
  } catch {
    // `URL` refuses more than the pattern does, such as a port above 65,535.
  }
  throw new InvalidRequest(setting, `"${address}" must be host:port or https://host:port (a node's listen.api)`);
}

/** Returns the random pause before the next attempt: none until each node was tried once. */
function pauseAfter(retriesAfterFirstRound: number): number {
  if (retriesAfterFirstRound < 0) return 0;
  return Math.random() * Math.min(PAUSE_MAX_MS, PAUSE_MIN_MS * 2 ** retriesAfterFirstRound);
}

function checkEncrypted(token: TokenSource, receivers: Node[]): void {
  if (token.current() && receivers.some(({ url }) => url.protocol === "http:")) {
    throw new InvalidRequest(token.setting, "would be sent in plain text: use https");
  }
}

/** Checks that a client with read endpoints has either two different tokens, or none. */
function checkReadToken(token: string | undefined, readToken: string | undefined): void {
  if (token && (!readToken || readToken === token)) {
    throw new InvalidRequest(
      "readToken",
      "must be a separate token with only the reader role, " +
        "because a read replica could replay the client's own token against a voter",
    );
  }
  if (readToken && !token) {
    throw new InvalidRequest("readToken", "can be set only if the client also has its own token");
  }
}

function headersWith(token: string | undefined, clusterId: string | undefined): Record<string, string> {
  const headers: Record<string, string> = { Accept: "application/json", "Content-Type": "application/json" };
  if (token) headers.Authorization = `Bearer ${token}`;
  if (clusterId) headers["jangbu-cluster-id"] = clusterId;
  return headers;
}
