// The JSON of the ledger's records: snake_case, with 64 and 128 bits as decimal strings; here camelCase and bigint.
//
// Not here: the fields, their limits and their types, which are generated (schema.ts, types.ts).

import { InvalidRequest } from "./errors.ts";
import { BIGINT_FIELDS, BITS, TEXT_BYTES_MAX, TIMESTAMP_FIELDS, TRANSFER } from "./schema.ts";
import { isObject, isResultToJson } from "./stringify.ts";

/**
 * The amount 2^128 - 1, which posts, captures or refunds the entire remaining amount, or pays as much as the sources
 * can cover.
 */
export const ALL = 2n ** 128n - 1n;

/** The JSON of a new account or transfer. Only the fields that the library reads or sets are declared. */
export interface EventJson {
  id: string;
  flags?: string[];
  debit_account_id?: string;
  credit_account_id?: string;
  amount?: string;
  pending_id?: string;
  original_id?: string;
  timeout?: number;
  user_data_128?: string;
  timestamp?: string;
  limit?: string;
  closed_until?: string;
}

// The fields and the parameters that may be given as a Date.
const TIMES = new Set([...TIMESTAMP_FIELDS, "after", "since", "until"]);
// The fields and the parameters that are decimal strings in JSON.
const WIDE = new Set([...BIGINT_FIELDS, ...TIMES, "log_index"]);
// The parameters that are signed amounts.
const BALANCE_BOUNDS = new Set(["min_balance", "max_balance"]);
// The greatest value of a setting. As milliseconds it is about 12 days; a timer of twice that would fire at once.
const SETTING_MAX = 2 ** 30;
// This time is later than every timestamp, and RFC 3339 can still express it.
const LATEST_MS = Date.UTC(9999, 0, 1);
// The unit that a present-day time since 1970 probably has, by its number of digits. Nanoseconds have 19 digits.
const WRONG_UNITS: Partial<Record<number, string>> = { 10: "seconds", 13: "milliseconds", 16: "microseconds" };

const NOT_IN_CLOSING = ["debit_account_id", "credit_account_id"];
/** The fields and the flags that `Client.closePeriod` takes, beside `account` and `against`. */
export const CLOSING = { ...TRANSFER, fields: TRANSFER.fields.filter((name) => !NOT_IN_CLOSING.includes(name)) };

// eslint-disable-next-line no-control-regex -- The pattern exists to find control characters.
const CONTROL = /[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]/;
const WITHOUT_AMOUNT = ["void_pending_transfer", "freezing", "unfreezing", "setting_limit", "closing_period"];
// These bounds exceed what the API needs. They limit the memory that unknown field names can take.
const CACHED_NAMES_MAX = 1_000;
const CACHED_NAME_LENGTH_MAX = 64;

const isAboveZero = (decimal?: string) => decimal !== undefined && decimal !== "0";
const snakeCase = cached((name) => name.replace(/[A-Z]|\d+/g, (part) => `_${part.toLowerCase()}`));
const camelCase = cached((name) => name.replace(/_([a-z0-9])/g, (_, letter: string) => letter.toUpperCase()));

/** Returns a conversion of field names that remembers its results. */
function cached(convert: (name: string) => string): (name: string) => string {
  const known = new Map<string, string>();
  return (name) => {
    let converted = known.get(name);
    if (converted === undefined) {
      converted = convert(name);
      if (known.size < CACHED_NAMES_MAX && name.length <= CACHED_NAME_LENGTH_MAX) known.set(name, converted);
    }
    return converted;
  };
}

/**
 * Returns the JSON of an account or a transfer, without the fields that are `undefined`. The JSON shares no object with
 * `record`. `known` lists the fields and the flags that are allowed.
 *
 * Throws for a value that a node would refuse, because the node would refuse the whole batch. A transfer also needs
 * `checkedTransfer`, once all of its flags are set.
 */
export function toJson(record: unknown, known = TRANSFER): EventJson {
  const fields = toFields(record, (name, value) => {
    if (!known.fields.includes(name)) {
      const advice = name === "pending" ? '; to hold money, pass flags: ["pending"]' : "";
      throw new InvalidRequest(name, `is not a field of this request${advice}`);
    }
    if (WIDE.has(name)) return toDecimal(name, value);
    if (TEXT_BYTES_MAX.has(name)) return toText(name, value);
    if (name === "flags") return toFlags(value, known.flags);
    if (typeof value === "number" && Number.isSafeInteger(value) && value >= 0) return value;
    throw new InvalidRequest(name, "must be a whole number such as 5");
  });
  for (const [name, bits] of BITS) {
    const value = BigInt(String(fields[name] ?? 0));
    // A Date before 1970 has become a negative value.
    if (value < 0n || value >= 1n << BigInt(bits)) {
      throw new InvalidRequest(name, `must be from 0 to 2^${bits} - 1`);
    }
  }
  const event: Partial<EventJson> = fields;
  if (!event.id) throw new InvalidRequest("id", "is missing");
  if (event.timestamp === "0") delete event.timestamp;
  if (event.timestamp && !event.flags?.includes("imported")) {
    throw new InvalidRequest("timestamp", 'is set by the ledger, unless the flags have "imported"');
  }
  return event as EventJson;
}

