// The types of the client's settings and of the calls' arguments. Those of the records are generated, in types.ts.

import type { Account, NewTransfer, StepResult as StepResultFields } from "./types.ts";

/** The fields of a transfer that `Client.closePeriod` doesn't take, or declares itself. */
type NotInClosing =
  | "debitAccountId" | "creditAccountId" | "amount" | "pendingId" | "originalId" | "limit" | "timeout" | "timestamp"
  | "closedUntil" | "effectiveAt";

export interface Closing extends Omit<NewTransfer, NotInClosing> {
  /** The past time up to which the books are closed, inclusive. A bigint is interpreted as nanoseconds since 1970. */
  closedUntil: Date | bigint;
  /** `account` and `against` can be any two accounts in the ledger. The transfer appears on their statements. */
  account: bigint;
  against: bigint;
  ledger: number;
  code: number;
}

/**
 * A part of a payment that can be refunded separately. The sources pay `to`, which pays the splits and keeps the rest.
 * Only the capture of a held item may omit `code`, `sources` and `to`.
 */
export interface Item {
  /** The item's name, which must be unique within the step. Defaults to an empty string. */
  name?: string;
  /** `ALL` means the entire amount held for the item, plus as much as its sources can pay. */
  amount: bigint;
  /** The code of the legs that debit the sources. */
  code?: number;
  /** The accounts that pay, in order. In the capture of a held item, they pay only the amount in excess of the hold. */
  sources?: readonly Source[];
  /** The account that the sources pay. */
  to?: bigint;
  /** The accounts that `to` pays. A hold can't have splits. */
  splits?: readonly Split[];
}

/** An account that pays for an item. It pays whatever the preceding sources didn't cover, up to its limits. */
export interface Source<Id = bigint> {
  accountId: Id;
  /** The maximum amount that the account pays. */
  max?: bigint;
  /** Whether the account pays at most its available balance, leaving the remainder to the next source. */
  upToBalance?: boolean;
}

/** An account that receives part of an item. Set exactly one of `amount`, `share` and `rest`. */
export interface Split {
  accountId: bigint;
  /** The code of the split's leg. */
  code: number;
  amount?: bigint;
  /** A fraction of the item's amount, such as `"19/119"`. The ledger rounds the product down. */
  share?: string;
  /** Whether the account receives the remainder after the other splits. Only the last split can set this. */
  rest?: boolean;
}

/** An account's id, or its name in a declared ledger, such as `"wallet:alice"`. */
export type IdOrName = bigint | string;

/** An `Item` that may have names in place of ids, and a `kind` in place of a code. Every `Item` is one. */
export interface NamedItem extends Omit<Item, "sources" | "to" | "splits"> {
  /**
   * A kind of transfer, instead of `code`. If `to` is a name, the default is the item's name up to its first colon, or
   * `payment` if the item has no name.
   */
  kind?: string;
  sources?: readonly Source<IdOrName>[];
  to?: IdOrName;
  splits?: readonly NamedSplit[];
}

/** A `Split` that may have a name in place of an id, and a `kind` in place of a code. */
export interface NamedSplit extends Omit<Split, "accountId" | "code"> {
  accountId: IdOrName;
  code?: number;
  /** A kind of transfer, instead of `code`. For a named account, the default is the same as in `NamedItem.kind`. */
  kind?: string;
}

/**
 * A condition on one account in the step's ledger. A condition has `accountId` and exactly one other field. The four
 * bounds are inclusive, are given in the ledger's smallest unit, and are checked after the step's last leg.
 */
export interface Condition<Id = bigint> {
  accountId: Id;
  /** The lower bound on posted credits minus posted and pending debits. It may be negative. */
  minBalance?: bigint;
  /** The upper bound on posted and pending credits minus posted debits. It may be negative. */
  maxBalance?: bigint;
  /** The upper bound on the total posted and pending debits since the account was created. */
  maxDebits?: bigint;
  /** The upper bound on the total posted and pending credits since the account was created. */
  maxCredits?: bigint;
  /** The account as returned by `getAccount`. Its four totals must be unchanged before the step's first leg. */
  unchanged?: Pick<Account, "debitsPending" | "debitsPosted" | "creditsPending" | "creditsPosted">;
}

