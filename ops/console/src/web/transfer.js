/** A transfer: what became of it, between which accounts, and which other transfers are linked to it. */

import { html, nothing } from "./lit-html.js";
import { booking, chainTotal } from "./flows.js";
import {
  controlOf,
  coversRefund,
  dateTime,
  isDebitSide,
  ledgerName,
  messageParts,
  milliseconds,
  money,
  parseId,
  purpose,
  reason,
  shownBalance,
  t,
  transferKind,
} from "./format.js";
import {
  amount,
  authorFact,
  creditLink,
  debitLink,
  facts,
  idFacts,
  parties,
  reading,
  shown,
  staleness,
  textFacts,
  texts,
  transactionLine,
  transferAmount,
  transferLink,
} from "./parts.js";
import { stepTotal } from "./transaction.js";

/** The amount that means all that is held, or all that is left to refund. */
const AMOUNT_ALL = String((1n << 128n) - 1n);

export function transferPage(page) {
  const id = parseId(page.parameter);
  const details = reading(page, async () => {
    try {
      return await page.call(`transfers/${id}`);
    } catch (problem) {
      // The search page explains why a transfer may be missing.
      if (problem.kind === "absent") page.go(`/find/${id}`, { replace: true });
      throw problem;
    }
  });
  if (id) details.load();
  return () => (id ? shown(details, view) : html`<h1>${t("find.no_id", { text: page.parameter })}</h1>`);
}

/** Returns the CSS class and the message key of the headline that says what became of a created transfer. */
function outcome({ transfer, hold, resolves, refunded }) {
  if (transfer.flags.includes("refund")) return { style: "well", key: "fate.refund" };
  if (coversRefund(transfer)) return { style: "", key: "fate.refund_cover" };
  if (refunded !== "0") {
    const paid = (hold?.by ?? transfer).amount;
    return { style: "", key: refunded === paid ? "fate.refunded" : "fate.refunded_part" };
  }
  if (hold) return holdOutcome(hold);
  if (transfer.flags.includes("void_pending_transfer")) return { style: "", key: "fate.void" };
  if (transfer.amount === "0") return { style: "", key: "fate.zero" };
  return { style: "well", key: resolves ? "fate.post" : "fate.paid" };
}

function holdOutcome(hold) {
  if (hold.state === "open") return { style: "held", key: hold.expires_at ? "fate.open_until" : "fate.open" };
  if (hold.state === "posted") return { style: "well", key: hold.by ? "fate.posted" : "fate.posted_unknown" };
  return { style: "", key: `fate.${hold.state}` };
}

/**
 * Renders a transfer with what the server found about it:
 * - `hold` is the state of a pending transfer, and `hold.by` is the transfer that posted or voided it.
 * - `resolves` is the pending transfer that this one posts or voids.
 * - `original` is the transfer that this one refunds.
 * - `chain` lists the linked transfers, and `sides` has the balances of the debit and the credit account.
 */