/** Returns the transfer, or throws if its fields don't fit its flags. */
export function checkedTransfer(event: EventJson): EventJson {
  if (!event.amount && !event.flags?.some((flag) => WITHOUT_AMOUNT.includes(flag))) {
    const advice = "set it even if it is 0 (in a post or refund, 2^128 - 1 means the entire amount)";
    throw new InvalidRequest("amount", `is not set; ${advice}`);
  }

  if (event.flags?.includes("refund")) {
    if (isAboveZero(event.pending_id)) {
      throw new InvalidRequest("pending_id", "must be 0 in a refund; use `original_id` instead");
    }
  } else if (isAboveZero(event.original_id)) {
    throw new InvalidRequest("original_id", "requires the `refund` flag");
  }

  if (event.flags?.includes("setting_limit")) {
    if (isAboveZero(event.user_data_128)) {
      throw new InvalidRequest("user_data_128", "must be 0 with `setting_limit`; put the new limit in `limit`");
    }
    if (event.limit === undefined) {
      throw new InvalidRequest("limit", "is not set; with `setting_limit`, set it even if it is 0");
    }
  } else if (event.limit !== undefined) {
    throw new InvalidRequest("limit", "requires the `setting_limit` flag");
  }

  if (event.closed_until !== undefined && !event.flags?.includes("closing_period")) {
    throw new InvalidRequest("closed_until", "requires the `closing_period` flag");
  }
  return event;
}

/** Refuses a filter that isn't one of `known`, even if it is `undefined`: a misspelt name would match every record. */
export function refuseUnknownFilters(filter: unknown, known: string[]): void {
  if (!isObject(filter)) throw new InvalidRequest("filter", "must be an object");
  for (const key of keysOf(filter)) {
    if (key === "timeoutMs" || key === "signal") {
      throw new InvalidRequest(key, "is not a filter; pass it in the options, which are the next argument");
    }
    if (!known.includes(camelCase(key))) {
      throw new InvalidRequest(key, `is not a filter of this call; valid filters are ${known.join(", ")}`);
    }
  }
}

/** Returns a filter as the parameters of a URL. */
export function toQuery(filter: unknown): Record<string, string> {
  if (isObject(filter) && "reference" in filter && filter.reference === undefined) {
    throw new InvalidRequest("reference", "is undefined, which would match every record; omit it if that is intended");
  }
  return toFields(filter, (name, value) => {
    if (TEXT_BYTES_MAX.has(name)) return toText(name, value);
    if (TIMES.has(name)) return toTime(name, value);
    if (BALANCE_BOUNDS.has(name)) return toSignedDecimal(name, value);
    // In a filter, `limit` is a count of records, and not an overdraft limit.
    return WIDE.has(name) && name !== "limit" ? toDecimal(name, value) : String(value);
  });
}

/** Returns the defined properties of an object, with names in snake_case and values from `convert(name, value)`. */
export function toFields<Json>(record: unknown, convert: (name: string, value: unknown) => Json): Record<string, Json> {
  if (!isObject(record)) throw new InvalidRequest("", "expected an object");
  const fields = new Map<string, Json>();
  for (const key of keysOf(record)) {
    const name = snakeCase(key);
    const value = record[key];
    if (value === undefined || isResultToJson(value)) continue;
    if (fields.has(name)) throw new InvalidRequest(name, "is specified twice, with different spellings");
    fields.set(name, convert(name, value));
  }
  return Object.fromEntries(fields);
}

function toFlags(value: unknown, known: string[]): string[] {
  if (!Array.isArray(value)) throw new InvalidRequest("flags", "must be an array of names");
  const flags = [...new Set<unknown>(value)]; // a node limits the length of the list
  return flags.map((flag) => {
    if (typeof flag === "string" && known.includes(flag)) return flag;
    throw new InvalidRequest(
      "flags",
      `\`${String(flag).slice(0, 60)}\` is not a flag; valid flags are ${known.join(", ")}`,
    );
  });
}

