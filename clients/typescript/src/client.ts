// The calls of a client: checks their arguments, makes their requests, and decides which of them may be batched.
//
// Not here: batching and deadlines (queue.ts), retries (cluster.ts).

import { environment } from "#platform";

import { brand } from "./brand.ts";
import { Absent, Cluster } from "./cluster.ts";
import { InvalidRequest, Refused } from "./errors.ts";
import { IdGenerator } from "./ids.ts";
import { Ledger } from "./ledger.ts";
import { type Collection, Lists, PAGE_MAX, type Page, type Records } from "./lists.ts";
import type {
  AccountFilter, AttemptOptions, CallOptions, Closing, EventsOptions, QueryFilter, Settings, StepResult,
} from "./options.ts";
import { BATCHED_EVENTS_MAX, BATCH_EVENTS_MAX, Queue } from "./queue.ts";
import {
  ALL, CLOSING, type EventJson, checkDuration, checkWhole, checkedTransfer, refuseUnknown, toDecimal, toJson, toTime,
} from "./records.ts";
import { type BatchKind, type NewCall, type Request, SEND_ALONE, type Share, isWrite } from "./request.ts";
import { ACCOUNT, AT_LIMIT, Status } from "./schema.ts";
import type { Step } from "./steps.ts";
import { Transactions, together } from "./transactions.ts";
import type {
  Account, BalanceAt, Created, Declaration, Events, NewAccount, NewTransfer, Transfer, TransferFlag,
} from "./types.ts";

/** The response to a list of new records. */
interface CreatedList {
  results: Created[];
  logIndex?: bigint;
}

type AccountsById = Map<bigint, Account>;

const CLUSTER_ID_REQUIRED =
  "is required for writes: set JANGBU_CLUSTER_ID, or pass the id in the client's settings. " +
  "`jangbu cluster status` prints the id, and `jangbu dev env` sets it for a development cluster";
const CONTROL_FLAGS: TransferFlag[] = ["freezing", "unfreezing", "setting_limit", "closing_period"];
// Every list takes these filters. Queries and statements each have a few more.
const COMMON_FILTERS = ["since", "until", "limit", "reversed", "code", "userData128", "userData64", "userData32"];
const QUERY_FILTERS = ["reference", "ledger", ...COMMON_FILTERS];
const STATEMENT_FILTERS = ["side", "control", "open", "postedOnly", ...COMMON_FILTERS];
const TRANSFER_BATCHES: BatchKind<EventJson, CreatedList> = {
  eventsMax: BATCH_EVENTS_MAX,
  request: (events) => createMany("transfers", events),
};

/** A client for one cluster. Any call can fail with a `JangbuError`. */
export class Client {
  static {
    brand(this, "Client");
  }