export interface AttemptOptions extends CallOptions {
  /** Defaults to 1. Pass the `nextAttempt` from a refusal to have the refused step or group re-evaluated. */
  attempt?: number;
  /**
   * Whether the result includes the step's legs and the resulting balances, which requires an extra read on the node.
   * This option may differ between a step and its retry.
   */
  includeLegs?: boolean;
}

export interface StepDetails {
  /** The reference and the memo are set on every leg. */
  reference?: string;
  memo?: string;
}

export interface ConditionalDetails<Id = bigint> extends StepDetails {
  /**
   * Up to eight conditions that must be met. A retried step returns its stored result, regardless of its conditions.
   */
  conditions?: readonly Condition<Id>[];
}

export interface PostingDetails<Id = bigint> extends ConditionalDetails<Id> {
  /** The past time at which the step is effective for reporting. A bigint is interpreted as nanoseconds since 1970. */
  effectiveAt?: Date | bigint;
}

export interface HoldDetails<Id = bigint> extends ConditionalDetails<Id> {
  /** The number of seconds until the hold expires. By default, it never expires. */
  timeout?: number;
}

export interface RefundDetails<Id = bigint> extends PostingDetails<Id> {
  /**
   * The account that pays for the refund. It pays each item's `to` account the refunded amount, and the splits return
   * nothing. To keep the splits at the expense of the `to` account, specify that account.
   */
  paidBy?: Id;
}

export interface StepOptions extends StepDetails, AttemptOptions {}
export interface PostingOptions<Id = bigint> extends PostingDetails<Id>, AttemptOptions {}
export interface HoldOptions<Id = bigint> extends HoldDetails<Id>, AttemptOptions {}
export interface RefundOptions<Id = bigint> extends RefundDetails<Id>, AttemptOptions {}

/** The result of one step of a transaction. */
export interface StepResult extends StepResultFields {
  /** The amount that the step paid, held, captured, released or refunded, keyed by item name. */
  amounts: Record<string, bigint>;
  /** The transfers booked under the step's key. The list is empty unless the call set `includeLegs`. */
  legs: NonNullable<StepResultFields["legs"]>;
  /** The balances of the legs' accounts immediately after the step. Like `legs`, the list requires `includeLegs`. */
  balances: NonNullable<StepResultFields["balances"]>;
}

export interface EventsOptions extends CallOptions {
  /** Selects the events and chains that begin after this time. Always resume from a cursor, never from a time. */
  after?: bigint | Date;
  ledger?: number;
  /** The maximum time to wait for an event. Defaults to 10,000. */
  waitMs?: number;
}

export interface Settings {
  /** The bearer token that is sent with each request. Not allowed with `http://`. */
  token?: string;
  /** The path of a token file, instead of `token`. The file is reloaded when it changes. Not supported in browsers. */
  tokenFile?: string;
  /** The cluster's own CA, and a client certificate with its key, in PEM format. Not supported in browsers. */
  ca?: string | Uint8Array;
  certificate?: string | Uint8Array;
  key?: string | Uint8Array;
  /** The path of a CA file, instead of `ca`. The file is reloaded when it changes. Not supported in browsers. */
  caFile?: string;
  /** The path of a certificate file, instead of `certificate`. The file is reloaded like `caFile`. */
  certificateFile?: string;
  /** The path of a key file, instead of `key`. The file is reloaded like `caFile`. */
  keyFile?: string;
  /** The cluster that the client is allowed to use. Defaults to `JANGBU_CLUSTER_ID`. Writes require it. */
  clusterId?: string;
  /** The addresses of read replicas. Reads are sent there first, and fall back to the other nodes after any failure. */
  readEndpoints?: string | readonly string[];
  /** A reader token for `readEndpoints`, which never receive `token`. Required if both of those options are set. */
  readToken?: string;
  /** The path of a token file, instead of `readToken`. The file is reloaded like `tokenFile`. */
  readTokenFile?: string;
  /** The time limit for a call, including queueing time and retries. Defaults to 10,000. */
  timeoutMs?: number;
  /** The time limit for each attempt. Defaults to 2,000. The first attempt gets at most a third of `timeoutMs`. */
  attemptTimeoutMs?: number;
  /**
   * The consistency level for reads: `linearizable` (the default), `local`, or a maximum staleness, such as `500ms`.
   */
  read?: string;
  /** Whether concurrent steps, transfers and account lookups are batched into shared requests. Defaults to true. */
  batching?: boolean;
  /** The maximum number of batched requests in flight for each kind of call. Defaults to 2. */
  batchesMax?: number;
  /** The maximum number of requests in flight, and of connections per node, excluding long polls. Defaults to 16. */
  connectionsMax?: number;
  /**
   * The maximum number of calls waiting to be sent or retried. Further calls fail with `Overloaded`. Defaults to
   * 10,000. The limit is doubled for captures, posts, voids and control transfers.
   */
  queueMax?: number;
  /** The client calls this hook before each HTTP attempt, including retries. */
  onAttempt?: AttemptHook;
}

