/** Writes a statement as CSV in which spreadsheets keep Hangul, long ids and exact amounts intact. */

import {
  accountName,
  bookTime,
  currency,
  isOutgoing,
  milliseconds,
  plainAmount,
  purpose,
  shownBalance,
  t,
} from "./format.js";

/** The number of rows after which a file is cut. A spreadsheet takes a million; for more there is `jangbu export`. */
export const rowsMax = 500_000;

/** Spreadsheets keep fifteen digits of a number. */
const DIGITS_MAX = 15;

/** Returns a number's cell. A number that a spreadsheet would round becomes a formula whose value is text. */
function numberCell(number) {
  return number.replace(/[-.]/g, "").length > DIGITS_MAX ? `="${number}"` : number;
}

/**
 * Returns a text's cell, which a spreadsheet takes neither for a number nor for a formula. An apostrophe is put before
 * whatever could start a formula, also after a semicolon or a tab, which some spreadsheets take as separators.
 */
function textCell(text) {
  return /^\d+$/.test(text) ? `="${text}"` : text.replace(/(^|[;\t])(?=[\s"]*[=+\-@＝＋－＠])/g, "$1'");
}

function line(cells) {
  return cells.map((cell) => (/[",\r\n]/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell)).join(",");
}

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
  const movement = ({ transfer, balance_after: after }) => {
    const isDebited = transfer.debit_account_id === account.id;
    const other = isDebited ? transfer.credit_account_id : transfer.debit_account_id;
    const otherReference = isDebited ? transfer.credit_account_reference : transfer.debit_account_reference;
    const [date, time] = bookTime(milliseconds(transfer.timestamp), ledger);
    return {
      date,
      time,
      kind: textCell(purpose(transfer)),
      party: numberCell(other),
      party_name: textCell(accountName(other) ?? ""),
      [isOutgoing(account, transfer) ? "out" : "in"]: numberCell(plainAmount(transfer.amount, ledger)),
      ...balance(after),
      transfer: numberCell(transfer.id),
      reference: textCell(transfer.reference),
      memo: textCell(transfer.memo),
      party_reference: textCell(otherReference ?? ""),
      transaction: textCell(transfer.leg?.transaction_id ?? ""),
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
