// Checks the ledgers and the accounts of a call, each of which is a number or a name.
//
// A name is always a string, and a number never is. A name begins with a letter, so a node never reads it as a number,
// and it has only characters that need no escaping in a URL's path.
//
// Not here: the kinds and key formats of a ledger, which only a node knows.

import { InvalidRequest } from "./errors.ts";
import { toDecimal } from "./records.ts";

const NAME_LENGTH_MAX = 64;
const WORD = /^[a-z][a-z0-9_]*$/;
// The lookahead refuses a UUID without hyphens, which would otherwise pass for a kind if it began with a letter.
const ACCOUNT_NAME = /^(?![0-9a-f]{32}$)[a-z][a-z0-9_]*(:[A-Za-z0-9._-]+)*$/;

/** The field by which a step refers to its ledger, with its name in JSON. Exactly one of the two is set. */
export interface LedgerKey {
  ledger?: number;
  ledger_name?: string;
}

/** Returns a ledger's name. */
export function toLedgerName(value: unknown): string {
  return matching("ledger", value, WORD, "must be a number, or a ledger's name such as eur");
}

/** Returns the name of a kind of transfer. */
export function toKind(path: string, value: unknown): string {
  return matching(path, value, WORD, "must be the name of a kind, such as top_up");
}

/** Returns the name of a kind of account. */
export function toAccountKind(value: unknown): string {
  return matching("kind", value, WORD, "must be the name of a kind of account, such as wallet");
}

/** Returns an account's id or name, as JSON has it. */
export function toAccount(path: string, value: unknown): string {
  return typeof value === "string" ? toAccountName(path, value) : toDecimal(path, value);
}

export function toAccountName(path: string, value: unknown): string {
  const expected =
    `must be a name such as bank or wallet:alice, of at most ${NAME_LENGTH_MAX} characters, ` +
    "with only A-Za-z0-9._- in each part of its key; an id is a bigint, never a string";
  return matching(path, value, ACCOUNT_NAME, expected);
}

/** Returns the path below which a ledger's transactions and named accounts are. */
export function ledgerPath(key: LedgerKey): string {
  return `/v1/ledgers/${key.ledger_name ?? key.ledger}`;
}

/** Returns whether a record of a response can belong to the ledger. Only some records have their ledger's name. */
export function isInLedger(record: { ledger: number; ledgerName?: string }, key: LedgerKey): boolean {
  if (key.ledger_name === undefined) return record.ledger === key.ledger;
  return record.ledgerName === undefined || record.ledgerName === key.ledger_name;
}

function matching(path: string, value: unknown, pattern: RegExp, expected: string): string {
  // The type comes first, because `test` would read `undefined` and `null` as words.
  if (typeof value === "string" && value.length <= NAME_LENGTH_MAX && pattern.test(value)) return value;
  throw new InvalidRequest(path, expected);
}