  readonly #settings: { timeoutMs: number; read: string; clusterId: string | undefined };
  readonly #cluster: Cluster;
  readonly #queue: Queue;
  readonly #lists: Lists;
  readonly #ids = new IdGenerator();
  readonly #lookupBatches: BatchKind<string, AccountsById> = {
    eventsMax: BATCH_EVENTS_MAX,
    request: (ids) => this.#lookupBatch(ids),
  };

  /**
   * `nodes` lists each node's `listen.api` address as host:port. The first node is preferred. `http://host:port`
   * disables TLS.
   */
  constructor(nodes: string | readonly string[], settings: Settings = {}) {
    const {
      ca,
      certificate,
      key,
      caFile,
      certificateFile,
      keyFile,
      token,
      tokenFile,
      readToken,
      readTokenFile,
      clusterId = variable("JANGBU_CLUSTER_ID"),
      readEndpoints = [],
      timeoutMs = 10_000,
      attemptTimeoutMs = 2_000,
      read = "linearizable",
      batching = true,
      batchesMax = 2,
      connectionsMax = 16,
      queueMax = 10_000,
      onAttempt,
      ...unknown
    } = settings;
    refuseUnknown(unknown);
    checkDuration("timeoutMs", timeoutMs);
    checkDuration("attemptTimeoutMs", attemptTimeoutMs);
    checkWhole({ batchesMax, connectionsMax }, 1);
    checkWhole({ queueMax }, 0);
    if (typeof batching !== "boolean") throw new InvalidRequest("batching", "must be true or false");
    if (!/^[\w.]+$/.test(read)) {
      throw new InvalidRequest("read", "must be linearizable, local, or a duration such as 500ms");
    }
    this.#settings = { timeoutMs, read, clusterId };
    const tls = { ca, certificate, key, caFile, certificateFile, keyFile };
    const access = { ...tls, token, tokenFile, readToken, readTokenFile, clusterId, readEndpoints };
    this.#cluster = new Cluster(nodes, { ...access, attemptTimeoutMs, connectionsMax, onAttempt });
    this.#queue = new Queue(this.#cluster, { attemptTimeoutMs, batching, batchesMax, connectionsMax, queueMax });
    this.#lists = new Lists(read, (call, options) => this.#call(call, options));
  }

  /**
   * Returns a client for the comma-separated nodes in `JANGBU_HTTP_ENDPOINTS`, which `jangbu dev env` sets. It also
   * reads `JANGBU_CA`, `JANGBU_CERT`, `JANGBU_KEY`, `JANGBU_TOKEN`, `JANGBU_TOKEN_FILE` and `JANGBU_CLUSTER_ID`, unless
   * they are empty. `settings` take precedence. Not supported in browsers.
   */
  static fromEnv(settings: Settings = {}): Client {
    const nodes = variable("JANGBU_HTTP_ENDPOINTS")?.match(/[^\s,]+/g);
    if (!nodes) {
      const advice = 'for a development cluster, run eval "$(jangbu dev env)"';
      throw new InvalidRequest("JANGBU_HTTP_ENDPOINTS", `is not set; ${advice}`);
    }
    return new Client(nodes, {
      caFile: variable("JANGBU_CA"),
      certificateFile: variable("JANGBU_CERT"),
      keyFile: variable("JANGBU_KEY"),
      token: variable("JANGBU_TOKEN"),
      tokenFile: variable("JANGBU_TOKEN_FILE"),
      ...settings,
    });
  }

  /**
   * Closes the connections. Writes that were already sent fail with `OutcomeUnknown`, and all other calls fail with
   * `Unavailable`.
   */
  close(): void {
    this.#queue.close();
    this.#cluster.close();
  }

  /** Returns a new account or transfer id, greater than all of this client's earlier ids. Store it before use. */
  nextId(): bigint {
    return this.#ids.next();
  }

  /** Returns a handle for the transactions and the named accounts in a ledger, given its name or number. */
  ledger(ledger: number | string): Ledger {
    return new Ledger(ledger, this.#settings.read, (call, options) => this.#call(call, options));
  }

  /** Returns a handle for paying, holding, capturing, voiding, refunding and reading transactions in a ledger. */
  transactions(ledger: number): Transactions {
    return new Transactions(ledger, this.#settings.read, (call, options) => this.#call(call, options));
  }

  /**
   * Books the steps atomically, in order, and returns their results. The call is safe to retry. It takes 1 to 127 steps
   * built with `Steps`. Each step must belong to a different transaction, in any ledger.
   *
   * The errors are the same as for a single step. Check their `results`: an earlier call may have booked some of the
   * steps.
   */
  async together(steps: readonly Step[], options?: AttemptOptions): Promise<StepResult[]> {
    return together((call, callOptions) => this.#call(call, callOptions), steps, options);
  }

  #call<Value, Event, Result>(call: NewCall<Value, Event, Result>, options: CallOptions = {}): Promise<Value> {
    const { timeoutMs = this.#settings.timeoutMs, signal, ...unknown } = options;
    refuseUnknown(unknown);
    checkDuration("timeoutMs", timeoutMs);
    // Without the id, a retry could reach a restored copy of the cluster, and pay a second time.
    if (isWrite(call) && !this.#settings.clusterId) throw new InvalidRequest("clusterId", CLUSTER_ID_REQUIRED);
    return this.#queue.call(call, timeoutMs, signal);
  }

  // --- writes

  /** Creates an account. Also succeeds if the same account already exists. */
  async createAccount(account: NewAccount, options?: CallOptions): Promise<Created> {
    return this.#call(createOne("accounts", toJson(account, ACCOUNT)), options);
  }

  /** Creates a transfer, unless it already exists. Once this resolves, the transfer has been booked exactly once. */
  async createTransfer(transfer: NewTransfer, options?: CallOptions): Promise<Created> {
    return this.#createTransfer(toJson(transfer), options);
  }

  /**
   * Creates up to 8,189 accounts in one request. If any are refused, fails with `Refused`, which contains all results.
   */
  async createAccounts(accounts: readonly NewAccount[], options?: CallOptions): Promise<Created[]> {
    const events = eventsOf("accounts", accounts, (account) => toJson(account, ACCOUNT));
    return this.#createAll("accounts", events, options);
  }

  /**
   * Creates up to 8,189 transfers in one request. If any are refused, fails with `Refused`, which contains all results:
   * the other transfers may have been booked.
   */
  async createTransfers(transfers: readonly NewTransfer[], options?: CallOptions): Promise<Created[]> {
    return this.#createAll("transfers", transfersOf(transfers), options);
  }

  /**
   * Closes a ledger's books, so that subsequent steps can't have an effective time in the closed period. Requires the
   * `account-admin` role.
   */
  async closePeriod({ account, against, ...closing }: Closing, options?: CallOptions): Promise<Created> {
    const event = toJson(closing, CLOSING);
    event.debit_account_id = toDecimal("account", account);
    event.credit_account_id = toDecimal("against", against);
    return this.#createTransfer(withFlag(event, "closing_period"), options);
  }

  /** Creates the transfers atomically, by setting `linked` on all but the last. */
  async chain(transfers: readonly NewTransfer[], options?: CallOptions): Promise<Created[]> {
    const events = transfersOf(transfers);
    const link = (event: EventJson, index: number) => (index < events.length - 1 ? withFlag(event, "linked") : event);
    return this.#createAll("transfers", events.map(link), options);
  }

  /** Creates one transfer, in a batch with those of other calls if that gives the same result. */
  #createTransfer(event: EventJson, options?: CallOptions): Promise<Created> {
    checkedTransfer(event);
    const share = ({ results, logIndex }: CreatedList, offset: number): Share<Created & { logIndex?: bigint }> => {
      const result = results[offset];
      if (succeeded(result)) return { value: { ...result, logIndex, amount: BigInt(event.amount ?? 0) } };
      if (isAtLimit([result])) return SEND_ALONE;
      return { error: new Refused(result.status, "the ledger refused the request") };
    };
    const mayBatch = isBatchable([event]) && isAmountKnown(event);
    const batching = mayBatch ? { kind: TRANSFER_BATCHES, events: [event], share } : undefined;
    const isUrgent = isUrgentTransfer(event);
    return this.#call({ ...createOne("transfers", event), isUrgent, batching }, options);
  }

  /** Creates a list of `accounts` or `transfers`, as `name` says. Fails with `Refused` if any of them is refused. */
  async #createAll(name: Collection, events: EventJson[], options?: CallOptions): Promise<Created[]> {
    const many = createMany(name, events);
    const request = { ...many, parse: (response: unknown) => many.parse(response).results };
    const share = ({ results }: CreatedList, offset: number): Share<Created[]> => {
      const value = results.slice(offset, offset + events.length);
      return isAtLimit(value) ? SEND_ALONE : { value };
    };
    const mayBatch = name === "transfers" && isBatchable(events);
    const batching = mayBatch ? { kind: TRANSFER_BATCHES, events, share } : undefined;
    const ids = events.map(({ id }) => BigInt(id));
    const isUrgent = name === "transfers" && events.some(isUrgentTransfer);
    const results = await this.#call({ request, ids, isUrgent, batching }, options);
    if (!results.every(succeeded)) throw refusalOfList(name, results);
    return results;
  }

  // --- reads

  /** Returns the declarations of the ledgers that the client was granted, in the order of their numbers. */
  async ledgers(options?: CallOptions): Promise<Declaration[]> {
    const parse = (response: unknown) => {
      const { ledgers } = response as { ledgers?: Declaration[] };
      if (!ledgers) throw new TypeError("the ledgers are missing");
      return ledgers;
    };
    return this.#call({ request: { method: "GET", path: `/v1/ledgers?read=${this.#settings.read}`, parse } }, options);
  }

  /** Returns the account with its balances, or `undefined` if it doesn't exist. */
  async getAccount(id: bigint, options?: CallOptions): Promise<Account | undefined> {
    const share = (found: AccountsById) => ({ value: copyOf(found.get(id)) });
    const batching = { kind: this.#lookupBatches, events: [toDecimal("id", id)], share };
    return this.#find({ request: this.#get<Account>("account", id), batching }, options);
  }

  /**
   * Returns the account's posted balance as of a past time (inclusive), or `undefined` if the account didn't exist at
   * that time. A bigint is interpreted as nanoseconds since 1970.
   */
  async getBalanceAt(id: bigint, at: Date | bigint, options?: CallOptions): Promise<BalanceAt | undefined> {
    const parse = (response: unknown) => {
      const { readAt, ...found } = response as BalanceAt & { readAt?: unknown };
      return checkedId(found, id);
    };
    const path = `/v1/accounts/${toDecimal("id", id)}/balance?at=${toTime("at", at)}&read=${this.#settings.read}`;
    return this.#find({ request: { method: "GET", path, parse } }, options);
  }

  /**
   * Returns the transfer, or `undefined`. A not-found result isn't final while a request with this id may still be in
   * progress: to resolve an unknown outcome, retry `createTransfer`.
   */
  async getTransfer(id: bigint, options?: CallOptions): Promise<Transfer | undefined> {
    return this.#find({ request: this.#get<Transfer>("transfer", id) }, options);
  }

  /** Returns up to 8,189 accounts in the order of `ids`. Ids that aren't found are skipped. */
  async lookupAccounts(ids: readonly bigint[], options?: CallOptions): Promise<Account[]> {
    const events = toIds(ids);
    const share = (found: AccountsById) => {
      const accounts = events.map((id) => copyOf(found.get(BigInt(id))));
      return { value: accounts.filter((account) => account !== undefined) };
    };
    const batching = isSmall(events) ? { kind: this.#lookupBatches, events, share } : undefined;
    return this.#call({ request: this.#lookup("accounts", events), batching }, options);
  }

  /** Returns up to 8,189 transfers in the order of `ids`. Ids that aren't found are skipped. */
  async lookupTransfers(ids: readonly bigint[], options?: CallOptions): Promise<Transfer[]> {
    return this.#call({ request: this.#lookup("transfers", toIds(ids)) }, options);
  }

  /** Yields an account's statement: its transfers, each with `balanceAfter`. */
  async *accountTransfers(id: bigint, filter?: AccountFilter, options?: CallOptions): AsyncGenerator<Transfer> {
    const belongs = (transfer: Transfer) => transfer.debitAccountId === id || transfer.creditAccountId === id;
    const path = `/v1/accounts/${toDecimal("id", id)}/transfers`;
    const list = { path, name: "transfers" as const, knownFilters: STATEMENT_FILTERS, belongs };
    yield* this.#lists.records(list, filter, options);
  }

  /** Yields the accounts that match a filter. */
  queryAccounts(filter?: QueryFilter, options?: CallOptions): AsyncGenerator<Account> {
    const list = { path: "/v1/accounts", name: "accounts" as const, knownFilters: QUERY_FILTERS };
    return this.#lists.records(list, filter, options);
  }

  /** Yields the transfers that match a filter. */
  queryTransfers(filter?: QueryFilter, options?: CallOptions): AsyncGenerator<Transfer> {
    const list = { path: "/v1/transfers", name: "transfers" as const, knownFilters: QUERY_FILTERS };
    return this.#lists.records(list, filter, options);
  }

  /**
   * Yields all balance changes after `cursor` (from the beginning by default), in order and without gaps, followed by
   * new changes as they occur. A page is yielded at least every `waitMs`, even if it is empty. After an error, call
   * this again with the last page's `cursor`, unless the error is `HistoryChanged`.
   */
  async *events(cursor = "0-0", options: EventsOptions = {}): AsyncGenerator<Events> {
    yield* this.#lists.events(cursor, options);
  }

  /** Returns the request that reads one record. */
  #get<Found extends Account | Transfer>(name: "account" | "transfer", id: bigint): Request<Found> {
    const parse = (response: unknown) => {
      // What became of a transfer is beside the record in the response.
      const { [name]: record, readAt, ...outcome } = response as Record<string, unknown>;
      return { ...outcome, ...checkedId(record as Found, id) };
    };
    return { method: "GET", path: `/v1/${name}s/${toDecimal("id", id)}?read=${this.#settings.read}`, parse };
  }

  /** Reads one record, and resolves to `undefined` if a node reports that the record doesn't exist. */
  async #find<Found>(call: NewCall<Found | undefined>, options?: CallOptions): Promise<Found | undefined> {
    try {
      return await this.#call(call, options);
    } catch (error) {
      if (error instanceof Absent) return undefined;
      throw error;
    }
  }

  #lookup<Name extends Collection>(name: Name, ids: string[]): Request<Records[Name][]> {
    const parse = (response: unknown) => {
      const records = (response as Page<Name>)[name];
      const asked = new Set(ids.map(BigInt));
      if (!records.every(({ id }) => asked.has(id))) throw new TypeError("the records belong to a different request");
      return records;
    };
    return { method: "POST", path: `/v1/${name}/lookup?read=${this.#settings.read}`, body: { ids }, parse };
  }

  /** Returns the request for a batch of lookups. Its result maps each id that was found to its account. */
  #lookupBatch(ids: string[]): Request<AccountsById> {
    const request = this.#lookup("accounts", ids);
    const parse = (response: unknown) => {
      const accounts = request.parse(response);
      return new Map(accounts.map((account) => [account.id, account]));
    };
    return { ...request, parse };
  }
}

