// The types of the client and its errors. Those of the records are generated, in types.d.ts.

import type {
  Account, BalanceAt, Created, Events, NewAccount, NewTransfer, StepResult as StepResultFields, Transaction, Transfer,
} from "./types.js";

export * from "./types.js";

/** The amount that posts, captures or refunds all that is left, or pays all that sources can give: 2^128 - 1. */
export const ALL: bigint;

/** What the calls below take of a transfer, beside their own fields. */
export type Details = Omit<
  NewTransfer,
  "debitAccountId" | "creditAccountId" | "amount" | "pendingId" | "originalId" | "limit" | "timeout" | "timestamp"
  | "closedUntil"
>;

export interface Hold extends Details {
  debitAccountId: bigint;
  creditAccountId: bigint;
  amount: bigint;
  ledger: number;
  code: number;
  /** The seconds until the hold expires. By default it never does. */
  timeout?: number;
}

export interface Void extends Details {
  /** The id of the hold. */
  pendingId: bigint;
  ledger: number;
}

export interface Post extends Void {
  /** The amount to post, `ALL` if left out; `undefined` is refused. The rest of the hold is released. */
  amount?: bigint;
}

export interface Refund extends Details {
  /** The id of a single-phase transfer, or of a post. */
  originalId: bigint;
  ledger: number;
  /** The amount to pay back. `ALL` means all that isn't refunded yet. */
  amount: bigint;
}

export interface Closing extends Details {
  /** The past time up to which the books are closed, inclusive. A bigint is nanoseconds since 1970. */
  closedUntil: Date | bigint;
  /** `account` and `against` are any two accounts of the ledger, whose statements show the transfer. */
  account: bigint;
  against: bigint;
  ledger: number;
  code: number;
}

/**
 * A part of a payment that can be refunded alone. The sources pay `to`, which pays the splits and keeps the rest. Only
 * the capture of a held item may leave out `code`, `sources` and `to`.
 */
export interface Item {
  /** The name is unique within the step, and empty if left out. */
  name?: string;
  /** `ALL` takes all that is held for the item, and all that its sources can give. */
  amount: bigint;
  /** The code of the legs from the sources. */
  code?: number;
  /** The accounts that pay, in order. In the capture of a held item, they pay only what exceeds the hold. */
  sources?: readonly Source[];
  /** The account that the sources pay. */
  to?: bigint;
  /** The accounts that `to` pays. A hold has none. */
  splits?: readonly Split[];
}

/** An account that pays for an item. It gives what the sources before it have left unpaid, within its bounds. */
export interface Source {
  accountId: bigint;
  /** The most that the account gives. */
  max?: bigint;
  /** Whether the account gives at most its available balance, and leaves the rest to the next source. */
  upToBalance?: boolean;
}

/** An account that gets a part of an item. A split has exactly one of `amount`, `share` and `rest`. */
export interface Split {
  accountId: bigint;
  /** The code of the split's leg. */
  code: number;
  amount?: bigint;
  /** A fraction of the item's amount, such as `"19/119"`. The ledger rounds the product down. */
  share?: string;
  /** Whether the account gets what the other splits leave. Only the last split may take the rest. */
  rest?: boolean;
}

export interface StepOptions extends CallOptions {
  /** The attempt is 1 if left out. A refusal's `nextAttempt` has a refused step decided again. */
  attempt?: number;
  /** Each leg gets the reference and the memo. */
  reference?: string;
  memo?: string;
}

export interface PostingOptions extends StepOptions {
  /** The past time at which the step counts in reports. A bigint is nanoseconds since 1970. */
  effectiveAt?: Date | bigint;
}

export interface HoldOptions extends StepOptions {
  /** The seconds until the hold expires. By default it never does. */
  timeout?: number;
}

/** The result of one step of a transaction. */
export interface StepResult extends StepResultFields {
  /** The amount that the step has paid, held, captured, released or refunded, by the name of each item. */
  amounts: Record<string, bigint>;
}

/**
 * The transactions of one ledger. Each step is booked whole or not at all, and is safe to repeat. A step fails with
 * `StepRefused` if the ledger refuses it, and with `AlreadyBooked` if an earlier call booked it with other arguments.
 */
