// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
// The records of the ledger. Integers of 64 and 128 bits are bigint: a number would round.

/** The flags that a request may set in a new `Account`. */
export type AccountFlag =
  | "linked"
  | "debits_must_not_exceed_credits"
  | "credits_must_not_exceed_debits"
  | "history"
  | "imported"
  | "closed";

/** The fields that a request may set in a new `Account`. */
export interface NewAccount {
  /** The client chooses the id, which is unique for ever. It is neither 0 nor 2^128 - 1. */
  id: bigint;
  /** The currency, asset or unit, as a number above 0. Money never moves between ledgers. */
  ledger: number;
  /** The kind of account, as a number above 0 that the client chooses. */
  code: number;
  /**
   * The rules of the account, such as `debits_must_not_exceed_credits`. Without flags, its balance has no limit. Only
   * the ledger sets `frozen`.
   */
  flags?: readonly AccountFlag[];
  /** The client may use these 128 bits freely. 0 means none. */
  userData128?: bigint;
  /** The client may use these 64 bits freely. 0 means none. */
  userData64?: bigint;
  /** The client may use these 32 bits freely. 0 means none. */
  userData32?: number;
  /**
   * The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
   * needn't be unique.
   */
  reference?: string;
  /** A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out. */
  memo?: string;
  /** When the account was created, in nanoseconds since 1970. A request sets it only with the flag `imported`. */
  timestamp?: Date | bigint;
}

/** An account, with the sums of its transfers. */
export interface Account {
  /** The client chooses the id, which is unique for ever. It is neither 0 nor 2^128 - 1. */
  id: bigint;
  /** The currency, asset or unit, as a number above 0. Money never moves between ledgers. */
  ledger: number;
  /** The kind of account, as a number above 0 that the client chooses. */
  code: number;
  /**
   * The rules of the account, such as `debits_must_not_exceed_credits`. Without flags, its balance has no limit. Only
   * the ledger sets `frozen`.
   */
  flags: readonly (AccountFlag | "frozen")[];
  /** The client may use these 128 bits freely. 0 means none. */
  userData128: bigint;
  /** The client may use these 64 bits freely. 0 means none. */
  userData64: bigint;
  /** The client may use these 32 bits freely. 0 means none. */
  userData32: number;
  /**
   * The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
   * needn't be unique.
   */
  reference: string;
  /** A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out. */
  memo: string;
  /** The sum of the debits that pending transfers reserve. */
  debitsPending: bigint;
  /** The sum of the posted debits. */
  debitsPosted: bigint;
  /** The sum of the credits that pending transfers reserve. */
  creditsPending: bigint;
  /** The sum of the posted credits. */
  creditsPosted: bigint;
  /** The posted credits less the posted debits, which may be negative. */
  balance: bigint;
  /** The overdraft limit, which a transfer with the flag `setting_limit` sets. It is absent in change events. */
  limit: bigint;
  /** The authenticated name that created the account, such as `token:shop`. It is absent in change events. */
  author?: string;
  /** When the account was created, in nanoseconds since 1970. A request sets it only with the flag `imported`. */
  timestamp: bigint;
}

/** An account's posted sums as of a time. */
export interface BalanceAt {
  /** The id of the account. */
  id: bigint;
  /** The time of the sums, in nanoseconds since 1970. */
  at: bigint;
  /** The sum of the posted debits. */
  debitsPosted: bigint;
  /** The sum of the posted credits. */
  creditsPosted: bigint;
  /** The posted credits less the posted debits, which may be negative. */
  balance: bigint;
}

/** What became of a pending transfer. */
export interface Hold {
  /** The state is `open`, `posted`, `voided` or `expired`. */
  state: "open" | "posted" | "voided" | "expired";
  /** The id of the post or the void. It is absent if more than 4,096 transfers of the account lie in between. */
  by?: bigint;
  /** The amount that was posted or released. */
  amount?: bigint;
  /** When the transfer expires, in nanoseconds since 1970. It is absent if the transfer has no timeout. */
  expiresAt?: bigint;
}