const variable = (name: string) => environment[name] || undefined;
const succeeded = ({ status }: Created) => status === Status.CREATED || status === Status.EXISTS;
const has = (event: EventJson, flag: TransferFlag) => event.flags?.includes(flag) ?? false;
const resolvesHold = (event: EventJson) => has(event, "post_pending_transfer") || has(event, "void_pending_transfer");
const isControl = (event: EventJson) => CONTROL_FLAGS.some((flag) => has(event, flag));
const isUrgentTransfer = (event: EventJson) => resolvesHold(event) || isControl(event);
const isSmall = (events: unknown[]) => events.length <= BATCHED_EVENTS_MAX;
const transfersOf = (list: unknown) => eventsOf("transfers", list, (transfer) => checkedTransfer(toJson(transfer)));
const toIds = (ids: unknown) => listOf("ids", ids).map((id) => toDecimal("ids", id));

function withFlag(event: EventJson, flag: TransferFlag): EventJson {
  return has(event, flag) ? event : { ...event, flags: [...(event.flags ?? []), flag] };
}

/** Returns a copy of an account, because several calls of one batch may ask for the same account. */
function copyOf(account: Account | undefined): Account | undefined {
  if (!account) return undefined;
  return { ...account, flags: account.flags?.slice() };
}

/** Returns the error of a list of which at least one event was refused. */
function refusalOfList(name: Collection, results: Created[]): Refused {
  const refused = results.filter((result) => !succeeded(result));
  // In a chain, only one event has a reason of its own.
  const first = refused.find(({ status }) => status !== Status.LINKED_EVENT_FAILED) ?? refused[0];
  let message = `${refused.length} of ${results.length} ${name} refused; `;
  if (refused.length < results.length) {
    message += "the others are in the ledger and must not be resent under new ids; ";
  }
  message += `this status is for ${name}[${results.indexOf(first)}]`;
  return new Refused(first.status, message, results);
}

