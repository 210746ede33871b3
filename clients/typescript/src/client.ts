// The calls of a client: checks their arguments, makes their requests, and decides which of them may be batched.
//
// Not here: batching and deadlines (queue.js), retries (cluster.js), the documentation of the calls (index.d.ts).

import { Absent, Cluster } from "./cluster.js";
import { InvalidRequest, Refused } from "./errors.js";
import { IdGenerator } from "./ids.js";
import { BATCHED_EVENTS_MAX, BATCH_EVENTS_MAX, Queue, SEND_ALONE } from "./queue.js";
import { ALL, CLOSING, REFUND, checkedTransfer, refuseUnknown, toDecimal, toJson, toQuery, toTime } from "./records.js";
import { ACCOUNT, AT_LIMIT, Status } from "./schema.js";
import { Transactions } from "./transactions.js";

// The most records of one request or response.
const PAGE_MAX = 8189;
// The greatest value of a setting. As milliseconds it is about 12 days; a timer of twice that would fire at once.
const SETTING_MAX = 2 ** 30;
const CONTROL_FLAGS = ["freezing", "unfreezing", "setting_limit", "closing_period"];
const TRANSFER_BATCHES = { eventsMax: BATCH_EVENTS_MAX, request: (events) => createMany("transfers", events) };

export class Client {
  #settings;
  #cluster;
  #queue;
  #ids = new IdGenerator();
  #lookupBatches = { eventsMax: BATCH_EVENTS_MAX, request: (ids) => this.#lookupBatch(ids) };

  constructor(nodes, settings = {}) {
    const {
      ca,
      certificate,
      key,
      token,
      tokenFile,
      readToken,
      readTokenFile,
      clusterId,
      readEndpoints = [],
      timeoutMs = 10_000,
      attemptTimeoutMs = 2_000,
      read = "linearizable",
      batching = true,
      batchesMax = 2,
      connectionsMax = 16,
      queueMax = 10_000,
      ...unknown
    } = settings;
    refuseUnknown(unknown);
    checkDuration("timeoutMs", timeoutMs);
    checkDuration("attemptTimeoutMs", attemptTimeoutMs);
    checkWhole({ batchesMax, connectionsMax }, 1);
    checkWhole({ queueMax }, 0);
    if (typeof batching !== "boolean") throw new InvalidRequest("batching", "must be true or false");
    if (!/^[\w.]+$/.test(read)) throw new InvalidRequest("read", "must be linearizable, local, or such as 500ms");
    this.#settings = { timeoutMs, attemptTimeoutMs, read, batching, batchesMax, connectionsMax, queueMax };
    const access = { ca, certificate, key, token, tokenFile, readToken, readTokenFile, clusterId, readEndpoints };
    this.#cluster = new Cluster(nodes, access, this.#settings);
    this.#queue = new Queue(this.#cluster, this.#settings);
  }

  close() {
    this.#queue.close();
    this.#cluster.close();
  }

  nextId() {
    return this.#ids.next();
  }

  transactions(ledger) {
    return new Transactions(ledger, this.#settings.read, (call, options) => this.#call(call, options));
  }

  #call(call, { timeoutMs = this.#settings.timeoutMs, signal, ...unknown } = {}) {
    refuseUnknown(unknown);
    checkDuration("timeoutMs", timeoutMs);
    return this.#queue.call(call, { timeoutMs, signal });
  }

  // --- writes

  async createAccount(account, options) {
    return this.#call(createOne("accounts", toJson(account, ACCOUNT)), options);
  }

  async createTransfer(transfer, options) {
    return this.#createTransfer(toJson(transfer), options);
  }

  async createAccounts(accounts, options) {
    const events = eventsOf("accounts", accounts, (account) => toJson(account, ACCOUNT));
    return this.#createAll("accounts", events, options);
  }

  async createTransfers(transfers, options) {
    return this.#createAll("transfers", transfersOf(transfers), options);
  }

  async hold(transfer, options) {
    return this.#createTransfer(withFlag(toJson(transfer), "pending"), options);
  }

  async post(transfer, options) {
    const event = toJson(transfer);
    // `amount: undefined` is a mistake more often than a wish to take everything.
    event.amount = toDecimal("amount", "amount" in transfer ? transfer.amount : ALL);
    return this.#createTransfer(withFlag(event, "post_pending_transfer"), options);
  }

  async void(transfer, options) {
    return this.#createTransfer(withFlag(toJson(transfer), "void_pending_transfer"), options);
  }

