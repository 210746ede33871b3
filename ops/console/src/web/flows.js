/** Who paid whom: transfers that were booked together, and what each account has paid or got in all. */

import { html, nothing } from "./lit-html.js";
import { coversRefund, currency, isRefund, money, movesMoney, purpose, t, transferKind } from "./format.js";
import { accountLink, amount, parties, texts, transferAmount, transferLink } from "./parts.js";

export function sum(amounts) {
  return amounts.reduce((total, each) => total + BigInt(each), 0n);
}

/**
 * Returns how transfers of one ledger change each account once posted, with credits positive. An account that only
 * passed money on is left out.
 * - `payments` is the change by payments.
 * - `refunds` is the change by refunds, except for `covered`.
 * - `covered` is the change by paying for refunds as their `paid_by` account.
 */
function changesByAccount(transfers) {
  const accounts = new Map();
  const add = (id, reference, field, change) => {
    if (!accounts.has(id)) accounts.set(id, { id, reference, payments: 0n, refunds: 0n, covered: 0n });
    accounts.get(id)[field] += change;
  };
  for (const transfer of transfers) {
    const creditField = isPartOfRefund(transfer) ? "refunds" : "payments";
    const debitField = coversRefund(transfer) ? "covered" : creditField;
    add(transfer.debit_account_id, transfer.debit_account_reference, debitField, -BigInt(transfer.amount));
    add(transfer.credit_account_id, transfer.credit_account_reference, creditField, BigInt(transfer.amount));
  }
  const hasChanged = ({ payments, refunds, covered }) => payments !== 0n || refunds !== 0n || covered !== 0n;
  return [...accounts.values()].filter(hasChanged);
}

function isPartOfRefund(transfer) {
  return isRefund(transfer) || coversRefund(transfer);
}

/** Returns the total of transfers of one ledger. Money that passes through an account counts once. */
function netTotal(transfers) {
  const changes = changesByAccount(transfers).map((account) => account.payments + account.refunds);
  return sum(changes.filter((change) => change > 0n));
}

/**
 * Splits accounts into groups that paid together. Two accounts are in one group if both are sources of one item, such
 * as a wallet and its promo credit.
 *
 * The amounts of different groups are never added. The legs don't say whether such items are parts of one price, or
 * whether one of them only counts the purchase towards a spending cap.
 */
function groupsOf(accounts, legs) {
  const sourceOf = (transfer) => (isRefund(transfer) ? transfer.credit_account_id : transfer.debit_account_id);
  const sourceLegs = legs.filter(({ leg }) => leg.role === "source");
  let groups = [];
  for (const legsOfItem of Map.groupBy(sourceLegs, ({ leg }) => leg.item).values()) {
    const sourceIds = new Set(legsOfItem.map(sourceOf));
    const members = new Set(accounts.filter((account) => sourceIds.has(account.id)));
    if (!members.size) continue;
    const [first, ...others] = groups.filter((group) => !group.isDisjointFrom(members));
    if (!first) {
      groups.push(members);
      continue;
    }
    for (const member of [members, ...others].flatMap((group) => [...group])) first.add(member);
    groups = groups.filter((group) => !others.includes(group));
  }
  return groups.map((group) => [...group]);
}

/**
 * Returns, for each group of payers, its `accounts`, what they paid, how much of that they got back, and the rest. A
 * payer is an account whose balance the legs lower, apart from refunds. Without a payer, there is one total of 0.
 */
export function payersTotals(legs) {
  const payers = changesByAccount(legs).filter((account) => account.payments < 0n);
  const groups = payers.length ? groupsOf(payers, legs) : [[]];
  return groups.map((accounts) => {
    const total = sum(accounts.map((payer) => -payer.payments));
    const refunded = sum(accounts.map((payer) => clamp(payer.refunds, 0n, -payer.payments)));
    return { accounts, total, refunded, rest: total - refunded };
  });
}

/** Returns, for each group of payers that the legs of a refund repay, its `accounts` and the `total` that they got. */
export function repaidTotals(legs) {
  const repaid = changesByAccount(legs).filter((account) => account.refunds > 0n);
  const groups = repaid.length ? groupsOf(repaid, legs) : [[]];
  return groups.map((accounts) => ({ accounts, total: sum(accounts.map((account) => account.refunds)) }));
}

/** Renders `view` of each group's totals. If there are several groups, each is preceded by its accounts. */
export function byPayer(groups, view) {
  if (groups.length === 1) return view(groups[0]);
  const link = ({ id, reference }, index) => html`${index ? ", " : ""}${accountLink(id, reference)}`;
  return groups.map((group) => html`<div class="payer"><span>${group.accounts.map(link)}</span> ${view(group)}</div>`);
}

function clamp(value, min, max) {
  if (value < min) return min;
  return value > max ? max : value;
}

/** Returns pairs of a ledger and its transfers, because amounts of different ledgers must not be added. */
function byLedger(transfers) {
  return [...Map.groupBy(transfers, (transfer) => transfer.ledger)];
}