/**
 * Observes an attempt, and may add headers to it. The client doesn't await the hook. If the hook returns a function,
 * the client calls that function once, when the attempt ends.
 *
 * If the request carries a single call, the hook runs in that caller's asynchronous context. Otherwise, it doesn't run
 * in any caller's context.
 */
export type AttemptHook = (attempt: Attempt) => ((end: AttemptEnd) => void) | void;

/** One HTTP request to one node. */
export interface Attempt {
  /** The node's URL, such as `https://seoul:7403`. */
  readonly url: string;
  readonly method: string;
  /** The path, without the query. */
  readonly path: string;
  /** The attempt number within the request, starting at 1. */
  readonly number: number;
  /** The headers that the application adds, such as `traceparent`. The object is initially empty. */
  readonly headers: Record<string, string>;
}

/** The HTTP status of an attempt's response, or the reason why there was no response. */
export type AttemptEnd = { status: number; error?: undefined } | { status?: undefined; error: Error };

export interface CallOptions {
  /**
   * A write that is aborted after it was sent fails with `OutcomeUnknown`. Any other aborted call fails with the
   * signal's reason.
   */
  signal?: AbortSignal;
  /** Overrides the client's timeout. It includes queueing time. For a list, it applies to each page. */
  timeoutMs?: number;
}

export interface AccountFilter {
  /** `since` and `until` bound the records' timestamps. A bigint is interpreted as nanoseconds since 1970. */
  since?: Date | bigint;
  until?: Date | bigint;
  /** The maximum number of records. By default, there is no limit. */
  limit?: number;
  /** Whether the newest record comes first. */
  reversed?: boolean;
  /** Selects only the account's debits or only its credits. By default, both are included. */
  side?: "debit" | "credit";
  /** Selects only freezes, unfreezes, limit changes and period closings. */
  control?: boolean;
  /** Selects only open holds, which are listed newest first. */
  open?: boolean;
  /** Selects only the transfers that changed the posted balance. */
  postedOnly?: boolean;
}

export interface QueryFilter extends Omit<AccountFilter, "side" | "control" | "open" | "postedOnly"> {
  /** Selects the records with exactly this reference. The field is indexed. */
  reference?: string;
  ledger?: number;
  code?: number;
  userData128?: bigint;
  userData64?: bigint;
  userData32?: number;
}

/** The selection of `Ledger.statement`. */
export interface StatementFilter {
  /** The earliest time, inclusive. A bigint is interpreted as nanoseconds since 1970. */
  since?: Date | bigint;
  /** The latest time, inclusive, or the `nextUntil` of the previous page. */
  until?: Date | bigint;
  /** The maximum number of lines on the page, from 1 to 1,000. Defaults to 100. */
  limit?: number;
}

/** The selection of `Ledger.accounts`. */
export interface KindFilter {
  /** The lowest `balance`, inclusive. It may be 0 or negative. */
  minBalance?: bigint;
  /** The highest `balance`, inclusive. It may be 0 or negative. */
  maxBalance?: bigint;
  /** The earliest time of creation, inclusive. A bigint is interpreted as nanoseconds since 1970. */
  since?: Date | bigint;
  /** The maximum number of accounts. By default, there is no limit. */
  limit?: number;
}