  async refund(refund, options) {
    const event = toJson(refund, REFUND);
    if (!event.original_id) throw new InvalidRequest("original_id", "is missing");
    if (!event.amount) throw new InvalidRequest("amount", "is missing; to refund all that is left, pass ALL");
    return this.#createTransfer(withFlag(event, "refund"), options);
  }

  async closePeriod({ account, against, ...closing }, options) {
    const event = toJson(closing, CLOSING);
    event.debit_account_id = toDecimal("account", account);
    event.credit_account_id = toDecimal("against", against);
    return this.#createTransfer(withFlag(event, "closing_period"), options);
  }

  async chain(transfers, options) {
    const events = transfersOf(transfers);
    const link = (event, index) => (index < events.length - 1 ? withFlag(event, "linked") : event);
    return this.#createAll("transfers", events.map(link), options);
  }

  /** Creates one transfer, in a batch with those of other calls if that gives the same result. */
  #createTransfer(event, options) {
    checkedTransfer(event);
    const share = ({ results, logIndex }, offset) => {
      const result = results[offset];
      if (succeeded(result)) return { value: { ...result, logIndex, amount: BigInt(event.amount ?? 0) } };
      if (isAtLimit([result])) return SEND_ALONE;
      return { error: new Refused(result.status, "the rules of the ledger refuse it") };
    };
    const batchKind = isBatchable([event]) && isAmountKnown(event) ? TRANSFER_BATCHES : undefined;
    const isUrgent = isUrgentTransfer(event);
    return this.#call({ ...createOne("transfers", event), isUrgent, batchKind, events: [event], share }, options);
  }

  /** Creates a list of `accounts` or `transfers`, as `name` says. Fails with `Refused` if any of them is refused. */
  async #createAll(name, events, options) {
    const many = createMany(name, events);
    const request = { ...many, parse: (response) => many.parse(response).results };
    const share = ({ results }, offset) => {
      const value = results.slice(offset, offset + events.length);
      return isAtLimit(value) ? SEND_ALONE : { value };
    };
    const batchKind = name === "transfers" && isBatchable(events) ? TRANSFER_BATCHES : undefined;
    const ids = events.map(({ id }) => BigInt(id));
    const isUrgent = name === "transfers" && events.some(isUrgentTransfer);
    const results = await this.#call({ request, ids, isUrgent, batchKind, events, share }, options);
    if (!results.every(succeeded)) throw refusalOfList(name, results);
    return results;
  }

  // --- reads

  async getAccount(id, options) {
    const share = (found) => ({ value: copyOf(found.get(id)) });
    const batching = { batchKind: this.#lookupBatches, events: [toDecimal("id", id)], share };
    return this.#get("account", id, options, batching);
  }

  async getBalanceAt(id, at, options) {
    const parse = ({ readAt, ...found }) => checkedId(found, id);
    const path = `/v1/accounts/${toDecimal("id", id)}/balance?at=${toTime("at", at)}&read=${this.#settings.read}`;
    return this.#find(path, parse, options);
  }

  getTransfer(id, options) {
    return this.#get("transfer", id, options);
  }

  async lookupAccounts(ids, options) {
    const events = toIds(ids);
    const share = (found) => {
      const foundIds = events.map(BigInt).filter((id) => found.has(id));
      return { value: foundIds.map((id) => copyOf(found.get(id))) };
    };
    const batchKind = isSmall(events) ? this.#lookupBatches : undefined;
    return this.#call({ request: this.#lookup("accounts", events), batchKind, events, share }, options);
  }

  async lookupTransfers(ids, options) {
    return this.#call({ request: this.#lookup("transfers", toIds(ids)) }, options);
  }

  async *accountTransfers(id, filter, options) {
    const belongs = (transfer) => transfer.debitAccountId === id || transfer.creditAccountId === id;
    yield* this.#list(`/v1/accounts/${toDecimal("id", id)}/transfers`, "transfers", filter, options, belongs);
  }

  queryAccounts(filter, options) {
    return this.#list("/v1/accounts", "accounts", filter, options);
  }

  queryTransfers(filter, options) {
    return this.#list("/v1/transfers", "transfers", filter, options);
  }

  async *events(cursor = "0-0", { after, ledger, waitMs = 10_000, ...options } = {}) {
    checkWhole({ waitMs }, 0);
    if (!hasCursor({ cursor })) throw new InvalidRequest("cursor", 'must be that of a page or an event, or "0-0"');
    const parse = (page) => {
      if (![page, ...page.events].every(hasCursor)) throw new TypeError("the cursor is missing");
      for (const event of page.events) checkHasId(event.transfer);
      return { events: page.events, cursor: page.cursor, hasMore: page.hasMore };
    };
    while (true) {
      const query = new URLSearchParams(toQuery({ cursor, after, ledger }));
      const path = `/v1/events?${query}&wait=${waitMs}ms&read=${this.#settings.read}`;
      const page = await this.#call({ request: { method: "GET", path, parse, waitMs } }, options);
      yield page;
      cursor = page.cursor;
    }
  }

  async #get(name, id, options, batching) {
    // What became of a transfer is beside the record in the response.
    const parse = ({ [name]: record, readAt, ...outcome }) => ({ ...outcome, ...checkedId(record, id) });
    return this.#find(`/v1/${name}s/${toDecimal("id", id)}?read=${this.#settings.read}`, parse, options, batching);
  }

  /** Reads one record, and resolves to `undefined` if a node reports that the record doesn't exist. */
  async #find(path, parse, options, batching) {
    try {
      return await this.#call({ request: { method: "GET", path, parse }, ...batching }, options);
    } catch (error) {
      if (error instanceof Absent) return undefined;
      throw error;
    }
  }

  #lookup(name, ids) {
    const parse = (response) => {
      const asked = new Set(ids.map(BigInt));
      if (!response[name].every(({ id }) => asked.has(id))) throw new TypeError("the records are of another request");
      return response[name];
    };
    return { method: "POST", path: `/v1/${name}/lookup?read=${this.#settings.read}`, body: { ids }, parse };
  }

  /** Returns the request for a batch of lookups. Its result maps each id that was found to its account. */
  #lookupBatch(ids) {
    const request = this.#lookup("accounts", ids);
    const parse = (response) => {
      const accounts = request.parse(response);
      return new Map(accounts.map((account) => [account.id, account]));
    };
    return { ...request, parse };
  }

  /**
   * Yields up to `filter.limit` records of a list, and requests each page when it is needed. `name` is the field that
   * holds a page's records. `belongs` tells whether a record can be in this list, which exposes a wrong response.
   */
  async *#list(path, name, filter = {}, options, belongs = () => true) {
    const parse = (page) => {
      if (page.next && !page.next.startsWith(`${path}?`)) throw new TypeError("the next page is of another list");
      if (!page[name].every(belongs)) throw new TypeError("the records are of another list");
      for (const record of page[name]) checkHasId(record);
      return { records: page[name], next: page.next };
    };
    const query = new URLSearchParams([...Object.entries(toQuery(filter)), ["read", this.#settings.read]]);
    if (filter.limit > PAGE_MAX) query.set("limit", PAGE_MAX);

    let remaining = filter.limit ?? Infinity;
    let next = `${path}?${query}`;
    while (next) {
      const page = await this.#call({ request: { method: "GET", path: next, parse } }, options);
      for (const record of page.records) {
        if (remaining > 0) yield record;
        remaining -= 1;
        if (remaining <= 0) return;
      }
      next = page.next;
    }
  }
}

const hasCursor = ({ cursor }) => typeof cursor === "string" && cursor !== "";
const succeeded = ({ status }) => status === Status.CREATED || status === Status.EXISTS;
const has = (event, flag) => event.flags?.includes(flag);
const withFlag = (event, flag) => (has(event, flag) ? event : { ...event, flags: [...(event.flags ?? []), flag] });
const resolvesHold = (event) => has(event, "post_pending_transfer") || has(event, "void_pending_transfer");
const isControl = (event) => CONTROL_FLAGS.some((flag) => has(event, flag));
const isUrgentTransfer = (event) => resolvesHold(event) || isControl(event);
const isSmall = (events) => events.length <= BATCHED_EVENTS_MAX;
const transfersOf = (list) => eventsOf("transfers", list, (transfer) => checkedTransfer(toJson(transfer)));
const toIds = (ids) => listOf("ids", ids).map((id) => toDecimal("ids", id));

/** Returns a copy of an account, because several calls of one batch may ask for the same account. */
function copyOf(account) {
  if (!account) return undefined;
  return { ...account, flags: account.flags?.slice() };
}

/** Returns the error of a list of which at least one event was refused. */
function refusalOfList(name, results) {
  const refused = results.filter((result) => !succeeded(result));
  // In a chain, only one event has a reason of its own.
  const first = refused.find(({ status }) => status !== Status.LINKED_EVENT_FAILED) ?? refused[0];
  let message = `${refused.length} of ${results.length} ${name} refused; `;
  if (refused.length < results.length) {
    message += "the others are in the ledger and must not be made again under new ids; ";
  }
  message += `this status is of ${name}[${results.indexOf(first)}]`;
  return new Refused(first.status, message, results);
}

/** Returns whether a call's transfers have the same outcome in a batch as in a request of their own. */
function isBatchable(events) {
  // A node admits a request first if it only resolves holds. A batch would lose that priority.
  if (events.every(resolvesHold)) return false;

  // A node admits a control transfer first too, and exempts a single one from limits.
  if (events.some(isControl)) return false;

  // A request's events are all imported, or none is.
  if (events.some((event) => has(event, "imported"))) return false;

  // Near a quota, another call's hold can take the room of a hold with a timeout. The call must then be sent again,
  // which is possible only if it was refused as a whole, as a single chain is.
  const isOneChain = events.slice(0, -1).every((event) => has(event, "linked"));
  const hasTimedHold = events.some((event) => has(event, "pending") && event.timeout > 0);
  if (hasTimedHold && !isOneChain) return false;

  // An open chain would include the next call's transfer.
  return isSmall(events) && !has(events.at(-1), "linked");
}

/** Returns whether a transfer moves the amount of its request. The results of a batch have no amounts. */
function isAmountKnown(event) {
  if (has(event, "refund")) return event.amount !== `${ALL}`;
  return !has(event, "balancing_debit") && !has(event, "balancing_credit");
}

/**
 * Returns whether a limit refused every event of a call, directly or through the event's chain. Such a call is sent
 * again singly, because the other calls of its batch may have taken room that they didn't use.
 */
function isAtLimit(results) {
  const own = results.filter(({ status }) => status !== Status.LINKED_EVENT_FAILED);
  return own.length > 0 && own.every(({ status }) => AT_LIMIT.includes(status));
}

/** Returns the request that creates one record, and a list with the record's id. */
function createOne(name, { id: idText, ...body }) {
  const id = BigInt(idText);
  const parse = (response) => {
    const created = checkedId(response, id);
    if (!succeeded(created)) throw new TypeError(`the status is ${created.status}`);
    return created;
  };
  return { request: { method: "PUT", path: `/v1/${name}/${idText}`, body, parse }, ids: [id] };
}

/** Returns the request that creates a list of records. */
function createMany(name, events) {
  const isOwn = ({ id, status }, index) => id === BigInt(events[index].id) && typeof status === "string";
  const parse = (response) => {
    const { results } = response;
    if (results.length !== events.length || !results.every(isOwn)) {
      throw new TypeError("the results are of another request");
    }
    return response;
  };
  return { method: "POST", path: `/v1/${name}`, body: { [name]: events }, parse };
}

/** Returns a record of a response. Throws unless it has the id that the request named. */
function checkedId(record, id) {
  if (record.id !== id) throw new TypeError(`the response is about the id ${record.id}`);
  return record;
}

/** Throws if a record of a response has no id, which shows that the response isn't a node's. */
function checkHasId(record) {
  if (typeof record.id !== "bigint") throw new TypeError("the id is missing");
}

/** Converts each record of a list. An error names the element as a node does, such as `transfers[2].amount`. */
function eventsOf(name, list, convert) {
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

function listOf(name, list) {
  if (!Array.isArray(list)) throw new InvalidRequest(name, "must be an array");
  if (list.length === 0) throw new InvalidRequest(name, `holds none; 1 to ${PAGE_MAX} are allowed`);
  if (list.length > PAGE_MAX) throw new InvalidRequest(name, `has ${list.length} elements; the most are ${PAGE_MAX}`);
  return [...list]; // `map` would skip holes
}

function checkDuration(name, value) {
  if (!(Number.isFinite(value) && value > 0 && value <= SETTING_MAX)) {
    throw new InvalidRequest(name, "must be a number above 0, up to 2^30");
  }
}

function checkWhole(values, least) {
  for (const [name, value] of Object.entries(values)) {
    if (!(Number.isInteger(value) && value >= least && value <= SETTING_MAX)) {
      throw new InvalidRequest(name, `must be a whole number from ${least} to 2^30`);
    }
  }
}
