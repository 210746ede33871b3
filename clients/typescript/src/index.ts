// The types and their documentation are in index.d.ts.
export { Client } from "./client.js";
export {
  AlreadyBooked, HistoryChanged, HoldEnded, InvalidRequest, JangbuError, NotAllowed, OutcomeUnknown, Overloaded,
  Refused, StepRefused, Unavailable,
} from "./errors.js";
export { IdGenerator, accountId } from "./ids.js";
export { ALL } from "./records.js";
