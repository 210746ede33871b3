// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
// The ledger's record types. 64-bit and 128-bit integers use bigint, because a number would lose precision.

import type { Status } from "./schema.ts";

/** The flags that a request can set in a new `Account`. */
export type AccountFlag =
  | "linked"
  | "debits_must_not_exceed_credits"
  | "credits_must_not_exceed_debits"
  | "history"
  | "imported"
  | "closed";

/** The fields that a request can set in a new `Account`. */
export interface NewAccount {
  /** The account id, chosen by the client. It can never be reused, and must not be 0 or 2^128 - 1. */
  id: bigint;
  /** The currency, asset or unit, as a positive number. Money never moves between ledgers. */
  ledger: number;
  /** An application-defined account type, as a positive number. */
  code: number;
  /**
   * The account's flags, such as `debits_must_not_exceed_credits`. Without flags, the balance has no limit. Only the
   * ledger can set `frozen`.
   */
  flags?: readonly AccountFlag[];
  /** 128 bits of application-defined data. 0 means unset. */
  userData128?: bigint;
  /** 64 bits of application-defined data. 0 means unset. */
  userData64?: bigint;
  /** 32 bits of application-defined data. 0 means unset. */
  userData32?: number;
  /**
   * An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and doesn't
   * have to be unique.
   */
  reference?: string;
  /**
   * A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
   */
  memo?: string;
  /** When the account was created, in nanoseconds since 1970. A request can set it only with the `imported` flag. */
  timestamp?: Date | bigint;
}

/** An account with its debit and credit totals. */
export interface Account {
  /** The account id, chosen by the client. It can never be reused, and must not be 0 or 2^128 - 1. */
  id: bigint;
  /** The currency, asset or unit, as a positive number. Money never moves between ledgers. */
  ledger: number;
  /** An application-defined account type, as a positive number. */
  code: number;
  /**
   * The account's flags, such as `debits_must_not_exceed_credits`. Without flags, the balance has no limit. Only the
   * ledger can set `frozen`.
   */
  flags: readonly (AccountFlag | "frozen")[];
  /** 128 bits of application-defined data. 0 means unset. */
  userData128: bigint;
  /** 64 bits of application-defined data. 0 means unset. */
  userData64: bigint;
  /** 32 bits of application-defined data. 0 means unset. */
  userData32: number;
  /**
   * An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and doesn't
   * have to be unique.
   */
  reference: string;
  /**
   * A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
   */
  memo: string;
  /** The total debits reserved by pending transfers. */
  debitsPending: bigint;
  /** The total posted debits. */
  debitsPosted: bigint;
  /** The total credits reserved by pending transfers. */
  creditsPending: bigint;
  /** The total posted credits. */
  creditsPosted: bigint;
  /** Posted credits minus posted debits. The balance may be negative. */
  balance: bigint;
  /** The overdraft limit, set by a transfer with the `setting_limit` flag. It is absent in change events. */
  limit: bigint;
  /** The authenticated identity that created the account, such as `token:shop`. It is absent in change events. */
  author?: string;
  /** When the account was created, in nanoseconds since 1970. A request can set it only with the `imported` flag. */
  timestamp: bigint;
  /** The name of the ledger. It is present only if the ledger is declared. */
  ledgerName?: string;
  /** The name of the account, such as `wallet:alice`, if it has one. */
  name?: string;
  /** The kind of account that the ledger declares for `code`, if any. */
  kind?: string;
}

/** An account's posted totals as of a given time. */
export interface BalanceAt {
  /** The id of the account. */
  id: bigint;
  /** The time that the totals refer to, in nanoseconds since 1970. */
  at: bigint;
  /** The total posted debits. */
  debitsPosted: bigint;
  /** The total posted credits. */
  creditsPosted: bigint;
  /** Posted credits minus posted debits. The balance may be negative. */
  balance: bigint;
}

/** The outcome of a pending transfer. */
export interface Hold {
  /** The state: `open`, `posted`, `voided` or `expired`. */
  state: "open" | "posted" | "voided" | "expired";
  /**
   * The id of the post or void. It may be absent if the debit account has more than 4,096 debits between the pending
   * transfer and its post or void.
   */
  by?: bigint;
  /** The amount that was posted or released. */
  amount?: bigint;
  /** When the transfer expires, in nanoseconds since 1970. It is absent if the transfer has no timeout. */
  expiresAt?: bigint;
}

