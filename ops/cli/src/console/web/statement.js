/** A statement as CSV that spreadsheets open as it is meant: Hangul, long ids, exact amounts. */

import { accountName, bookTime, currency, milliseconds, plainAmount, t, transferKind } from "./format.js";

/** A spreadsheet takes a million rows; for more there is `jangbu export`. */
export const rowsMax = 500_000;

/** Spreadsheets keep fifteen digits of a number. */
const DIGITS_MAX = 15;

/** Digits as they are: a formula whose value is text. */
function exact(number) {
  return number.replace(/[-.]/g, "").length > DIGITS_MAX ? `="${number}"` : number;
}

/** Text that can't be taken for a formula. */
function plain(text) {
  return /^[=+\-@\t]/.test(text) ? `'${text}` : text;
}

function line(cells) {
  return cells.map((cell) => (/[",\r\n]/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell)).join(",");
}

export function sheet(id, ledger, rows) {
  const names = ["date", "time", "kind", "party", "party_name", "out", "in", "balance", "currency", "transfer"];
  const cells = ({ transfer, balance_after: balance }) => {
    const isOut = transfer.debit_account_id === id;
    const other = isOut ? transfer.credit_account_id : transfer.debit_account_id;
    const amount = exact(plainAmount(transfer.amount, ledger));
    return [
      ...bookTime(milliseconds(transfer.timestamp)),
      plain(transferKind(transfer.code)),
      exact(other),
      plain(accountName(other) ?? ""),
      isOut ? amount : "",
      isOut ? "" : amount,
      balance === null ? "" : exact(plainAmount(balance, ledger)),
      plain(currency(ledger)),
      exact(transfer.id),
    ];
  };
  return [names.map((name) => t(`csv.${name}`)), ...rows.map(cells)].map((row) => `${line(row)}\r\n`).join("");
}

export function fileName(id, from, to) {
  return [t("statement"), id, from, to].filter(Boolean).join("-").replace(/\s+/g, "-") + ".csv";
}

export function save(name, text) {
  // Without the mark, Excel takes UTF-8 for the encoding of its country.
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(["\ufeff", text], { type: "text/csv;charset=utf-8" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