/** Renders who got how much and who paid how much, before and after refunds, and who else paid for the refunds. */
export function shares(transfers) {
  const onlyCovers = ({ payments, covered }) => payments === 0n && covered !== 0n;
  const isReceiver = ({ payments, refunds }) => (payments === 0n ? refunds < 0n : payments > 0n);
  const withCovered = (account) => ({ ...account, refunds: account.refunds + account.covered });
  const negated = (account) => ({ ...account, payments: -account.payments, refunds: -account.refunds });
  return byLedger(transfers).map(([ledger, ofLedger]) => {
    const accounts = changesByAccount(ofLedger.filter(movesMoney)).map(withCovered);
    if (!accounts.length) return nothing;
    const covering = accounts.filter(onlyCovers);
    const others = accounts.filter((account) => !onlyCovers(account));
    const payers = others.filter((account) => !isReceiver(account));
    return html`<div class="shares">
      ${sharesTable("received", others.filter(isReceiver), ledger)}
      ${sharesTable("paid", payers.map(negated), ledger)}
      ${covering.length ? sharesTable("covered", covering, ledger) : nothing}
    </div>`;
  });
}

/** Renders the accounts of one `side`, which is "received", "paid" or "covered". The largest share comes first. */
function sharesTable(side, accounts, ledger) {
  const sorted = accounts.toSorted((one, other) => Number(other.payments - one.payments));
  const row = ({ id, reference, payments, refunds }) => html`<tr>
    <th scope="row">${accountLink(id, reference)}</th>
    <td class="number wide">${money(payments, ledger)}</td>
    <td class="number">${refunds === 0n ? "–" : money(-refunds, ledger)}</td>
    <td class="number"><strong>${money(payments + refunds, ledger)}</strong></td>
  </tr>`;
  return html`<div>
    <h2>${t(`shares.${side}`)}</h2>
    <table class=${side}>
      <thead><tr>
        <th scope="col">${t("account")}</th><th scope="col" class="number wide">${t("amount")}</th>
        <th scope="col" class="number">${t("sum.refunded")}</th>
        <th scope="col" class="number">${t("sum.net")} ${currency(ledger)}</th>
      </tr></thead>
      <tbody>${sorted.map(row)}</tbody>
    </table>
  </div>`;
}

/** Splits transfers into linked chains, oldest first. A transfer that isn't linked is a chain of one. */
export function chainsOf(transfers) {
  const chains = [];
  const sorted = transfers.toSorted((one, other) => Number(BigInt(one.timestamp) - BigInt(other.timestamp)));
  for (const transfer of sorted) {
    const last = chains.at(-1)?.at(-1);
    const isLinked = last?.flags.includes("linked") && BigInt(last.timestamp) + 1n === BigInt(transfer.timestamp);
    if (isLinked) chains.at(-1).push(transfer);
    else chains.push([transfer]);
  }
  return chains;
}

/** Renders the money that a chain has moved in each ledger. Money that passes through an account counts once. */
export function chainTotal(chain) {
  const payments = chain.filter(movesMoney);
  if (!payments.length) return html`<span class="unmoved">${t("total.none")}</span>`;
  return byLedger(payments).map(([ledger, ofLedger]) => {
    const total = netTotal(ofLedger);
    return html`<div>${totalLine(ofLedger.every(isPartOfRefund) ? "total.refund" : "total", total, ledger)}</div>`;
  });
}

export function totalLine(key, total, ledger) {
  return html`<span class="quiet">${t(key)}</span> <strong>${amount(total, ledger)}</strong>`;
}

/**
 * Renders transfers that were booked together: a title, when that was, their total, and who paid whom. The transfer
 * `currentId` is marked as the one whose page this is.
 */
export function booking({ title, when, total, transfers, currentId }) {
  const [first] = transfers;
  const hasOneText = transfers.every(({ reference, memo }) => reference === first.reference && memo === first.memo);
  const row = (transfer) => {
    // A leg's step says already whether it is a refund.
    const kind = transfer.leg ? transferKind(transfer) : purpose(transfer);
    const isCurrent = transfer.id === currentId;
    // A split is a part of what the sources pay, so it is set apart from their rows.
    const isSplit = transfer.leg?.role === "split";
    const splitLabel = t(coversRefund(transfer) ? "split.cover" : "split");
    return html`<li class=${isSplit ? "split" : nothing} aria-current=${isCurrent ? "true" : nothing}>
      <div class="kind">${isCurrent ? `${kind} (${t("chain.this")})` : transferLink(transfer.id, kind)}
        <span class="quiet text">${transfer.leg?.item}</span></div>
      <div class="parties">${parties(transfer)}${hasOneText ? nothing : texts(transfer)}</div>
      <div class="number">
        ${isSplit ? html`<span class="quiet">${splitLabel}</span>` : nothing} ${transferAmount(transfer)}
      </div>
    </li>`;
  };
  return html`<section class="booking ${transfers.some(movesMoney) ? "moved" : ""}">
    <div class="top">
      <h3>${title}</h3>
      <div class="total number">${total}</div>
      <div class="when"><div class="quiet">${when}</div>${hasOneText ? texts(first) : nothing}</div>
    </div>
    <ul>${transfers.map(row)}</ul>
  </section>`;
}