/** The position of a transfer in its transaction. */
export interface Leg {
  /** The application's id for the transaction, which is unique within the ledger. */
  transactionId: string;
  /** The kind of step: `pay`, `hold`, `capture`, `void` or `refund`. */
  step: "pay" | "hold" | "capture" | "void" | "refund";
  /** The application's id for the refund, which is unique within the transaction. It is used only in a refund. */
  refundId?: string;
  /** The name of the item that the leg belongs to. */
  item: string;
  /** The role: `source` or `split`. A leg that posts, voids or refunds another leg has the same role as that leg. */
  role: "source" | "split";
  /** The zero-based position of the leg within its step. */
  index: number;
  /** The number of legs in the step. */
  count: number;
  /** The effective time of the step for reporting, in nanoseconds since 1970. */
  effectiveAt: bigint;
  /** The step's fingerprint. It is present only on the first leg. */
  fingerprint?: string;
}

/** The flags that a request can set in a new `Transfer`. */
export type TransferFlag =
  | "linked"
  | "pending"
  | "post_pending_transfer"
  | "void_pending_transfer"
  | "balancing_debit"
  | "balancing_credit"
  | "closing_debit"
  | "closing_credit"
  | "imported"
  | "closing_period"
  | "unfreezing"
  | "freezing"
  | "setting_limit"
  | "refund"
  | "backdated";

/** The fields that a request can set in a new `Transfer`. */
export interface NewTransfer {
  /** The idempotency key. The client chooses and stores it before the first attempt. */
  id: bigint;
  /** The account to debit, or the account that a control transfer applies to. */
  debitAccountId?: bigint;
  /** The account to credit. */
  creditAccountId?: bigint;
  /**
   * The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
   * refund, 2^128 - 1 (`ALL` in the client libraries) means the entire remaining amount.
   */
  amount?: bigint;
  /** The ledger of both accounts. A client with access to all ledgers can omit it in a post, void or refund. */
  ledger?: number;
  /** An application-defined transfer type, as a positive number. It can be omitted in a post, void or refund. */
  code?: number;
  /**
   * The flags that determine what the transfer does, such as `pending`, `post_pending_transfer`,
   * `void_pending_transfer` or `refund`. A control transfer has `freezing`, `unfreezing`, `setting_limit` or
   * `closing_period`.
   */
  flags?: readonly TransferFlag[];
  /** The pending transfer that a post or a void resolves. It must be 0 in all other transfers. */
  pendingId?: bigint;
  /** The number of seconds until a pending transfer expires. 0 means no expiry. */
  timeout?: number;
  /** 128 bits of application-defined data. 0 means unset. It must be 0 with the `setting_limit` flag. */
  userData128?: bigint;
  /**
   * 64 bits of application-defined data. 0 means unset. It must be 0 if `effective_at` or the `closing_period` flag is
   * set.
   */
  userData64?: bigint;
  /** 32 bits of application-defined data. 0 means unset. */
  userData32?: number;
  /**
   * An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and doesn't
   * have to be unique. A post, void or refund doesn't inherit it.
   */
  reference?: string;
  /**
   * A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
   */
  memo?: string;
  /** When the transfer was created, in nanoseconds since 1970. A request can set it only with the `imported` flag. */
  timestamp?: Date | bigint;
  /** The single-phase transfer or post to refund. It must be 0 unless the `refund` flag is set. */
  originalId?: bigint;
  /**
   * The debit account's new overdraft limit, which may be 0. It is required with the `setting_limit` flag, and must be
   * omitted otherwise.
   */
  limit?: bigint;
  /**
   * The time up to which the ledger's books are closed, inclusive. It must be in the past. It is required with the
   * `closing_period` flag, and must be omitted otherwise.
   */
  closedUntil?: Date | bigint;
  /**
   * The effective time of the transfer for reporting. It must be in the past, and defaults to the transfer's timestamp.
   * Setting it adds the `backdated` flag. It must be omitted in a pending transfer, a void or a control transfer. A
   * time before March 1973 is refused.
   */
  effectiveAt?: Date | bigint;
}

