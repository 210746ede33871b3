/** Writes a statement as CSV in which spreadsheets keep Hangul, long ids and exact amounts intact. */

import { line, numberCell, textCell } from "./cells.js";
import {
  accountName,
  bookTime,
  currency,
  milliseconds,
  plainAmount,
  shownBalance,
  t,
  transferKind,
} from "./format.js";
import { lineLabel, shownChange } from "./lines.js";

/** The number of rows after which a file is cut. A spreadsheet takes a million; for more there is `jangbu export`. */
export const rowsMax = 500_000;

const COLUMNS = [
  "date",
  "time",
  "kind",
  "party",
  "party_name",
  "out",
  "in",
  "balance",
  "currency",
  "transfer",
  "reference",
  "memo",
  "party_reference",
  "transaction",
  "refund",
  "by_kind",
];

/**
 * Returns the statement as CSV: a header, the opening balance, the rows oldest first, and the closing balance. `rows`
 * are given newest first. `from` and `to` are the dates of the two balances, and may be empty.
 */
export function sheet({ account, rows, opening, closing }, from, to) {
  const { ledger, code } = account;
  const balance = (sum) => ({
    balance: sum === null ? "" : numberCell(plainAmount(shownBalance(sum, code, ledger), ledger)),
    currency: textCell(currency(ledger)),
  });
  const kindAmount = (kind) => {
    const name = transferKind({ code: kind.code, ledger });
    return `${name} ${plainAmount(String(shownChange(kind, account)), ledger)}`;
  };
  const movement = (row) => {
    const [date, time] = bookTime(milliseconds(row.timestamp), ledger);
    const change = shownChange(row, account);
    const magnitude = change < 0n ? -change : change;
    return {
      date,
      time,
      kind: textCell(lineLabel(row, ledger)),
      party: textCell(row.counterparty_id),
      party_name: textCell(accountName(row.counterparty_id) ?? ""),
      [change < 0n ? "out" : "in"]: numberCell(plainAmount(String(magnitude), ledger)),
      ...balance(row.balance_after),
      transfer: textCell(row.transfer_id ?? ""),
      reference: textCell(row.reference),
      memo: textCell(row.memo),
      party_reference: textCell(row.counterparty_reference ?? ""),
      transaction: textCell(row.transaction_id ?? ""),
      refund: textCell(row.refund_id ?? ""),
      by_kind: textCell(row.by_kind.map(kindAmount).join(" | ")),
    };
  };
  const records = [
    Object.fromEntries(COLUMNS.map((name) => [name, t(`csv.${name}`)])),
    { date: from, kind: t("opening"), ...balance(opening) },
    ...rows.map(movement).reverse(),
    { date: to, kind: t("closing"), ...balance(closing) },
  ];
  return records.map((record) => `${line(COLUMNS.map((name) => record[name] ?? ""))}\r\n`).join("");
}

export function fileName(id, from, to) {
  return [t("statement"), id, from, to].filter(Boolean).join("-").replace(/\s+/g, "-") + ".csv";
}

/** Lets the browser download `text` as a CSV file. */
export function save(name, text) {
  const link = document.createElement("a");
  // Without the byte order mark, Excel reads the file in its country's legacy encoding.
  link.href = URL.createObjectURL(new Blob(["\ufeff", text], { type: "text/csv;charset=utf-8" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