function view(details) {
  if (details.refused) return refusal(details);
  const { transfer, hold, resolves, original, chain, sides, read_at: readAt } = details;
  const { id, ledger } = transfer;
  const isControl = Boolean(controlOf(transfer));
  const { style, key } = outcome(details);
  const settled = hold?.by ?? transfer;
  const until = hold?.expires_at ? dateTime(milliseconds(hold.expires_at)) : "";
  const userData = ["user_data_128", "user_data_64", "user_data_32"].filter((name) => String(transfer[name]) !== "0");
  const related = (message, other) =>
    html`<p>${t(message, { sum: money(other.amount, ledger) })} ${transferLink(other.id)}</p>`;

  return html`
    <div class="verdict ${isControl ? "" : style}">
      <h1>${isControl ? purpose(transfer) : t(key, { until })}</h1>
      <p class="sum">${isControl ? debitLink(transfer) : amount(settled.amount, ledger)}</p>
      ${transactionLine(transfer)}
    </div>
    ${textsOf(transfer)}
    ${staleness(readAt, dateTime(readAt.at_ms))}
    ${hold?.by ? resolution(transfer, hold) : nothing}
    ${resolves ? related("resolves", resolves) : nothing}
    ${original ? html`${related("refund.of", original)}${texts(original)}` : nothing}
    ${isControl ? nothing : balancesTable(transfer, sides, beforeAndAfter(sides))}
    ${details.refunds.length ? refunds(settled, details) : nothing}
    ${chain.length ? createdChain(transfer, chain) : nothing}
    <h2>${t("details")}</h2>
    ${facts([
      [t("time"), dateTime(milliseconds(transfer.timestamp))],
      [t("effective_time"), transfer.effective_at ? dateTime(milliseconds(transfer.effective_at)) : ""],
      [t("kind"), transferKind(transfer)],
      [t("ledger"), ledgerName(ledger)],
      authorFact(details),
      [t("csv.party"), isControl ? creditLink(transfer) : ""],
      ...idFacts(id),
      ...userData.map((name) => [name, html`<span class="id">${transfer[name]}</span>`]),
      [t("flags"), transfer.flags.join(" · ")],
    ])}`;
}

function textsOf(transfer) {
  return transfer.reference || transfer.memo ? facts(textFacts(transfer)) : nothing;
}

/** Renders a payment's refunds, what is left to refund, and the sum of older refunds that the server didn't list. */
function refunds({ amount: paid, ledger }, { refunded, refunds: listed }) {
  const rest = BigInt(paid) - BigInt(refunded);
  const listedSum = listed.reduce((sum, refund) => sum + BigInt(refund.amount), 0n);
  const older = BigInt(refunded) - listedSum;
  const row = (refund) => html`<tr>
    <td>${transferLink(refund.id, purpose(refund))}
      <span class="party">${dateTime(milliseconds(refund.timestamp))}</span>${texts(refund)}</td>
    <td class="number">${amount(refund.amount, ledger)}</td>
  </tr>`;
  return html`<h2>${t("refunds")}</h2>
    <p>${t("refunds.sum", { sum: money(refunded, ledger), rest: money(rest, ledger) })}</p>
    <table class="chain refunds">
      <thead><tr><th scope="col">${t("what")}</th><th scope="col" class="number">${t("amount")}</th></tr></thead>
      <tbody>${listed.map(row)}</tbody>
    </table>
    ${older ? html`<p class="quiet">${t("refunds.older", { sum: money(older, ledger) })}</p>` : nothing}`;
}

/** Returns whether a transfer was refused for a reason of its own, and not because a linked transfer was. */
function isCause({ refused }) {
  return Boolean(refused) && refused !== "linked_event_failed";
}

/**
 * Explains the refusal of a chain: which transfer caused it, if that was another one. If that transfer lacked funds,
 * also says how much the chain's earlier transfers would have taken from the same account.
 */
function chainCause({ transfer, refused, chain }) {
  const isOwnCause = isCause({ refused });
  const cause = isOwnCause ? chain.find((leg) => leg.id === transfer.id) : chain.find(isCause);
  if (!cause) return isOwnCause ? nothing : html`<p>${t("chain.cause_unknown")}</p>`;

  const earlier = chain.slice(0, chain.indexOf(cause)).filter((leg) => leg.debit_account_id === cause.debit_account_id);
  const taken = earlier.filter(hasOwnAmount).reduce((sum, leg) => sum + BigInt(leg.amount), 0n);
  return html`
    ${cause.id === transfer.id
      ? nothing
      : html`<p>${t("chain.cause")} ${transferLink(cause.id)}. <strong>${reason(cause.refused)}</strong></p>`}
    ${cause.refused === "exceeds_credits" && taken
      ? html`<p>${t("chain.taken", { sum: money(taken, cause.ledger) })}</p>`
      : nothing}`;
}