/** Returns whether a call's transfers have the same outcome in a batch as in a request of their own. */
function isBatchable(events: EventJson[]): boolean {
  // A node admits a request first if it only resolves holds. A batch would lose that priority.
  if (events.every(resolvesHold)) return false;

  // A node admits a control transfer first too, and exempts a single one from limits.
  if (events.some(isControl)) return false;

  // A request's events are all imported, or none is.
  if (events.some((event) => has(event, "imported"))) return false;

  // Near a quota, another call's hold can take the room of a hold with a timeout. The call must then be sent again,
  // which is possible only if it was refused as a whole, as a single chain is.
  const isOneChain = events.slice(0, -1).every((event) => has(event, "linked"));
  const hasTimedHold = events.some((event) => has(event, "pending") && (event.timeout ?? 0) > 0);
  if (hasTimedHold && !isOneChain) return false;

  // An open chain would include the next call's transfer.
  const isChainOpen = has(events[events.length - 1], "linked");
  return isSmall(events) && !isChainOpen;
}

/** Returns whether a transfer moves the amount of its request. The results of a batch have no amounts. */
function isAmountKnown(event: EventJson): boolean {
  if (has(event, "refund")) return event.amount !== `${ALL}`;
  return !has(event, "balancing_debit") && !has(event, "balancing_credit");
}