/** A transfer of money from the debit account to the credit account. */
export interface Transfer {
  /** The idempotency key. The client chooses and stores it before the first attempt. */
  id: bigint;
  /** The account to debit, or the account that a control transfer applies to. */
  debitAccountId: bigint;
  /** The account to credit. */
  creditAccountId: bigint;
  /**
   * The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
   * refund, 2^128 - 1 (`ALL` in the client libraries) means the entire remaining amount.
   */
  amount: bigint;
  /** The ledger of both accounts. A client with access to all ledgers can omit it in a post, void or refund. */
  ledger: number;
  /** An application-defined transfer type, as a positive number. It can be omitted in a post, void or refund. */
  code: number;
  /**
   * The flags that determine what the transfer does, such as `pending`, `post_pending_transfer`,
   * `void_pending_transfer` or `refund`. A control transfer has `freezing`, `unfreezing`, `setting_limit` or
   * `closing_period`.
   */
  flags: readonly TransferFlag[];
  /** The pending transfer that a post or a void resolves. It must be 0 in all other transfers. */
  pendingId: bigint;
  /** The number of seconds until a pending transfer expires. 0 means no expiry. */
  timeout: number;
  /** 128 bits of application-defined data. 0 means unset. It must be 0 with the `setting_limit` flag. */
  userData128: bigint;
  /**
   * 64 bits of application-defined data. 0 means unset. It must be 0 if `effective_at` or the `closing_period` flag is
   * set.
   */
  userData64: bigint;
  /** 32 bits of application-defined data. 0 means unset. */
  userData32: number;
  /**
   * An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and doesn't
   * have to be unique. A post, void or refund doesn't inherit it.
   */
  reference: string;
  /**
   * A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
   */
  memo: string;
  /** When the transfer was created, in nanoseconds since 1970. A request can set it only with the `imported` flag. */
  timestamp: bigint;
  /** The single-phase transfer or post to refund. It must be 0 unless the `refund` flag is set. */
  originalId: bigint;
  /**
   * The debit account's new overdraft limit, which may be 0. It is required with the `setting_limit` flag, and must be
   * omitted otherwise.
   */
  limit?: bigint;
  /**
   * The time up to which the ledger's books are closed, inclusive. It must be in the past. It is required with the
   * `closing_period` flag, and must be omitted otherwise.
   */
  closedUntil?: bigint;
  /**
   * The effective time of the transfer for reporting. It must be in the past, and defaults to the transfer's timestamp.
   * Setting it adds the `backdated` flag. It must be omitted in a pending transfer, a void or a control transfer. A
   * time before March 1973 is refused.
   */
  effectiveAt?: bigint;
  /** The transfer's position in its transaction. It is present only if the transfer was booked by a step. */
  leg?: Leg;
  /** The outcome of a pending transfer. It is present only when a single transfer is looked up. */
  pending?: Hold;
  /** The total amount refunded, for a refundable transfer. It is present only when a single transfer is looked up. */
  refunded?: bigint;
  /** The 100 most recent refunds, newest first. They are returned together with `refunded`. */
  refunds?: Transfer[];
  /** The account's balance immediately after the transfer. It is present only in an account statement. */
  balanceAfter?: bigint;
  /** The name of the ledger. It is present only if the ledger is declared. */
  ledgerName?: string;
  /** The kind of transfer that the ledger declares for `code`, if any. */
  kind?: string;
  /** The name of the debit account, if it has one. */
  debitAccountName?: string;
  /** The name of the credit account, if it has one. */
  creditAccountName?: string;
}

/** The result for one account or transfer. */
export interface Created {
  /** The id specified in the request. */
  id: bigint;
  /**
   * `created` and `exists` mean that the record is in the ledger. Any other status is the reason why it was refused.
   */
  status: Status;
  /** When the record was created or refused, in nanoseconds since 1970. */
  timestamp: bigint;
  /**
   * The amount that was moved, reserved, released or refunded. It is present only when a single transfer is created.
   */
  amount?: bigint;
}

/** The amount that a step paid, held, captured, released or refunded for one item. */
export interface ItemAmount {
  /** The name of the item. */
  name: string;
  /** The amount in the ledger's smallest unit. */
  amount: bigint;
}

/** The stored refusal of an attempt. Neither this attempt nor any lower one will ever be booked. */
export interface StepRefusal {
  /** The status with which the attempt was refused. */
  cause: Status;
  /** The refusal in one English sentence, for logs and support staff. Its wording may change, so don't parse it. */
  message: string;
  /** The time of the refusal. */
  timestamp: bigint;
  /**
   * The attempt number that was refused. It is absent if the refusal is final because the transaction was voided first.
   */
  attempt?: number;
  /** The attempt number to send to have the step re-evaluated. It is absent if no attempts remain. */
  nextAttempt?: number;
  /** The name of the item that caused the refusal, if applicable. */
  item?: string;
  /** The account that caused the refusal, if applicable. */
  accountId?: bigint;
  /** For a group of linked steps, the zero-based position of the step that caused the refusal. */
  stepIndex?: number;
  /**
   * The lowest or highest value that was allowed. It is present, along with `before` and `after`, if a bound, the
   * account's own limit or a lack of funds caused the refusal.
   */
  limit?: bigint;
  /** The value that the limit applies to, such as the account's available balance, before the step or its group. */
  before?: bigint;
  /** The value that the account would have reached when the step was refused. */
  after?: bigint;
  /** The name of the account `account_id`, if it has one. */
  accountName?: string;
}

