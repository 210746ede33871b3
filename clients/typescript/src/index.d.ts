// The types of the client and its errors. Those of the records are generated, in types.d.ts.

import type { Account, BalanceAt, Created, Events, NewAccount, NewTransfer, Transfer } from "./types.js";

export * from "./types.js";

/** The amount that posts or refunds all that is left: 2^128 - 1. */
export const ALL: bigint;

/** What the calls below take of a transfer, beside their own fields. */
export type Details = Omit<
  NewTransfer,
  "debitAccountId" | "creditAccountId" | "amount" | "pendingId" | "originalId" | "limit" | "timeout" | "timestamp"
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
  /** The cluster's own authority, and a client certificate with its key, as PEM. Browsers can't use them. */
  ca?: string | Uint8Array;
  certificate?: string | Uint8Array;
  key?: string | Uint8Array;
  /** The only cluster that the client may use. If left out, it is that of the first node that responds. */
  clusterId?: string;
  /** How long a call may take, with its time in the queue and its retries: 10,000 if left out. */
  timeoutMs?: number;
  /** How long each attempt may take: 2,000 if left out. */
  attemptTimeoutMs?: number;
  /** The consistency of reads: `linearizable` (the default), `local`, or the greatest staleness, such as `500ms`. */
  read?: string;
  /** Whether concurrent transfers, and concurrent lookups of accounts, share requests: true if left out. */
  batching?: boolean;
  /** The most batched requests in flight, for transfers and for lookups each: 2 if left out. */
  batchesMax?: number;
  /** The most requests in flight, and connections to each node, long polls aside: 16 if left out. */
  connectionsMax?: number;
  /** The most calls that wait to be sent or for a retry; more fail with `Overloaded`. 10,000 if left out. */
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
  /** Selects only freezes, unfreezes and changes of a limit. */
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
}
