/** A statement as CSV that spreadsheets open as it is meant: Hangul, long ids, exact amounts. */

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

/** A spreadsheet takes a million rows; for more there is `jangbu export`. */
export const rowsMax = 500_000;

/** Spreadsheets keep fifteen digits of a number. */
const DIGITS_MAX = 15;

/** Digits as they are: a formula whose value is text. */
function exact(number) {
  return number.replace(/[-.]/g, "").length > DIGITS_MAX ? `="${number}"` : number;
}

/** Text that can't be taken for a formula, also where a semicolon separates cells; nor, if it is digits, for a number. */
function plain(text) {
  return /^\d+$/.test(text) ? `="${text}"` : text.replace(/(^|[;\t])(?=[\s"]*[=+\-@＝＋－＠])/g, "$1'");
}

function line(cells) {
  return cells.map((cell) => (/[",\r\n]/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell)).join(",");
}

const COLUMNS = "date time kind party party_name out in balance currency transfer reference memo".split(" ");

/** Oldest first, between the opening and the closing balance. `rows` are newest first; `from` and `to` may be empty. */
export function sheet({ account, rows, opening, closing }, from, to) {
  const { ledger, code } = account;
  const balance = (sum) => ({
    balance: sum === null ? "" : exact(plainAmount(shownBalance(sum, code), ledger)),
    currency: plain(currency(ledger)),
  });
  const movement = ({ transfer, balance_after: after }) => {
    const other = transfer.debit_account_id === account.id ? transfer.credit_account_id : transfer.debit_account_id;
    const [date, time] = bookTime(milliseconds(transfer.timestamp));
    return {
      date,
      time,
      kind: plain(purpose(transfer)),
      party: exact(other),
      party_name: plain(accountName(other) ?? ""),
      [isOutgoing(account, transfer) ? "out" : "in"]: exact(plainAmount(transfer.amount, ledger)),
      ...balance(after),
      transfer: exact(transfer.id),
      reference: plain(transfer.reference),
      memo: plain(transfer.memo),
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

export function save(name, text) {
  // Without the mark, Excel takes UTF-8 for the encoding of its country.
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(["\ufeff", text], { type: "text/csv;charset=utf-8" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
