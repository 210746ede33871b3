// The handle of a declared ledger, which adds the calls on named accounts to those of transactions.ts.

import { toLedgerKey } from "./items.ts";
import { type LedgerKey, isInLedger, ledgerPath, toAccountName } from "./names.ts";
import type { CallOptions } from "./options.ts";
import { Status } from "./schema.ts";
import { type Submit, Transactions } from "./transactions.ts";
import type { Account, Created } from "./types.ts";

/** A handle for the transactions and the named accounts in one ledger, returned by `Client.ledger`. */
export class Ledger extends Transactions {
  readonly #ledger: LedgerKey;
  readonly #read: string;
  readonly #submit: Submit;

  constructor(ledger: number | string, read: string, submit: Submit) {
    super(ledger, read, submit);
    this.#ledger = toLedgerKey(ledger);
    this.#read = read;
    this.#submit = submit;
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

  #accountPath(name: string): string {
    return `${ledgerPath(this.#ledger)}/accounts/${toAccountName("name", name)}`;
  }
}