export interface Transactions {
  /** Moves the items' money at once. The id is the application's own, and is unique within the ledger. */
  pay(transactionId: string, items: readonly Item[], options?: PostingOptions): Promise<StepResult>;
  /** Reserves the items' money. Fails with `HoldEnded` if the transaction is voided or has expired. */
  hold(transactionId: string, items: readonly Item[], options?: HoldOptions): Promise<StepResult>;
  /** Posts a hold. `items` is `ALL`, or names every held item with its final amount, and may add new items. */
  capture(transactionId: string, items: readonly Item[] | typeof ALL, options?: PostingOptions): Promise<StepResult>;
  /** Releases a hold. If no payment or hold is booked yet, makes sure that none ever will be. */
  void(transactionId: string, options?: StepOptions): Promise<StepResult>;
  /**
   * Returns money of a payment or a capture. The refund's id is unique within the transaction. `amounts` has the amount
   * for each item's name. `ALL`, for one amount or for all items, means all that is left.
   */
  refund(
    transactionId: string, refundId: string, amounts: Record<string, bigint> | typeof ALL, options?: PostingOptions,
  ): Promise<StepResult>;
  /**
   * Returns the transaction with all its steps, or `undefined` if it was never paid, held or voided. Its absence isn't
   * final while a step may be in progress: only that step or a void resolves an unknown outcome.
   */
  get(transactionId: string, options?: CallOptions): Promise<Transaction | undefined>;
}

export interface EventsOptions extends CallOptions {
  /** Selects the events and chains that begin after this time. Continue a read by its cursor, never by a time. */
  after?: bigint | Date;
  ledger?: number;
  /** The longest wait for an event; 10,000 if left out. */
  waitMs?: number;
}

export interface Settings {
  /** The token goes with each request. It is refused for `http://`. */
  token?: string;
  /** The path of a file, in place of `token`. The file is read again when it changes. Browsers refuse it. */
  tokenFile?: string;
  /** The cluster's own authority, and a client certificate with its key, as PEM. Browsers can't use them. */
  ca?: string | Uint8Array;
  certificate?: string | Uint8Array;
  key?: string | Uint8Array;
  /** The only cluster that the client may use. If left out, it is that of the first node that responds. */
  clusterId?: string;
  /** The addresses of read replicas. A read goes there first, and after any failure to the other nodes. */
  readEndpoints?: string | readonly string[];
  /** A reader's token for `readEndpoints`, which never get `token`. It is required if both are given. */
  readToken?: string;
  /** The path of a file, in place of `readToken`. The file is read like `tokenFile`. */
  readTokenFile?: string;
  /** How long a call may take, with its time in the queue and its retries: 10,000 if left out. */
  timeoutMs?: number;
  /** How long each attempt may take: 2,000 if left out. */
  attemptTimeoutMs?: number;
  /** The consistency of reads: `linearizable` (the default), `local`, or the greatest staleness, such as `500ms`. */
  read?: string;
  /** Whether concurrent steps, transfers or lookups of accounts share requests: true if left out. */
  batching?: boolean;
  /** The most batched requests in flight, separately for each kind of call: 2 if left out. */
  batchesMax?: number;
  /** The most requests in flight, and connections to each node, long polls aside: 16 if left out. */
  connectionsMax?: number;
  /**
   * The most calls that wait to be sent or for a retry; more fail with `Overloaded`. 10,000 if left out. The limit is
   * twice as high for captures, posts, voids and control transfers.
   */
  queueMax?: number;
}

export interface CallOptions {
  /** A write that is aborted after it was sent fails with `OutcomeUnknown`, anything else with the signal's reason. */
  signal?: AbortSignal;
  /** This timeout replaces the client's. It includes the time in the queue; in a list, it is that of each page. */
  timeoutMs?: number;
}