/** The place of a transfer in its transaction. */
export interface Leg {
  /** The application's id for the transaction, which is unique within the ledger. */
  transactionId: string;
  /** The step is `pay`, `hold`, `capture`, `void` or `refund`. */
  step: "pay" | "hold" | "capture" | "void" | "refund";
  /** The application's id for the refund, which is unique within the transaction. Only a refund has it. */
  refundId?: string;
  /** The name of the item that the leg belongs to. */
  item: string;
  /** The role is `source` or `split`. A leg that posts, voids or refunds another leg has that leg's role. */
  role: "source" | "split";
  /** The leg's position among the legs of its step, from 0. */
  index: number;
  /** The number of legs of the step. */
  count: number;
  /** The time at which the step counts in reports, in nanoseconds since 1970. */
  effectiveAt: bigint;
  /** Only the first leg has the step's fingerprint. */
  fingerprint?: string;
}

/** The flags that a request may set in a new `Transfer`. */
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

/** The fields that a request may set in a new `Transfer`. */
export interface NewTransfer {
  /** The idempotency key. The client chooses and stores it before the first attempt. */
  id: bigint;
  /** The account that is debited, or that a control transfer acts on. */
  debitAccountId?: bigint;
  /** The account that is credited. */
  creditAccountId?: bigint;
  /**
   * The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
   * refund, 2^128 - 1 (`ALL` in the libraries) means all that is left.
   */
  amount?: bigint;
  /** The ledger of both accounts. A client that may access all ledgers can leave it out in a post, void or refund. */
  ledger?: number;
  /** The kind of transfer, as a number above 0 that the client chooses. A post, void or refund can leave it out. */
  code?: number;
  /**
   * What the transfer does, such as `pending`, `post_pending_transfer`, `void_pending_transfer` or `refund`. A control
   * transfer has `freezing`, `unfreezing`, `setting_limit` or `closing_period`.
   */
  flags?: readonly TransferFlag[];
  /** The pending transfer that a post or a void resolves. It must be 0 in other transfers. */
  pendingId?: bigint;
  /** The seconds until a pending transfer expires. 0 means never. */
  timeout?: number;
  /** The client may use these 128 bits freely. 0 means none. It must be 0 with the flag `setting_limit`. */
  userData128?: bigint;
  /**
   * The client may use these 64 bits freely. 0 means none. It must be 0 with `effective_at`, and with the flag
   * `closing_period`.
   */
  userData64?: bigint;
  /** The client may use these 32 bits freely. 0 means none. */
  userData32?: number;
  /**
   * The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
   * needn't be unique. A post, void or refund doesn't inherit it.
   */
  reference?: string;
  /** A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out. */
  memo?: string;
  /** When the transfer was created, in nanoseconds since 1970. A request sets it only with the flag `imported`. */
  timestamp?: Date | bigint;
  /** The single-phase transfer or the post that a refund pays back. It must be 0 without the flag `refund`. */
  originalId?: bigint;
  /**
   * The debit account's new overdraft limit, which may be 0. It is required with the flag `setting_limit`, and must be
   * absent without that flag.
   */
  limit?: bigint;
  /**
   * The past time up to which the ledger's books are closed, inclusive. It is required with the flag `closing_period`,
   * and must be absent without that flag.
   */
  closedUntil?: Date | bigint;
  /**
   * The past time at which the transfer counts in reports. The default is its timestamp. Setting it adds the flag
   * `backdated`. It must be absent in a pending transfer, a void and a control transfer. A time before March 1973 is
   * refused.
   */
  effectiveAt?: Date | bigint;
}

