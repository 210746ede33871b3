/** The lines of an account's statement: their labels, and their table. A line is one step or one single transfer. */

import { html, nothing } from "./lit-html.js";
import { bookTime, currency, day, milliseconds, money, purpose, shownBalance, t, transferKind } from "./format.js";
import { accountLink, texts, transactionAddress, transactionLine, transferLink } from "./parts.js";

/** @typedef {{ code: number, ledger: number }} Account */
/** @typedef {{ code: number, amount: string }} KindAmount */

/**
 * @typedef {object} Line The API's `Line`, with the fields that the console adds. Amounts are credits minus debits.
 * @property {string} timestamp
 * @property {string} amount
 * @property {KindAmount[]} by_kind
 * @property {string} balance_after
 * @property {string} reference
 * @property {string} memo
 * @property {string} counterparty_id
 * @property {string} [counterparty_reference]
 * @property {"pay" | "capture" | "refund"} [step] It is absent for a single transfer.
 * @property {string} [transaction_id] It is absent for a single transfer.
 * @property {string} [transfer_id] It is absent for a step.
 * @property {object} [transfer] The record of a single transfer.
 */

/**
 * Returns the label of a line: the purpose of its single transfer, or the kinds of transfer in its step.
 * @param {Line} line
 * @param {number} ledger
 */
export function lineLabel(line, ledger) {
  if (line.transfer) return purpose(line.transfer);
  const kinds = line.by_kind.map(({ code }) => transferKind({ code, ledger })).join(", ");
  return line.step === "refund" ? `${t("refund")}: ${kinds}` : kinds;
}

/**
 * Returns the change of the account's shown balance by a line, or by one kind of transfer in a line.
 * @param {Line | KindAmount} change
 * @param {Account} account
 */
export function shownChange({ amount }, { code, ledger }) {
  return BigInt(shownBalance(amount, code, ledger));
}

/**
 * Renders lines, grouped by day. Their times are in the zone of the days, so that each time belongs to its heading.
 * @param {Account} account
 * @param {Line[]} lines
 */
export function linesTable(account, lines) {
  const { ledger } = account;
  const days = Map.groupBy(lines, (line) => day(line.timestamp, ledger));
  /** @param {[string, Line[]]} group */
  const dayRows = ([name, linesOfDay]) => html`<tbody>
    <tr class="day"><th scope="rowgroup" colspan="4">${name}</th></tr>
    ${linesOfDay.map((line) => lineRow(account, line))}
  </tbody>`;
  return html`<table class="statement">
    <thead><tr>
      <th scope="col">${t("time")}</th><th scope="col">${t("what")}</th>
      <th scope="col" class="number">${t("amount")} ${currency(ledger)}</th>
      <th scope="col" class="number">${t("balance")}</th>
    </tr></thead>
    ${[...days].map(dayRows)}
  </table>`;
}

/**
 * @param {Account} account
 * @param {Line} line
 */
function lineRow(account, line) {
  const { code, ledger } = account;
  const [, time] = bookTime(milliseconds(line.timestamp), ledger);
  const change = shownChange(line, account);
  return html`<tr>
    <td class="quiet">${time}</td>
    <td>${lineLink(line, ledger)} <span class="party">${t(partyKey(line))}
        ${accountLink(line.counterparty_id, line.counterparty_reference)}</span>
      ${breakdown(account, line)}${transactionLine({ ledger, leg: line.step && line })}${texts(line)}</td>
    <td class="number ${change > 0n ? "in" : ""}">${signedMoney(change, ledger)}</td>
    <td class="number">${money(shownBalance(line.balance_after, code, ledger), ledger)}</td>
  </tr>`;
}

/**
 * @param {Line} line
 * @param {number} ledger
 */
function lineLink(line, ledger) {
  const label = lineLabel(line, ledger);
  if (!line.step) return transferLink(line.transfer_id, label);
  return html`<a href=${transactionAddress(ledger, line.transaction_id)}>${label}</a>`;
}

/**
 * Returns the message before the counterparty. If money moved both ways, the counterparty's direction is unknown.
 * @param {Line} line
 */
function partyKey({ by_kind: kinds }) {
  const debitsCount = kinds.filter((kind) => kind.amount.startsWith("-")).length;
  if (debitsCount === 0) return "party.from";
  return debitsCount === kinds.length ? "party.to" : "party.with";
}

/**
 * Renders the amount of each kind of transfer, if the line has more than one kind.
 * @param {Account} account
 * @param {Line} line
 */
function breakdown(account, { by_kind: kinds }) {
  if (kinds.length < 2) return nothing;
  const { ledger } = account;
  /** @param {KindAmount} kind */
  const part = (kind) => {
    const name = transferKind({ code: kind.code, ledger });
    return `${name} ${signedMoney(shownChange(kind, account), ledger)}`;
  };
  return html`<div class="quiet text kinds">${kinds.map(part).join(" · ")}</div>`;
}

/**
 * @param {bigint} change
 * @param {number} ledger
 */
function signedMoney(change, ledger) {
  return `${change > 0n ? "+" : ""}${money(change, ledger)}`;
}