/** Returns a reference or a memo, or throws. The error doesn't quote the text, since errors are logged. */
export function toText(name: string, value: unknown): string {
  if (typeof value !== "string") throw new InvalidRequest(name, "must be a string");
  // A URL would have U+FFFD in place of the surrogate.
  if (/\p{Surrogate}/u.test(value)) {
    throw new InvalidRequest(name, "contains an unpaired surrogate, which UTF-8 can't encode");
  }
  const bytesMax = TEXT_BYTES_MAX.get(name) ?? Infinity;
  if (new TextEncoder().encode(value).length > bytesMax) {
    throw new InvalidRequest(name, `must not be longer than ${bytesMax} bytes of UTF-8`);
  }
  if (CONTROL.test(value)) {
    throw new InvalidRequest(name, "must not contain control characters, line breaks or bidirectional controls");
  }
  return value;
}

/** Refuses options that nothing reads. */
export function refuseUnknown(options: object): void {
  const names = Object.keys(options);
  if (names.length > 0) throw new InvalidRequest(names[0], "is not an option");
}

/** Throws unless a setting or an option is a valid number of milliseconds. */
export function checkDuration(name: string, value: number): void {
  if (!(Number.isFinite(value) && value > 0 && value <= SETTING_MAX)) {
    throw new InvalidRequest(name, "must be a number greater than 0 and at most 2^30");
  }
}

/** Throws unless each setting or option is a whole number of at least `least`. */
export function checkWhole(values: Record<string, number>, least: number): void {
  for (const [name, value] of Object.entries(values)) {
    if (!(Number.isInteger(value) && value >= least && value <= SETTING_MAX)) {
      throw new InvalidRequest(name, `must be a whole number from ${least} to 2^30`);
    }
  }
}

/** Returns the names of an object's own and inherited properties: with the getters of its class, without methods. */
function keysOf(record: object): Iterable<string> {
  if (Object.getPrototypeOf(record) === Object.prototype) return Object.getOwnPropertyNames(record);
  const keys = new Set<string>();
  for (let owner: unknown = record; owner && Object.getPrototypeOf(owner); owner = Object.getPrototypeOf(owner)) {
    for (const [key, { value }] of Object.entries(Object.getOwnPropertyDescriptors(owner))) {
      if (owner === record || typeof value !== "function") keys.add(key);
    }
  }
  return new Set([...Object.keys(record), ...keys]);
}

/** Returns whether a value is a Date. `instanceof` would miss a Date from outside a sandbox such as Jest's. */
function isDate(value: unknown): value is Date {
  return Object.prototype.toString.call(value) === "[object Date]";
}

/** Returns a time for a URL or a step. A Date is sent in RFC 3339, because the number 0 would mean no bound. */
export function toTime(name: string, value: unknown): string {
  const isValidDate = isDate(value) && !Number.isNaN(value.getTime());
  if (!isValidDate) return toDecimal(name, value);
  return new Date(Math.min(Math.max(value.getTime(), 0), LATEST_MS)).toISOString();
}

/** Returns a value of 64 or 128 bits as a decimal string, for a body or a URL. Throws if the value is invalid. */
export function toDecimal(name: string, value: unknown): string {
  if (TIMES.has(name) && isDate(value)) {
    if (Number.isNaN(value.getTime())) throw new InvalidRequest(name, "is an invalid Date");
    return (BigInt(value.getTime()) * 1_000_000n).toString();
  }
  if (TIMES.has(name)) {
    const expected = "must be a Date, or a bigint of nanoseconds since 1970";
    if (typeof value !== "bigint") throw new InvalidRequest(name, `${expected}, got ${String(value)}`);
    // A node refuses a wrong unit too, but advises RFC 3339. An imported record may have any timestamp.
    const unit = WRONG_UNITS[String(value).length];
    if (unit && name !== "timestamp") throw new InvalidRequest(name, `${expected}, but the value looks like ${unit}`);
  }
  // A number may have been rounded already.
  if (typeof value !== "bigint") throw new InvalidRequest(name, `must be a bigint such as 5n, got ${String(value)}`);
  if (value < 0n || value > ALL) throw new InvalidRequest(name, "must be from 0 to 2^128 - 1");
  return value.toString();
}

/** Returns a signed amount as a decimal string. Throws if the value is invalid. */
export function toSignedDecimal(path: string, value: unknown): string {
  if (typeof value === "bigint" && value >= -ALL && value <= ALL) return value.toString();
  throw new InvalidRequest(path, `must be a bigint from -(2^128 - 1) to 2^128 - 1, got ${String(value)}`);
}

/** Converts a response, or its field `name`, to camelCase and bigint. The values of unknown fields are kept. */
export function fromJson(value: unknown, name = ""): unknown {
  if (Array.isArray(value)) return value.map((element) => fromJson(element));
  if (isObject(value)) {
    const fields = Object.entries(value).map(([key, field]) => [camelCase(key), fromJson(field, key)]);
    return Object.fromEntries(fields);
  }
  if (!WIDE.has(name)) return value;
  const decimal = String(value);
  if (!/^-?\d+$/.test(decimal)) throw new TypeError(`${name} is ${decimal}`);
  return BigInt(decimal);
}