/** An account's balances immediately after a step. */
export interface BalanceAfter {
  /** The id of the account. */
  accountId: bigint;
  /** The name of the account, if it has one. */
  accountName?: string;
  /** Posted credits minus posted debits. */
  balance: bigint;
  /** The total debits reserved by holds. */
  debitsPending: bigint;
  /** The total credits reserved by holds. */
  creditsPending: bigint;
}

/** The result of one transaction step. */
export interface StepResult {
  /** The ledger of the transaction and of all its accounts. */
  ledger: number;
  /** The application's id for the transaction, which is unique within the ledger. */
  transactionId: string;
  /** The kind of step: `pay`, `hold`, `capture`, `void` or `refund`. */
  step: "pay" | "hold" | "capture" | "void" | "refund";
  /** The application's id for the refund, which is unique within the transaction. It is used only in a refund. */
  refundId?: string;
  /** `created` and `exists` mean that the step took effect as requested. See `StepStatus` for the other statuses. */
  status: Status;
  /**
   * Whether any legs are booked under the step's key. They may belong to a hold: money has moved only if `state` is
   * posted.
   */
  booked: boolean;
  /** The transaction's current state. It is absent if the transaction hasn't been paid, held or voided. */
  state?: "held" | "posted" | "voided" | "expired";
  /** The amount paid, held, captured, released or refunded for each item. */
  items: ItemAmount[];
  /**
   * The transfers booked under the step's key, by this request or an earlier one. They are present only if
   * `include_legs` was set.
   */
  legs?: Transfer[];
  /** The stored refusal. With `attempt_already_refused`, this is the earlier refusal. */
  refusal?: StepRefusal;
  /**
   * The balances of the legs' accounts immediately after the step was booked. They are present only if `include_legs`
   * was set.
   */
  balances?: BalanceAfter[];
}

/** An item's amount and the total refunded. */
export interface ItemTotal {
  /** The name of the item. */
  name: string;
  /** The amount that was paid, captured or held. */
  amount: bigint;
  /** The total amount refunded for the item. */
  refunded: bigint;
}

/** A step that was booked. */
export interface BookedStep {
  /** The kind of step: `pay`, `hold`, `capture`, `void` or `refund`. */
  step: "pay" | "hold" | "capture" | "void" | "refund";
  /** The application's id for the refund, which is unique within the transaction. It is used only in a refund. */
  refundId?: string;
  /** The transfers that the step booked, in order. */
  legs: Transfer[];
}

/** A transaction's state, totals and steps. */
export interface Transaction {
  /** The ledger of the transaction and of all its accounts. */
  ledger: number;
  /** The application's id for the transaction, which is unique within the ledger. */
  transactionId: string;
  /** The state: `held`, `posted`, `voided` or `expired`. */
  state: "held" | "posted" | "voided" | "expired";
  /** The items of the payment or capture. If there is neither, the items of the hold. */
  items: ItemTotal[];
  /** The steps, in booking order. */
  steps: BookedStep[];
  /** If the transaction was voided after its payment or hold had been refused, the last such refusal. */
  refusal?: StepRefusal;
}

/** The part of a statement line that has one kind of transfer. */
export interface KindAmount {
  /** The code of the transfers. */
  code: number;
  /** The kind of transfer that the ledger declares for `code`, if any. */
  kind?: string;
  /** Credits minus debits. */
  amount: bigint;
}

