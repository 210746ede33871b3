// The types of the client's settings and of the calls' arguments. Those of the records are generated, in types.ts.

import type { Account, NewTransfer, StepResult as StepResultFields } from "./types.ts";

/** The fields of a transfer that `Client.closePeriod` doesn't take, or declares itself. */
type NotInClosing =
  | "debitAccountId" | "creditAccountId" | "amount" | "pendingId" | "originalId" | "limit" | "timeout" | "timestamp"
  | "closedUntil" | "effectiveAt";

export interface Closing extends Omit<NewTransfer, NotInClosing> {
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

/**
 * A requirement on one account of the step's ledger. A condition has `accountId` and exactly one other field. The four
 * bounds are inclusive, are in the ledger's smallest unit, and are checked after the step's last leg.
 */
export interface Condition {
  accountId: bigint;
  /** The minimum of the posted credits minus the posted and pending debits. It may be negative. */
  minBalance?: bigint;
  /** The maximum of the posted and pending credits minus the posted debits. It may be negative. */
  maxBalance?: bigint;
  /** The maximum of the posted and pending debits, since the account was created. */
  maxDebits?: bigint;
  /** The maximum of the posted and pending credits, since the account was created. */
  maxCredits?: bigint;
  /** The account as `getAccount` has returned it. It must still have these four sums before the step's first leg. */
  unchanged?: Pick<Account, "debitsPending" | "debitsPosted" | "creditsPending" | "creditsPosted">;
}

export interface AttemptOptions extends CallOptions {
  /** The attempt is 1 if left out. A refusal's `nextAttempt` has a refused step or group decided again. */
  attempt?: number;
  /** Whether the result has the step's legs, which costs a read on the node. A repeated step may differ in it. */
  includeLegs?: boolean;
}

export interface StepDetails {
  /** Each leg gets the reference and the memo. */
  reference?: string;
  memo?: string;
}

export interface ConditionalDetails extends StepDetails {
  /** Up to eight conditions that must hold. A repeated step gets its stored result, whatever its conditions are. */
  conditions?: readonly Condition[];
}

export interface PostingDetails extends ConditionalDetails {
  /** The past time at which the step counts in reports. A bigint is nanoseconds since 1970. */
  effectiveAt?: Date | bigint;
}

export interface HoldDetails extends ConditionalDetails {
  /** The seconds until the hold expires. By default it never does. */
  timeout?: number;
}

export interface StepOptions extends StepDetails, AttemptOptions {}
export interface PostingOptions extends PostingDetails, AttemptOptions {}
export interface HoldOptions extends HoldDetails, AttemptOptions {}

/** The result of one step of a transaction. */
export interface StepResult extends StepResultFields {
  /** The amount that the step has paid, held, captured, released or refunded, by the name of each item. */
  amounts: Record<string, bigint>;
  /** The transfers that are booked under the step's key. The list is empty unless the call had `includeLegs`. */
  legs: NonNullable<StepResultFields["legs"]>;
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
  /** The cluster's own CA, and a client certificate with its key, as PEM. Browsers can't use them. */
  ca?: string | Uint8Array;
  certificate?: string | Uint8Array;
  key?: string | Uint8Array;
  /** The path of a file, in place of `ca`. The file is read again when it changes. Browsers refuse it. */
  caFile?: string;
  /** The path of a file, in place of `certificate`. The file is read like `caFile`. */
  certificateFile?: string;
  /** The path of a file, in place of `key`. The file is read like `caFile`. */
  keyFile?: string;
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
  /** The client calls this hook before each HTTP attempt, including retries. */
  onAttempt?: AttemptHook;
}

/**
 * Observes an attempt, and may add headers to it. The client doesn't await the hook. If the hook returns a function,
 * the client calls that function once, when the attempt ends.
 *
 * The hook runs in the caller's asynchronous context if the request carries one call, and otherwise in no caller's.
 */
export type AttemptHook = (attempt: Attempt) => ((end: AttemptEnd) => void) | void;

/** One HTTP request to one node. */
export interface Attempt {
  /** The node's URL, such as `https://seoul:7403`. */
  readonly url: string;
  readonly method: string;
  /** The path, without the query. */
  readonly path: string;
  /** The attempt's position among the attempts of its request, from 1. */
  readonly number: number;
  /** The headers that the application adds, such as `traceparent`. The object is empty at first. */
  readonly headers: Record<string, string>;
}

/** The HTTP status of an attempt's response, or the reason why there was no response. */
export type AttemptEnd = { status: number; error?: undefined } | { status?: undefined; error: Error };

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
  /** Selects only open holds, which are listed newest first. */
  open?: boolean;
  /** Selects only the transfers that changed the posted balance. */
  postedOnly?: boolean;
}

export interface QueryFilter extends Omit<AccountFilter, "side" | "control" | "open" | "postedOnly"> {
  /** Selects the records with exactly this reference, which is indexed. */
  reference?: string;
  ledger?: number;
  code?: number;
  userData128?: bigint;
  userData64?: bigint;
  userData32?: number;
}
