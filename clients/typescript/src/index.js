// The types and their documentation are in index.d.ts.
export { Client } from "./client.js";
export {
  HistoryChanged, InvalidRequest, JangbuError, NotAllowed, OutcomeUnknown, Overloaded, Refused, Unavailable,
} from "./errors.js";
export { IdGenerator } from "./ids.js";
export { ALL } from "./records.js";