/** A transfer of money from the debit account to the credit account. */
export interface Transfer {
  /** The idempotency key. The client chooses and stores it before the first attempt. */
  id: bigint;
  /** The account that is debited, or that a control transfer acts on. */
  debitAccountId: bigint;
  /** The account that is credited. */
  creditAccountId: bigint;
  /**
   * The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
   * refund, 2^128 - 1 (`ALL` in the libraries) means all that is left.
   */
  amount: bigint;
  /** The ledger of both accounts. A client that may access all ledgers can leave it out in a post, void or refund. */
  ledger: number;
  /** The kind of transfer, as a number above 0 that the client chooses. A post, void or refund can leave it out. */
  code: number;
  /**
   * What the transfer does, such as `pending`, `post_pending_transfer`, `void_pending_transfer` or `refund`. A control
   * transfer has `freezing`, `unfreezing`, `setting_limit` or `closing_period`.
   */
  flags: readonly TransferFlag[];
  /** The pending transfer that a post or a void resolves. It must be 0 in other transfers. */
  pendingId: bigint;
  /** The seconds until a pending transfer expires. 0 means never. */
  timeout: number;
  /** The client may use these 128 bits freely. 0 means none. It must be 0 with the flag `setting_limit`. */
  userData128: bigint;
  /**
   * The client may use these 64 bits freely. 0 means none. It must be 0 with `effective_at`, and with the flag
   * `closing_period`.
   */
  userData64: bigint;
  /** The client may use these 32 bits freely. 0 means none. */
  userData32: number;
  /**
   * The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
   * needn't be unique. A post, void or refund doesn't inherit it.
   */
  reference: string;
  /** A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out. */
  memo: string;
  /** When the transfer was created, in nanoseconds since 1970. A request sets it only with the flag `imported`. */
  timestamp: bigint;
  /** The single-phase transfer or the post that a refund pays back. It must be 0 without the flag `refund`. */
  originalId: bigint;
  /**
   * The debit account's new overdraft limit, which may be 0. It is required with the flag `setting_limit`, and must be
   * absent without that flag.
   */
  limit?: bigint;
  /**
   * The past time up to which the ledger's books are closed, inclusive. It is required with the flag `closing_period`,
   * and must be absent without that flag.
   */
  closedUntil?: bigint;
  /**
   * The past time at which the transfer counts in reports. The default is its timestamp. Setting it adds the flag
   * `backdated`. It must be absent in a pending transfer, a void and a control transfer. A time before March 1973 is
   * refused.
   */
  effectiveAt?: bigint;
  /** The transfer's place in its transaction. It is present only if a step booked the transfer. */
  leg?: Leg;
  /** What became of a pending transfer. It is present only if the transfer is looked up alone. */
  pending?: Hold;
  /** The sum of all refunds of a refundable transfer. It is present only if the transfer is looked up alone. */
  refunded?: bigint;
  /** The newest 100 refunds, newest first. They come together with `refunded`. */
  refunds?: Transfer[];
  /** The account's balance right after the transfer. It is present only in an account's statement. */
  balanceAfter?: bigint;
}

/** The result of one account or transfer. */
export interface Created {
  /** The id that the request named. */
  id: bigint;
  /** `created` and `exists` mean that the record is in the ledger. Any other status says why it was refused. */
  status: string;
  /** When the record was created or refused, in nanoseconds since 1970. */
  timestamp: bigint;
  /** The amount that was moved, reserved, released or refunded. Only the result of a single transfer has it. */
  amount?: bigint;
}

/** What a step paid, held, captured, released or refunded for one item. */
export interface ItemAmount {
  /** The name of the item. */
  name: string;
  /** The amount in the ledger's smallest unit. */
  amount: bigint;
}

/** The stored refusal of an attempt. No attempt up to this one will ever be booked. */
export interface StepRefusal {
  /** The status with which the attempt was refused. */
  cause: string;
  /** The attempt that was refused. It is absent if the refusal is final, because the transaction was voided first. */
  attempt?: number;
  /** The attempt to send to have the step decided again. It is absent if no attempt is left. */
  nextAttempt?: number;
  /** The name of the item, if the cause lies in one item. */
  item?: string;
  /** The account, if the cause lies in one account. */
  accountId?: bigint;
  /** The step because of which a group of linked steps was refused: its position in the group, from 0. */
  stepIndex?: number;
}