/** The effect of one step, or of one single transfer, on the posted balance of an account. */
export interface Line {
  /** When the step or transfer was booked, in nanoseconds since 1970. */
  timestamp: bigint;
  /** The effective time for reporting, in nanoseconds since 1970. */
  effectiveAt: bigint;
  /** The id of the step's transaction. It is absent for a single transfer. */
  transactionId?: string;
  /** The kind of step: `pay`, `capture` or `refund`. It is absent for a single transfer. */
  step?: "pay" | "hold" | "capture" | "void" | "refund";
  /** The id of the refund, if the step is a refund. */
  refundId?: string;
  /** The id of a single transfer. It is absent for a step. */
  transferId?: bigint;
  /** The reference of the step or transfer. */
  reference: string;
  /** The memo of the step or transfer. */
  memo: string;
  /** The other account of the line's largest transfer. */
  counterpartyId: bigint;
  /** The name of the account `counterparty_id`, if it has one. */
  counterpartyName?: string;
  /** Credits minus debits. */
  amount: bigint;
  /** The amount for each kind of transfer, in the order of booking. Kinds that net to zero are omitted. */
  byKind: KindAmount[];
  /** The account's balance immediately after the step or transfer. */
  balanceAfter: bigint;
}

/** A page of an account's statement. */
export interface Statement {
  /** The lines, newest first. A step is never split between pages. */
  lines: Line[];
  /**
   * The value of `until` for the next page. It is absent on the last page. A page may be short or empty even if more
   * pages follow.
   */
  nextUntil?: bigint;
}

/** A balance change, with the state of both accounts after the change. */
export interface ChangeEvent {
  /** The position after this event. */
  cursor: string;
  /** When the change happened, in nanoseconds since 1970. */
  timestamp: bigint;
  /**
   * The event type: `single_phase`, `two_phase_pending`, `two_phase_posted`, `two_phase_voided` or `two_phase_expired`.
   */
  type: "single_phase" | "two_phase_pending" | "two_phase_posted" | "two_phase_voided" | "two_phase_expired";
  /** The transfer that was created, or that expired. */
  transfer: Transfer;
  /** The debit account after the change. */
  debitAccount: Omit<Account, "limit">;
  /** The credit account after the change. */
  creditAccount: Omit<Account, "limit">;
  /**
   * Whether the next event visible to the caller belongs to the same linked chain, the same step, or the same expiry of
   * a held transaction.
   */
  continues: boolean;
  /** The authenticated identity that created the transfer, such as `token:shop`. It is absent for an expiry. */
  author?: string;
}

/** A page of change events. */
export interface Events {
  /** The events, in order. The list may be empty. */
  events: ChangeEvent[];
  /** The position after this page. Store it in the same database transaction as the effects of the events. */
  cursor: string;
  /** Whether the node has more events to scan. If false, the consumer has caught up. */
  hasMore: boolean;
}

/** A kind of account in a declared ledger, such as `wallet`. */
export interface AccountKind {
  /** The name of the kind. */
  name: string;
  /** The code of the kind's accounts. */
  code: number;
  /** The accounting type: `asset`, `liability`, `equity`, `revenue` or `expense`. */
  type: "asset" | "liability" | "equity" | "revenue" | "expense";
  /**
   * The parts of a name's key, separated by colons. Each is `text` or `uuid`. It is empty if the kind has a single
   * account.
   */
  key: string;
  /** Whether a liability, revenue or equity account may be overdrawn. */
  unlimited: boolean;
  /** Whether the accounts must be opened explicitly, because a step doesn't open them. */
  mustExist: boolean;
  /** Whether the kind only describes numeric accounts, and can't be used in a name. */
  numeric: boolean;
  /** Free text that describes the kind. It may be empty. */
  label: string;
}

/** A kind of transfer in a declared ledger, such as `fee`. */
export interface TransferKind {
  /** The name of the kind. */
  name: string;
  /** The code of the kind's transfers. */
  code: number;
  /** Free text that describes the kind. It may be empty. */
  label: string;
}

/** Free text that describes one account. */
export interface AccountLabel {
  /** The id of the account. */
  accountId: bigint;
  /** The description of the account. */
  text: string;
}

/** The name, currency and chart of accounts of a ledger. */
export interface Declaration {
  /** The name of the ledger. */
  name: string;
  /** The number of the ledger. */
  number: number;
  /** The unit that the ledger counts, such as `EUR` or `points`. */
  currency: string;
  /** The number of digits after the decimal point. The API always counts minor units. */
  decimals: number;
  /** The IANA time zone of the ledger's days. It is empty if the ledger has none. */
  timeZone: string;
  /** The kinds of account. */
  accounts: AccountKind[];
  /** The kinds of transfer, which always include `payment`. */
  transfers: TransferKind[];
  /** The descriptions of individual accounts. */
  labels: AccountLabel[];
  /** Free text that describes the ledger. It may be empty. */
  label: string;
  /** The number of times that the ledger was declared or changed. */
  revision: bigint;
}