/**
 * Returns whether a limit refused every event of a call, directly or through the event's chain. Such a call is sent
 * again singly, because the other calls of its batch may have taken room that they didn't use.
 */
function isAtLimit(results: Created[]): boolean {
  const own = results.filter(({ status }) => status !== Status.LINKED_EVENT_FAILED);
  return own.length > 0 && own.every(({ status }) => AT_LIMIT.includes(status));
}

/** Returns the request that creates one record, and a list with the record's id. */
function createOne(name: Collection, { id: idText, ...body }: EventJson): NewCall<Created> {
  const id = BigInt(idText);
  const parse = (response: unknown) => {
    const created = checkedId(response as Created, id);
    if (!succeeded(created)) throw new TypeError(`the status is ${created.status}`);
    return created;
  };
  return { request: { method: "PUT", path: `/v1/${name}/${idText}`, body, parse }, ids: [id] };
}

/** Returns the request that creates a list of records. */
function createMany(name: Collection, events: EventJson[]): Request<CreatedList> {
  const isOwn = ({ id, status }: Created, index: number) =>
    id === BigInt(events[index].id) && typeof status === "string";
  const parse = (response: unknown) => {
    const { results, logIndex } = response as CreatedList;
    if (results.length !== events.length || !results.every(isOwn)) {
      throw new TypeError("the results belong to a different request");
    }
    return { results, logIndex };
  };
  return { method: "POST", path: `/v1/${name}`, body: { [name]: events }, parse };
}