/** Returns the id of the transfer that this one posts, voids or refunds, or "0". */
function namedId(transfer) {
  return transfer.flags.includes("refund") ? transfer.original_id : transfer.pending_id;
}

/** Returns the label of the link to the transfer that `namedId` returns. */
function namedLabel(transfer) {
  return t(transfer.flags.includes("refund") ? "refusal.original" : "refusal.hold");
}

/**
 * Returns whether a transfer's `amount` is the money that it moves. A post, void or refund may leave accounts, ledger
 * and amount to the transfer that it names, and a control transfer moves nothing.
 */
function hasOwnAmount(transfer) {
  return namedId(transfer) === "0" && transfer.amount !== AMOUNT_ALL && !controlOf(transfer);
}

/** Renders a refused transfer: the reason, whether the refusal is final, and what is known of the request. */
function refusal(details) {
  const { transfer, refused, is_final: isFinal, sides, chain, read_at: readAt } = details;
  const { id, ledger } = transfer;
  const named = namedId(transfer);
  // With this status, only the id of the refused transfer is known.
  const isKnown = refused !== "id_already_failed";
  const showsAmount = isKnown && hasOwnAmount(transfer);
  return html`
    <div class="verdict bad">
      <h1>${t("fate.refused")}</h1>
      ${showsAmount ? html`<p class="sum">${amount(transfer.amount, ledger)}</p>` : nothing}
    </div>
    ${staleness(readAt, dateTime(readAt.at_ms))}
    ${textsOf(transfer)}
    <p><strong>${reason(refused)}</strong></p>
    ${chainCause(details)}
    <p>${t(isFinal ? "refusal.final" : "refusal.not_final")}</p>
    ${showsAmount ? balancesTable(transfer, sides, [{ key: "refusal.balance", field: "balance_after" }]) : nothing}
    ${showsAmount ? heldAtRefusal(details) : nothing}
    ${chain.length > 1 ? refusedChain(id, chain) : nothing}
    <h2>${t("details")}</h2>
    ${facts([
      [t("time"), isKnown ? dateTime(milliseconds(transfer.timestamp)) : ""],
      [t("kind"), transfer.code ? purpose(transfer) : ""],
      [t("ledger"), ledger ? ledgerName(ledger) : ""],
      [namedLabel(transfer), named === "0" ? "" : transferLink(named)],
      [t("refusal.status"), html`<code>${refused}</code>`],
      ...idFacts(id),
    ])}`;
}

/** Renders the holds that counted against the limit at which a transfer was refused, and the balance with them. */
function heldAtRefusal({ transfer, refused, sides }) {
  if (!["exceeds_credits", "exceeds_debits"].includes(refused)) return nothing;
  const { ledger } = transfer;
  const isDebited = refused === "exceeds_credits";
  const { code, balance_after: balance, held_after: held } = sides[isDebited ? 0 : 1];
  if (held === null || held === "0") return nothing;

  const balanceWithHolds = isDebited ? BigInt(balance) - BigInt(held) : BigInt(balance) + BigInt(held);
  const isOutgoing = isDebited !== isDebitSide(code, ledger);
  const sentence = messageParts(isOutgoing ? "refusal.held_out" : "refusal.held_in", {
    account: isDebited ? debitLink(transfer) : creditLink(transfer),
    held: amount(held, ledger),
    rest: amount(shownBalance(balanceWithHolds, code, ledger), ledger),
  });
  return html`<p class="breach">${sentence}</p>`;
}

/** Renders the sentence that says which transfer posted or voided a hold, and when. */
function resolution(transfer, { state, by }) {
  const posted = by.amount === transfer.amount ? "resolved.posted_all" : "resolved.posted";
  const sum = money(by.amount, by.ledger);
  const held = money(transfer.amount, transfer.ledger);
  const values = { sum, held, when: dateTime(milliseconds(by.timestamp)) };
  return html`<p>${t(state === "posted" ? posted : "resolved.voided", values)} ${transferLink(by.id)}</p>`;
}