export interface AccountFilter {
  /** `since` and `until` bound the records' timestamps. A bigint is nanoseconds since 1970. */
  since?: Date | bigint;
  until?: Date | bigint;
  /** The most records; all if left out. */
  limit?: number;
  /** Whether the newest record comes first. */
  reversed?: boolean;
  /** Selects the account's debits or its credits; both if left out. */
  side?: "debit" | "credit";
  /** Selects only freezes, unfreezes, new limits and closed periods. */
  control?: boolean;
}

export interface QueryFilter extends Omit<AccountFilter, "side" | "control"> {
  /** Selects the records with exactly this reference, which is indexed. */
  reference?: string;
  ledger?: number;
  code?: number;
  userData128?: bigint;
  userData64?: bigint;
  userData32?: number;
}

/** A client of one cluster. All calls may fail with the errors below. */
export class Client {
  /** `nodes`: host:port of each node's `listen.api`; the first is preferred. `http://host:port` is plain text. */
  constructor(nodes: string | readonly string[], settings?: Settings);
  /** Closes the connections. Writes that were sent fail with `OutcomeUnknown`, all other calls with `Unavailable`. */
  close(): void;
  /** Returns a new id for an account or a transfer, above this client's earlier ones. Store it before use. */
  nextId(): bigint;
  /** Returns the calls that pay, hold, capture, void, refund and read the transactions of a ledger. */
  transactions(ledger: number): Transactions;

  /** Creates an account, or finds that it exists. */
  createAccount(account: NewAccount, options?: CallOptions): Promise<Created>;
  /** Makes a transfer, or finds that it was made: when this resolves, it is in the ledger, once. */
  createTransfer(transfer: NewTransfer, options?: CallOptions): Promise<Created>;
  /** Creates up to 8,189 accounts with one request. If any is refused, fails with `Refused` and all results. */
  createAccounts(accounts: readonly NewAccount[], options?: CallOptions): Promise<Created[]>;
  /**
   * Makes up to 8,189 transfers with one request. If any is refused, fails with `Refused` and all results: the others
   * may be in the ledger.
   */
  createTransfers(transfers: readonly NewTransfer[], options?: CallOptions): Promise<Created[]>;

  /** Reserves an amount until it is posted or voided, or expires. */
  hold(hold: Hold, options?: CallOptions): Promise<Created>;
  /** Transfers what a hold has reserved, or a part of it. */
  post(post: Post, options?: CallOptions): Promise<Created>;
  /** Releases what a hold has reserved. */
  void(release: Void, options?: CallOptions): Promise<Created>;
  /** Pays back a transfer, or a part of it. All its refunds together never exceed its amount. */
  refund(refund: Refund, options?: CallOptions): Promise<Created>;
  /** Closes a ledger's books: no later step can be effective in the closed period. Needs the role `controller`. */
  closePeriod(closing: Closing, options?: CallOptions): Promise<Created>;
  /** Makes all of the transfers or none: sets `linked` on all but the last. */
  chain(transfers: readonly NewTransfer[], options?: CallOptions): Promise<Created[]>;

  /** Returns the account with its balances, or `undefined` if it doesn't exist. */
  getAccount(id: bigint, options?: CallOptions): Promise<Account | undefined>;
  /**
   * Returns the account's posted balance as of a past time, inclusive, or `undefined` if the account didn't exist then.
   * A bigint is nanoseconds since 1970.
   */
  getBalanceAt(id: bigint, at: Date | bigint, options?: CallOptions): Promise<BalanceAt | undefined>;
  /**
   * Returns the transfer, or `undefined`. Its absence isn't final while a request with this id may be in progress: only
   * `createTransfer` resolves an unknown outcome.
   */
  getTransfer(id: bigint, options?: CallOptions): Promise<Transfer | undefined>;
  /** Returns up to 8,189 accounts in the order of `ids`, without those that don't exist. */
  lookupAccounts(ids: readonly bigint[], options?: CallOptions): Promise<Account[]>;
  /** Returns up to 8,189 transfers in the order of `ids`, without those that don't exist. */
  lookupTransfers(ids: readonly bigint[], options?: CallOptions): Promise<Transfer[]>;
  /** Yields an account's statement: its transfers, each with `balanceAfter`. */
  accountTransfers(id: bigint, filter?: AccountFilter, options?: CallOptions): AsyncGenerator<Transfer>;
  queryAccounts(filter?: QueryFilter, options?: CallOptions): AsyncGenerator<Account>;
  queryTransfers(filter?: QueryFilter, options?: CallOptions): AsyncGenerator<Transfer>;