/** Returns a record of a response. Throws unless it has the id that the request named. */
function checkedId<Found extends { id: bigint }>(record: Found, id: bigint): Found {
  if (record.id !== id) throw new TypeError(`the response is for id ${record.id}`);
  return record;
}

/** Converts each record of a list. An error names the element as a node does, such as `transfers[2].amount`. */
function eventsOf(name: Collection, list: unknown, convert: (record: unknown) => EventJson): EventJson[] {
  return listOf(name, list).map((record, index) => {
    try {
      return convert(record);
    } catch (error) {
      if (!(error instanceof InvalidRequest && error.field)) throw error;
      const reason = error.message.replace(`invalid request: ${error.field}: `, "");
      throw new InvalidRequest(`${name}[${index}].${error.field}`, reason);
    }
  });
}

function listOf(name: string, list: unknown): unknown[] {
  if (!Array.isArray(list)) throw new InvalidRequest(name, "must be an array");
  if (list.length === 0) throw new InvalidRequest(name, `is empty, but must have 1 to ${PAGE_MAX} elements`);
  if (list.length > PAGE_MAX) {
    throw new InvalidRequest(name, `has ${list.length} elements, but the maximum is ${PAGE_MAX}`);
  }
  return Array.from<unknown>(list); // `map` would skip holes
}
