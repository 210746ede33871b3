// The JSON of the items that a step sends, with their sources and splits, and of its conditions.
//
// Only the type and the range of each value are checked here. A node checks whether the values fit together.

import { InvalidRequest } from "./errors.ts";
import { type LedgerKey, toAccount, toKind, toLedgerName } from "./names.ts";
import { ALL, toDecimal, toFields, toSignedDecimal } from "./records.ts";
import { isObject } from "./stringify.ts";

const NAME = /^[A-Za-z0-9][A-Za-z0-9._:-]{0,63}$/;

/** The fields of an item's JSON that the library reads. */
export interface ItemJson {
  amount?: string;
  sources?: object[];
  splits?: object[];
}

/** A table has a function for each field, which returns the field's JSON or throws. */
type Table = Record<string, (path: string, value: unknown) => unknown>;

const SOURCE: Table = {
  account_id: toAccount,
  max: toDecimal,
  up_to_balance: toFlag,
};
const SPLIT: Table = {
  account_id: toAccount,
  code: toCode,
  kind: toKind,
  amount: toDecimal,
  share: toShare,
  rest: toFlag,
};
const ITEM: Table = {
  name: (path, name) => (name === "" ? undefined : toName(path, name)),
  amount: (path, amount) => (amount === ALL ? "all" : toDecimal(path, amount)),
  code: toCode,
  kind: toKind,
  sources: (path, sources) => toList(path, sources, SOURCE),
  to: toAccount,
  splits: (path, splits) => toList(path, splits, SPLIT),
};
const CONDITION: Table = {
  account_id: toAccount,
  min_balance: toSignedDecimal,
  max_balance: toSignedDecimal,
  max_debits: toDecimal,
  max_credits: toDecimal,
  unchanged: toBalances,
};

/** Returns the JSON of a list of items. An error names the field as a node does, such as `items[1].splits[0].code`. */
export function toItems(items: unknown): ItemJson[] {
  const list: ItemJson[] = toList("items", items, ITEM);
  const index = list.findIndex((item) => item.amount === undefined);
  if (index >= 0) throw new InvalidRequest(`items[${index}].amount`, "is missing");
  return list;
}

/** Returns the JSON of a list of conditions. */
export function toConditions(conditions: unknown): object[] {
  return toList("conditions", conditions, CONDITION);
}

/** Returns the id of a transaction or a refund, or the name of an item. It needs no escaping in a URL. */
export function toName(path: string, value: unknown): string {
  if (typeof value === "string" && NAME.test(value)) return value;
  throw new InvalidRequest(path, "must be 1 to 64 characters from A-Za-z0-9._:- and begin with a letter or digit");
}

/** Returns the field by which a step refers to a ledger, given the ledger's name or number. */
export function toLedgerKey(ledger: unknown): LedgerKey {
  if (typeof ledger === "string") return { ledger_name: toLedgerName(ledger) };
  return { ledger: toWhole("ledger", ledger, 32) };
}

/** Returns a number, or throws unless it is an unsigned integer of at most `bits` bits. */
export function toWhole(path: string, value: unknown, bits: number): number {
  if (typeof value === "number" && Number.isInteger(value) && value >= 0 && value < 2 ** bits) return value;
  throw new InvalidRequest(path, `must be a whole number from 0 to 2^${bits} - 1`);
}

function toList(path: string, list: unknown, table: Table): object[] {
  if (!Array.isArray(list)) throw new InvalidRequest(path, "must be an array");
  return Array.from(list, (element, index) => toElement(`${path}[${index}]`, element, table));
}

function toElement(path: string, element: unknown, table: Table): object {
  if (typeof element !== "object" || element === null) throw new InvalidRequest(path, "must be an object");
  return toFields(element, (name, value) => {
    if (!Object.hasOwn(table, name)) throw new InvalidRequest(`${path}.${name}`, "is not a field of this request");
    return table[name](`${path}.${name}`, value);
  });
}

/** Returns the four sums of an account, without its other fields. */
function toBalances(path: string, account: unknown): object {
  if (!isObject(account)) throw new InvalidRequest(path, "must be an account, as returned by getAccount");
  return {
    debits_pending: toDecimal(`${path}.debits_pending`, account.debitsPending),
    debits_posted: toDecimal(`${path}.debits_posted`, account.debitsPosted),
    credits_pending: toDecimal(`${path}.credits_pending`, account.creditsPending),
    credits_posted: toDecimal(`${path}.credits_posted`, account.creditsPosted),
  };
}

function toCode(path: string, value: unknown): number {
  return toWhole(path, value, 16);
}

function toShare(path: string, value: unknown): string {
  if (typeof value !== "string") throw new InvalidRequest(path, 'must be a string such as "19/119"');
  return value;
}

/** Returns `undefined` for a flag that is false, which leaves the flag out of the request. */
function toFlag(path: string, value: unknown): true | undefined {
  if (typeof value !== "boolean") throw new InvalidRequest(path, "must be true or false");
  return value ? true : undefined;
}