  /**
   * Yields all changes of balances after `cursor` (by default from the start), in order and without gaps, and then new
   * ones as they happen. A page comes at least every `waitMs`, perhaps without events. After an error, call this again
   * with the last page's `cursor`, unless the error is `HistoryChanged`.
   */
  events(cursor?: string, options?: EventsOptions): AsyncGenerator<Events>;
}

/** Generates time-ordered ids. `clock` returns milliseconds since 1970, and `randomness` returns random bytes. */
export class IdGenerator {
  constructor(clock?: () => number, randomness?: (count: number) => ArrayLike<number>);
  next(): bigint;
}

/**
 * Returns the id of the account that an application calls `key`, such as `rider:1`, in every library alike.
 *
 * Without the secret, no other client can predict the id and take it first. The secret must have at least 16 random
 * bytes, and must never change. In a browser the secret would be public, so this function throws there.
 */
export function accountId(secret: Uint8Array, ledger: number, key: string): bigint;

/** The base of all errors of a call, divided by what the caller can do next. */
export class JangbuError extends Error {}

/** The request is malformed, and nothing was done. Correct `field`; a retry is useless. */
export class InvalidRequest extends JangbuError {
  readonly field: string;
}

/**
 * The credentials or a limit of the cluster don't allow the call, and nothing was done. `reason` is one of
 * docs/security.md, or `WRONG_CLUSTER` if a node belongs to another cluster than the client.
 */
export class NotAllowed extends JangbuError {
  readonly reason: string;
}

/**
 * The rules of the ledger refuse the call. `status` is the first reason, as in docs/reference/ledger.md. If the call
 * had a list of events, `results` has a result for each.
 */
export class Refused extends JangbuError {
  readonly status: string;
  readonly results: Created[];
}

/** The ledger refuses a step of a transaction, and will refuse every repetition of this attempt. */
export class StepRefused extends Refused {
  /** Why the step is refused. With the status `attempt_already_refused`, this is the earlier refusal's status. */
  readonly cause: string;
  /** The name of the item, if the cause lies in one item. */
  readonly item?: string;
  /** The id of the account, if the cause lies in one account. */
  readonly accountId?: bigint;
  /** The `attempt` with which the step is decided again, unless the refusal is final. */
  readonly nextAttempt?: number;
  /** The transaction's state, unless it was never paid, held or voided. */
  readonly state?: Transaction["state"];
}

/** A payment or hold found its transaction voided or expired, so nothing is paid or reserved. Use a new id. */
export class HoldEnded extends StepRefused {
  readonly state: "voided" | "expired";
}

/**
 * An earlier call has booked this step with other arguments, and `result` has what that call booked. This is no kind of
 * `Refused`: an application that reported a failure would make its customer pay again.
 * Take what was paid from `get`: the result may be that of a hold that was captured for less.
 */
export class AlreadyBooked extends JangbuError {
  readonly result: StepResult;
}

/** The cursor's event isn't in the cluster's history, as after a restore that lost it; a retry is useless. */
export class HistoryChanged extends JangbuError {
  /** The cursor of the last common event, unless an abandoned history was restored: check that you have seen it. */
  readonly lastCommon: string;
}

/** The cluster or the client's queue has more load than capacity, and this call did nothing. */
export class Overloaded extends JangbuError {
  readonly retryAfterMs: number;
}

/** No node could answer in time, and this call did nothing. Retry later, with the same id. */
export class Unavailable extends JangbuError {}

/**
 * The request may or may not have been carried out. The same call with the same `ids` resolves it, and never moves
 * money twice.
 */
export class OutcomeUnknown extends JangbuError {
  readonly ids: bigint[];
  /** A step has the id of its transaction, and no `ids`. */
  readonly transactionId?: string;
}