/** The result of one step of a transaction. */
export interface StepResult {
  /** The ledger of the transaction and of all its accounts. */
  ledger: number;
  /** The application's id for the transaction, which is unique within the ledger. */
  transactionId: string;
  /** The step is `pay`, `hold`, `capture`, `void` or `refund`. */
  step: "pay" | "hold" | "capture" | "void" | "refund";
  /** The application's id for the refund, which is unique within the transaction. Only a refund has it. */
  refundId?: string;
  /** `created` and `exists` mean that the step took effect as it was sent. `StepStatus` lists the other statuses. */
  status: string;
  /** Whether the step's key has legs. They may be a hold's: money has moved only if `state` is posted. */
  booked: boolean;
  /** The transaction's present state. It is absent if the transaction is neither paid, held nor voided. */
  state?: "held" | "posted" | "voided" | "expired";
  /** What the legs paid, held, captured, released or refunded for each item. */
  items: ItemAmount[];
  /**
   * The transfers that are booked under the step's key, by this request or by an earlier one. Present only if the step
   * had `include_legs`.
   */
  legs?: Transfer[];
  /** The stored refusal. With `attempt_already_refused` it is the earlier refusal. */
  refusal?: StepRefusal;
}

/** An item's amount, and the sum of all its refunds. */
export interface ItemTotal {
  /** The name of the item. */
  name: string;
  /** The amount that was paid, captured or held. */
  amount: bigint;
  /** The sum of all refunds of the item. */
  refunded: bigint;
}

/** A step that was booked. */
export interface BookedStep {
  /** The step is `pay`, `hold`, `capture`, `void` or `refund`. */
  step: "pay" | "hold" | "capture" | "void" | "refund";
  /** The application's id for the refund, which is unique within the transaction. Only a refund has it. */
  refundId?: string;
  /** The transfers that the step booked, in order. */
  legs: Transfer[];
}

/** A transaction's state and sums, with its steps. */
export interface Transaction {
  /** The ledger of the transaction and of all its accounts. */
  ledger: number;
  /** The application's id for the transaction, which is unique within the ledger. */
  transactionId: string;
  /** The state is `held`, `posted`, `voided` or `expired`. */
  state: "held" | "posted" | "voided" | "expired";
  /** The items of the payment or capture, or else those of the hold. */
  items: ItemTotal[];
  /** The steps in the order of booking. */
  steps: BookedStep[];
}

/** A change of balances, with both accounts as it left them. */
export interface ChangeEvent {
  /** The position after this event. */
  cursor: string;
  /** When the change happened, in nanoseconds since 1970. */
  timestamp: bigint;
  /** The type is `single_phase`, `two_phase_pending`, `two_phase_posted`, `two_phase_voided` or `two_phase_expired`. */
  type: "single_phase" | "two_phase_pending" | "two_phase_posted" | "two_phase_voided" | "two_phase_expired";
  /** The transfer that was created, or that expired. */
  transfer: Transfer;
  /** The debit account after the change. */
  debitAccount: Omit<Account, "limit">;
  /** The credit account after the change. */
  creditAccount: Omit<Account, "limit">;
  /**
   * Whether the next event that the caller may see belongs to the same linked chain, step, or expiry of a held
   * transaction.
   */
  continues: boolean;
  /** The authenticated name that created the transfer, such as `token:shop`. It is absent for an expiry. */
  author?: string;
}

/** A page of change events. */
export interface Events {
  /** The events in their order, perhaps none. */
  events: ChangeEvent[];
  /** The position after this page. Store it in one transaction with the effects of the events. */
  cursor: string;
  /** Whether the node has more events to examine. If not, the consumer has caught up. */
  hasMore: boolean;
}
