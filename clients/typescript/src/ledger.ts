// The handle of a declared ledger, which adds the calls on named accounts to those of transactions.ts.

import { Absent } from "./cluster.ts";
import { InvalidRequest } from "./errors.ts";
import { toLedgerKey } from "./items.ts";
import { Lists } from "./lists.ts";
import { type LedgerKey, isInLedger, ledgerPath, toAccount, toAccountKind, toAccountName } from "./names.ts";
import type { CallOptions, EventsOptions, IdOrName, KindFilter, StatementFilter } from "./options.ts";
import { refuseUnknownFilters, toQuery } from "./records.ts";
import type { Submit } from "./request.ts";
import { Status } from "./schema.ts";
import { Transactions } from "./transactions.ts";
import type { Account, Created, Events, Statement } from "./types.ts";

const STATEMENT_FILTERS = ["since", "until", "limit"];
const KIND_FILTERS = ["minBalance", "maxBalance", "since", "limit"];

/** A handle for the transactions and the named accounts in one ledger, returned by `Client.ledger`. */
export class Ledger extends Transactions {
  readonly #ledger: LedgerKey;
  readonly #read: string;
  readonly #submit: Submit;
  readonly #lists: Lists;

  constructor(ledger: number | string, read: string, submit: Submit) {
    super(ledger, read, submit);
    this.#ledger = toLedgerKey(ledger);
    this.#read = read;
    this.#submit = submit;
    this.#lists = new Lists(read, submit);
  }

  /** Returns a named account. An account that hasn't been opened has zero balances, and the timestamp 0. */
  async account(name: string, options?: CallOptions): Promise<Account> {
    const parse = (response: unknown) => {
      const { account } = response as { account: Account };
      const isOwn = isInLedger(account, this.#ledger) && account.name === name;
      if (!isOwn) throw new TypeError("the response is for a different account");
      return account;
    };
    const path = `${this.#accountPath(name)}?read=${this.#read}`;
    return this.#submit({ request: { method: "GET", path, parse } }, options);
  }

  /**
   * Opens a named account, and also succeeds if it is open. The result has the account's `id`. A step opens its
   * accounts by itself, unless their kind is declared with `must_exist`.
   */
  async open(name: string, options?: CallOptions): Promise<Created> {
    const parse = (response: unknown) => {
      const created = response as Created;
      const hasSucceeded = created.status === Status.CREATED || created.status === Status.EXISTS;
      if (!hasSucceeded || typeof created.id !== "bigint") throw new TypeError("the response isn't an opening's");
      return created;
    };
    return this.#submit({ request: { method: "PUT", path: this.#accountPath(name), isOpening: true, parse } }, options);
  }

  /**
   * Returns one page of an account's statement, newest first, with a line for each step that changed the posted
   * balance. If the page has `nextUntil`, pass that value as `until` to get the next page.
   *
   * A named account that hasn't been opened has an empty statement. For an unknown id, the result is `undefined`.
   */
  statement(account: string, filter?: StatementFilter, options?: CallOptions): Promise<Statement>;
  statement(account: IdOrName, filter?: StatementFilter, options?: CallOptions): Promise<Statement | undefined>;
  async statement(
    account: IdOrName, filter: StatementFilter = {}, options?: CallOptions,
  ): Promise<Statement | undefined> {
    refuseUnknownFilters(filter, STATEMENT_FILTERS);
    const query = new URLSearchParams({ ...toQuery(filter), read: this.#read });
    const path = `${ledgerPath(this.#ledger)}/accounts/${toAccount("account", account)}/statement?${query}`;
    try {
      return await this.#submit({ request: { method: "GET", path, parse: parseStatement } }, options);
    } catch (error) {
      if (error instanceof Absent && typeof account === "bigint") return undefined;
      throw error;
    }
  }

  /**
   * Yields the accounts of one kind that match a filter, in order of creation. The list isn't a snapshot: each balance
   * is read when its page is requested.
   */
  async *accounts(kind: string, filter?: KindFilter, options?: CallOptions): AsyncGenerator<Account> {
    const list = {
      path: `${ledgerPath(this.#ledger)}/accounts`,
      name: "accounts" as const,
      parameters: { kind: toAccountKind(kind) },
      knownFilters: KIND_FILTERS,
      belongs: (account: Account) => isInLedger(account, this.#ledger),
    };
    yield* this.#lists.records(list, filter, options);
  }

  /** Yields this ledger's balance changes after `cursor`, in the same way as `Client.events`. */
  async *events(cursor = "0-0", options: Omit<EventsOptions, "ledger"> = {}): AsyncGenerator<Events> {
    if ("ledger" in options) throw new InvalidRequest("ledger", "is not an option of a ledger's events");
    const ledger = this.#ledger.ledger_name ?? this.#ledger.ledger;
    yield* this.#lists.events(cursor, { ...options, ledger });
  }

  #accountPath(name: string): string {
    return `${ledgerPath(this.#ledger)}/accounts/${toAccountName("name", name)}`;
  }
}

function parseStatement(response: unknown): Statement {
  const { lines, nextUntil } = response as Statement;
  if (!lines.every((line) => typeof line.balanceAfter === "bigint")) throw new TypeError("a line has no balance");
  return nextUntil === undefined ? { lines } : { lines, nextUntil };
}