/** Renders the linked chain of a transfer. The chain of a leg is its step, or its group of linked steps. */
function createdChain({ id, ledger, leg }, chain) {
  const isOfSameStep = (other) => other.ledger === ledger && other.leg?.transaction_id === leg.transaction_id;
  const isOneStep = Boolean(leg) && chain.every(isOfSameStep);
  return html`<h2>${t("chain")}</h2>
    ${booking({
      title: t(isOneStep ? `step.${leg.step}` : "chain.title"),
      when: t("chain.why"),
      total: isOneStep ? stepTotal(chain) : chainTotal(chain),
      transfers: chain,
      currentId: id,
    })}`;
}

/** Renders the transfers of a refused chain, and marks the transfer `id` as the current one. */
function refusedChain(id, chain) {
  // A refused post, void or refund is stored as it was sent, perhaps without accounts. So it shows what it names.
  const subject = (other) =>
    namedId(other) === "0" ? parties(other) : html`${namedLabel(other)} ${transferLink(namedId(other))}`;
  const hasAmount = (other) => other.ledger && other.amount !== AMOUNT_ALL && !controlOf(other);
  const cause = (other) => (isCause(other) ? html`<div class="cause">${reason(other.refused)}</div>` : nothing);
  const row = (other) => html`<tr aria-current=${other.id === id ? "true" : nothing}>
    <td>${other.id === id ? t("chain.this") : transferLink(other.id)}</td>
    <td class="wide">${other.code ? purpose(other) : ""}</td>
    <td>${subject(other)}${texts(other)}${cause(other)}</td>
    <td class="number">${hasAmount(other) ? transferAmount(other) : "–"}</td>
  </tr>`;
  return html`<h2>${t("chain")}</h2>
    <p class="quiet">${t("chain.refused")}</p>
    <table class="chain">
      <thead><tr>
        <th scope="col">${t("transfer")}</th><th scope="col" class="wide">${t("kind")}</th>
        <th scope="col">${t("parties")}</th><th scope="col" class="number">${t("amount")}</th>
      </tr></thead>
      <tbody>${chain.map(row)}</tbody>
    </table>`;
}

/** Returns the columns for `balancesTable`: the balances, and also the held sums if either account has any. */
function beforeAndAfter(sides) {
  const hasHolds = sides.some((side) => Number(side.held_before) || Number(side.held_after));
  const columns = [
    { key: "before", field: "balance_before" },
    { key: "after", field: "balance_after" },
  ];
  if (hasHolds) {
    columns.push({ key: "held_before", field: "held_before", isHeld: true });
    columns.push({ key: "held_after", field: "held_after", isHeld: true });
  }
  return columns;
}

/**
 * Renders a row of sums for each of the transfer's two accounts. A column has the message `key` of its heading, the
 * `field` of a side that it shows, and `isHeld` if that field is a held sum and no balance.
 */
function balancesTable(transfer, sides, columns) {
  const [debitSide, creditSide] = sides;
  const style = (column) => (column.isHeld ? "number wide" : "number");
  const cell = (side, column) => {
    const sum = column.isHeld ? side[column.field] : shownBalance(side[column.field], side.code, transfer.ledger);
    return html`<td class=${style(column)}>${sum === null ? "–" : money(sum, transfer.ledger)}</td>`;
  };
  const row = (key, link, side) => html`<tr>
    <th scope="row"><span class="quiet">${t(key)}</span> ${link}</th>
    ${columns.map((column) => cell(side, column))}
  </tr>`;
  return html`<table class="sides">
    <thead><tr>
      <th scope="col">${t("account")}</th>
      ${columns.map((column) => html`<th scope="col" class=${style(column)}>${t(column.key)}</th>`)}
    </tr></thead>
    <tbody>
      ${row("party.from", debitLink(transfer), debitSide)}
      ${row("party.to", creditLink(transfer), creditSide)}
    </tbody>
  </table>`;
}
