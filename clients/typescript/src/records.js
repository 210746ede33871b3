// The JSON of the ledger's records: snake_case, with 64 and 128 bits as decimal strings; here camelCase and bigint.

import { InvalidRequest } from "./errors.js";

const WIDE = new Set([
  "id", "debit_account_id", "credit_account_id", "amount", "pending_id", "user_data_128", "user_data_64",
  "debits_pending", "debits_posted", "credits_pending", "credits_posted", "balance", "balance_after", "timestamp", "by",
  "expires_at", "next_after", "since", "until", "at", "log_index", "limit", "refunded",
]);

// What may be given as a Date.
const TIMES = new Set(["since", "until", "at"]);

// What the ledger sets. A request with one of them is refused.
const ANSWERED = new Set([
  "debits_pending", "debits_posted", "credits_pending", "credits_posted", "balance", "balance_after", "timestamp",
  "limit", "pending", "refunded", "refunds",
]);

const TEXTS = new Set(["reference", "memo"]);

const snakeCase = (name) => name.replace(/[A-Z]|\d+/g, (part) => `_${part.toLowerCase()}`);
const camelCase = (name) => name.replace(/_([a-z0-9])/g, (_, letter) => letter.toUpperCase());

/** The fields of a request, without those that are `undefined`. */
export const toJson = (record) => toFields(record, false);

/** The same of a filter, whose `limit` is a count of records and not an account's. */
export const toQuery = (filter) => toFields(filter, true);

function toFields(record, isFilter) {
  const fields = new Map();
  for (const key of keysOf(record)) {
    const [name, value] = [snakeCase(key), record[key]];
    if (value === undefined) continue;
    if (fields.has(name)) throw new InvalidRequest(name, "is given in two spellings");
    const isCount = isFilter && name === "limit";
    if (ANSWERED.has(name) && !isCount) {
      const advice = name === "pending" ? '; to hold money, pass flags: ["pending"]' : "";
      throw new InvalidRequest(name, `is set by the ledger, not in a request${advice}`);
    }
    // JSON would leave the first two out, and make `{}` of a Set.
    if (["function", "symbol"].includes(typeof value) || (name === "flags" && !Array.isArray(value))) {
      throw new InvalidRequest(name, name === "flags" ? "must be an array" : `must not be a ${typeof value}`);
    }
    if (TEXTS.has(name)) checkText(name, value);
    fields.set(name, WIDE.has(name) && !isCount ? toDecimal(name, value) : value);
  }
  return Object.fromEntries(fields);
}

// The errors don't repeat the value, since errors are logged.
function checkText(name, value) {
  if (typeof value !== "string") throw new InvalidRequest(name, "must be a string");
  // A URL would have U+FFFD in its place.
  if (/\p{Surrogate}/u.test(value)) throw new InvalidRequest(name, "has an unpaired surrogate, which UTF-8 can't encode");
}

/** Refuses options that nothing reads. */
export function refuseUnknown(options) {
  for (const name of Object.keys(options)) throw new InvalidRequest(name, "is no option");
}

// Own and inherited properties, getters of a class among them, without its methods.
function keysOf(record) {
  const keys = new Set();
  for (let owner = record; owner && Object.getPrototypeOf(owner) !== null; owner = Object.getPrototypeOf(owner)) {
    for (const [key, { value }] of Object.entries(Object.getOwnPropertyDescriptors(owner))) {
      if (owner === record || typeof value !== "function") keys.add(key);
    }
  }
  return new Set([...Object.keys(record), ...keys]);
}

/** A value of 64 or 128 bits, for a body or a URL. */
export function toDecimal(name, value) {
  if (TIMES.has(name) && value instanceof Date) {
    if (Number.isNaN(value.getTime())) throw new InvalidRequest(name, "is an invalid Date");
    return (BigInt(value.getTime()) * 1_000_000n).toString();
  }
  // A number may have been rounded already.
  if (typeof value !== "bigint") throw new InvalidRequest(name, `must be a bigint such as 5n, and is ${value}`);
  return value.toString();
}

/** A response. Fields that this version doesn't know stay as they are. */
export function fromJson(value, name) {
  if (Array.isArray(value)) return value.map((element) => fromJson(element));
  if (value !== null && typeof value === "object") {
    return Object.fromEntries(Object.entries(value).map(([name, value]) => [camelCase(name), fromJson(value, name)]));
  }
  if (!WIDE.has(name)) return value;
  if (!/^-?\d+$/.test(value)) throw new TypeError(`${name} is ${value}`);
  return BigInt(value);
}
