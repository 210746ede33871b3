/** A transaction: its state, what can still be refunded, who got how much, and its steps in order. */

import { html, nothing } from "./lit-html.js";
import { booking, byPayer, payersTotals, repaidTotals, shares, sum, totalLine } from "./flows.js";
import {
  dateTime,
  isDebitSide,
  ledgerName,
  messageParts,
  milliseconds,
  money,
  movesMoney,
  reason,
  t,
} from "./format.js";
import { accountLink, amount, facts, reading, shown, staleness, transactionAddress } from "./parts.js";

/** For each cause of a refusal that has numbers, the message that explains them. */
const BREACH_MESSAGES = {
  below_min_balance: "breach.balance_below",
  exceeds_credits: "breach.balance_below",
  sources_insufficient: "breach.balance_below",
  above_max_balance: "breach.balance_above",
  exceeds_debits: "breach.balance_above",
  above_max_debits: "breach.debits",
  above_max_credits: "breach.credits",
};

/** The balance of a debit-side account is shown negated, which turns a lower limit into an upper limit. */
const NEGATED_MESSAGES = {
  "breach.balance_below": "breach.balance_above",
  "breach.balance_above": "breach.balance_below",
};

export function transactionPage(page) {
  const [ledger, id] = page.parameter.split("/");
  const details = reading(page, async () => {
    const transaction = await page.call(`ledgers/${ledger}/transaction?id=${encodeURIComponent(id)}`);
    if (!transaction.refusal?.limit) return transaction;
    // The account's code determines the sign of the balances in the refusal.
    const { account } = await page.call(`find/${transaction.refusal.account_id}`);
    return { ...transaction, accountCode: account?.code };
  });
  page.title(`${t("transaction")} ${id}`);
  details.load();
  return () => {
    if (details.problem?.kind !== "absent") return shown(details, view);
    return html`<h1>${t("find.nothing")}</h1><p>${t("transaction.absent")}</p>`;
  };
}

/**
 * Returns the totals of each group of payers of a posted transaction. If it is cut, refunds are missing, so only
 * `total` may be shown.
 */
function totals({ steps }) {
  return payersTotals(steps.flatMap((step) => step.legs).filter(movesMoney));
}

/** Returns the CSS class and the message key of the headline that says what became of a transaction. */
function outcome(transaction) {
  const { refusal, state } = transaction;
  if (refusal) return { style: "bad", key: state === "voided" ? "transaction.refused_voided" : "fate.refused" };
  if (state !== "posted") return { style: state === "held" ? "held" : "", key: `transaction.${state}` };
  if (transaction.is_cut) return { style: "", key: "transaction.many_refunds" };
  const groups = totals(transaction);
  if (groups.every(({ total }) => total === 0n)) return { style: "", key: "fate.zero" };
  if (groups.every(({ refunded }) => refunded === 0n)) return { style: "well", key: "fate.paid" };
  return { style: "", key: groups.every(({ rest }) => rest === 0n) ? "fate.refunded" : "fate.refunded_part" };
}

function view(transaction) {
  const { ledger, transaction_id: id, state, refusal, read_at: readAt } = transaction;
  const { style, key } = outcome(transaction);
  return html`
    <div class="verdict ${style}">
      <h1>${t(key)}</h1>
      <p>${t("transaction")} <code>${id}</code> <span class="quiet">${ledgerName(ledger)}</span></p>
    </div>
    ${staleness(readAt, dateTime(readAt.at_ms))}
    ${refusal ? refused(transaction) : nothing}
    ${state ? booked(transaction) : nothing}`;
}

function refused(transaction) {
  const { cause, timestamp, limit, attempt, item, account_id: accountId, account_reference: reference } =
    transaction.refusal;
  return html`<p><strong>${reason(cause)}</strong></p>
    ${limit ? html`<p class="breach">${breach(transaction)}</p>` : nothing}
    ${facts([
      [t("time"), timestamp === "0" ? nothing : dateTime(milliseconds(timestamp))],
      [t("account"), accountId && accountLink(accountId, reference)],
      [t("item"), item],
      [t("attempt"), attempt],
      [t("refusal.status"), html`<code>${cause}</code>`],
    ])}`;
}

/**
 * Renders when a step was refused, the account's value without and with the step, and the limit. The ledger stops at
 * the first leg that fails, so a refusal that names an item counts only the items up to that one.
 */
function breach({ ledger, refusal, accountCode }) {
  const key = BREACH_MESSAGES[refusal.cause];
  const isNegated = isDebitSide(accountCode, ledger) && key in NEGATED_MESSAGES;
  const shownKey = isNegated ? NEGATED_MESSAGES[key] : key;
  const shownAmount = (number) => amount(isNegated ? -BigInt(number) : number, ledger);
  const namesItem = refusal.item !== undefined;
  const sentences = messageParts(shownKey, {
    counted: namesItem ? t("breach.up_to_item", { item: refusal.item || t("item.unnamed") }) : t("breach.whole"),
    when: dateTime(milliseconds(refusal.timestamp)),
    account: accountLink(refusal.account_id, refusal.account_reference),
    before: shownAmount(refusal.before),
    after: shownAmount(refusal.after),
    limit: shownAmount(refusal.limit),
  });
  return html`${sentences} ${namesItem ? t("breach.later_items") : nothing}`;
}

