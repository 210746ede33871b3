// The public interface of the package.

export { Client } from "./client.ts";
export {
  AlreadyBooked, HistoryChanged, HoldEnded, InvalidRequest, JangbuError, NotAllowed, OutcomeUnknown, Overloaded,
  Refused, StepRefused, Unavailable,
} from "./errors.ts";
export { IdGenerator, accountId, accountIdUnchecked } from "./ids.ts";
export { ALL } from "./records.ts";
export { Steps } from "./steps.ts";

export type * from "./options.ts";
export type * from "./types.ts";
// Both modules have a `StepResult`. The public one extends the generated one.
export type { StepResult } from "./options.ts";
export type { Ledger } from "./ledger.ts";
export type { Reason, Status } from "./schema.ts";
export type { Step } from "./steps.ts";
export type { Transactions } from "./transactions.ts";