function booked(transaction) {
  const { state, steps, is_cut: isCut } = transaction;
  if (!steps.length) return html`<p>${t("transaction.voided_first")}</p>`;
  return html`
    <div class="figures">${state === "posted" ? paidFigures(transaction) : heldFigures(transaction)}</div>
    ${isCut ? html`<p class="note">${t("transaction.cut")}</p>` : shares(steps.flatMap((step) => step.legs))}
    ${state === "posted" ? itemsTable(transaction) : nothing}
    <h2>${t("steps")}</h2>
    ${steps.map(stepView)}`;
}

function paidFigures(transaction) {
  const { ledger, is_cut: isCut } = transaction;
  return figures(totals(transaction), ({ total, refunded, rest }) => [
    [t("sum.paid"), amount(total, ledger)],
    [t("sum.refunded"), isCut ? nothing : amount(refunded, ledger)],
    [t("sum.refundable"), isCut ? nothing : amount(rest, ledger)],
  ]);
}

/** Renders the amount of a hold that wasn't captured, and when the hold expires or has expired. */
function heldFigures(transaction) {
  const { ledger, state, steps } = transaction;
  const { timestamp, timeout } = steps[0].legs[0];
  const until = timeout ? dateTime(milliseconds(timestamp) + timeout * 1000) : t("no_end");
  return figures(payersTotals(steps[0].legs), ({ total }) => [
    [t(state === "held" ? "held" : "sum.released"), amount(total, ledger)],
    [t("until"), state === "voided" ? "" : html`<span class="date">${until}</span>`],
  ]);
}

/** Renders the figures of each group of payers. `rows` returns a group's rows for `facts`. */
function figures(groups, rows) {
  return html`${groups.length > 1 ? html`<p class="quiet">${t("payers.apart")}</p>` : nothing}
    ${byPayer(groups, (group) => facts(rows(group)))}`;
}

function itemsTable(transaction) {
  const { ledger, items } = transaction;
  const paidInAll = sum(totals(transaction).map((group) => group.total));
  const exceedsTotal = sum(items.map((item) => item.amount)) > paidInAll;
  const row = (item) => html`<tr>
    <th scope="row" class="text">${item.name || t("item.unnamed")}</th>
    <td class="number wide">${money(item.amount, ledger)}</td>
    <td class="number">${item.refunded === "0" ? "–" : money(item.refunded, ledger)}</td>
    <td class="number"><strong>${money(BigInt(item.amount) - BigInt(item.refunded), ledger)}</strong></td>
  </tr>`;
  return html`<h2>${t("items")}</h2>
    ${exceedsTotal ? html`<p class="note">${t("items.exceed_total")}</p>` : nothing}
    <table class="items">
      <thead><tr>
        <th scope="col">${t("item")}</th><th scope="col" class="number wide">${t("sum.paid")}</th>
        <th scope="col" class="number">${t("sum.refunded")}</th>
        <th scope="col" class="number">${t("sum.refundable")}</th>
      </tr></thead>
      <tbody>${items.map(row)}</tbody>
    </table>`;
}

/** Renders the total of the legs of one step. The unused holds that a capture releases don't count. */
export function stepTotal(legs) {
  const { step } = legs[0].leg;
  const counted = step === "capture" ? legs.filter(movesMoney) : legs;
  const groups = step === "refund" ? repaidTotals(counted) : payersTotals(counted);
  return byPayer(groups, ({ total }) => totalLine(`total.${step}`, total, legs[0].ledger));
}

function stepView({ step, refund_id: refundId, legs }, index) {
  const { timestamp, leg } = legs[0];
  const bookedAt = dateTime(milliseconds(timestamp));
  const effectiveAt = dateTime(milliseconds(leg.effective_at));
  return booking({
    title: html`${index + 1}. ${t(`step.${step}`)} ${refundId ? html`<code>${refundId}</code>` : nothing}`,
    when: bookedAt === effectiveAt ? bookedAt : t("step.backdated", { bookedAt, effectiveAt }),
    total: stepTotal(legs),
    transfers: legs,
  });
}

/** Renders the transactions that a search has found. Only a posted transaction that isn't cut shows an amount. */
export function transactionsTable(transactions) {
  const row = (transaction) => {
    const { ledger, transaction_id: id, state, is_cut: isCut } = transaction;
    const hasAmount = state === "posted" && !isCut;
    return html`<tr>
      <td><a class="text" href=${transactionAddress(ledger, id)}>${id}</a>
        <div class="quiet">${ledgerName(ledger)}</div></td>
      <td>${t(outcome(transaction).key)}</td>
      <td class="number">${hasAmount ? byPayer(totals(transaction), ({ rest }) => amount(rest, ledger)) : "–"}</td>
    </tr>`;
  };
  return html`<h2>${t("transactions")}</h2>
    <table class="transactions">
      <thead><tr>
        <th scope="col">${t("transaction")}</th><th scope="col">${t("state")}</th>
        <th scope="col" class="number">${t("sum.net")}</th>
      </tr></thead>
      <tbody>${transactions.map(row)}</tbody>
    </table>`;
}
