/** A transfer: what became of it, between which accounts, and with which others it stands or falls. */

import { html, nothing } from "./lit-html.js";
import {
  controlOf,
  dateTime,
  hasMessage,
  ledgerName,
  milliseconds,
  money,
  parseId,
  purpose,
  shownBalance,
  t,
  transferKind,
} from "./format.js";
import {
  accountLink,
  amount,
  facts,
  idFacts,
  reading,
  shown,
  staleness,
  textFacts,
  texts,
  transferLink,
} from "./parts.js";

/** As an amount: all that is held, or all that is left to refund. */
const ALL = String((1n << 128n) - 1n);

export function transferPage(page) {
  const id = parseId(page.parameter);
  const details = reading(page, async () => {
    try {
      return await page.call(`transfers/${id}`);
    } catch (problem) {
      // That page says why there may be none.
      if (problem.kind === "absent") page.go(`/find/${id}`, { replace: true });
      throw problem;
    }
  });
  if (id) details.load();
  return () => (id ? shown(details, view) : html`<h1>${t("find.no_id", { text: page.parameter })}</h1>`);
}

function fate({ transfer, hold, resolves, refunded }) {
  if (transfer.flags.includes("refund")) return ["well", "fate.refund"];
  if (refunded !== "0") return ["", refunded === (hold?.by ?? transfer).amount ? "fate.refunded" : "fate.refunded_part"];
  if (!hold)
    return transfer.flags.includes("void_pending_transfer")
      ? ["", "fate.void"]
      : ["well", resolves ? "fate.post" : "fate.paid"];
  if (hold.state === "open") return ["held", hold.expires_at ? "fate.open_until" : "fate.open"];
  if (hold.state === "posted" && !hold.by) return ["well", "fate.posted_unknown"];
  return [hold.state === "posted" ? "well" : "", `fate.${hold.state}`];
}

function view(details) {
  if (details.refused) return refusal(details);
  const { transfer, hold, resolves, original, chain, sides, read_at: readAt } = details;
  const { id, ledger } = transfer;
  const isControl = Boolean(controlOf(transfer));
  const [style, key] = fate(details);
  const until = hold?.expires_at ? dateTime(milliseconds(hold.expires_at)) : "";
  const data = ["user_data_128", "user_data_64", "user_data_32"].filter((name) => String(transfer[name]) !== "0");
  return html`
    <div class="verdict ${isControl ? "" : style}">
      <h1>${isControl ? purpose(transfer) : t(key, { until })}</h1>
      <p class="sum">${isControl ? accountLink(transfer.debit_account_id) : amount((hold?.by ?? transfer).amount, ledger)}</p>
    </div>
    ${textsOf(transfer)}
    ${staleness(readAt, dateTime(readAt.at_ms))}
    ${hold?.by ? resolution(transfer, hold) : nothing}
    ${resolves
      ? html`<p>${t("resolves", { sum: money(resolves.amount, ledger) })} ${transferLink(resolves.id)}</p>`
      : nothing}
    ${original
      ? html`<p>${t("refund.of", { sum: money(original.amount, ledger) })} ${transferLink(original.id)}</p>${texts(original)}`
      : nothing}
    ${isControl ? nothing : accounts(transfer, sides, beforeAndAfter(sides))}
    ${details.refunds.length ? refunds(hold?.by ?? transfer, details) : nothing}
    ${chain.length ? together(id, chain, "chain.why") : nothing}
    <h2>${t("details")}</h2>
    ${facts([
      [t("time"), dateTime(milliseconds(transfer.timestamp))],
      [t("kind"), transferKind(transfer.code)],
      [t("ledger"), ledgerName(ledger)],
      [t("csv.party"), isControl ? accountLink(transfer.credit_account_id) : ""],
      ...idFacts(id),
      ...data.map((name) => [name, html`<span class="id">${transfer[name]}</span>`]),
      [t("flags"), transfer.flags.join(" · ")],
    ])}`;
}

function textsOf(transfer) {
  return transfer.reference || transfer.memo ? facts(textFacts(transfer)) : nothing;
}

function refunds({ amount: paid, ledger }, { refunded, refunds: listed }) {
  const rest = BigInt(paid) - BigInt(refunded);
  const older = listed.reduce((sum, refund) => sum - BigInt(refund.amount), BigInt(refunded));
  const row = (refund) => html`<tr>
    <td>${transferLink(refund.id, dateTime(milliseconds(refund.timestamp)))}${texts(refund)}</td>
    <td class="number">${amount(refund.amount, ledger)}</td>
  </tr>`;
  return html`<h2>${t("refunds")}</h2>
    <p>${t("refunds.sum", { sum: money(refunded, ledger), rest: money(rest, ledger) })}</p>
    <table class="chain refunds">
      <thead><tr><th scope="col">${t("time")}</th><th scope="col" class="number">${t("amount")}</th></tr></thead>
      <tbody>${listed.map(row)}</tbody>
    </table>
    ${older ? html`<p class="quiet">${t("refunds.older", { sum: money(older, ledger) })}</p>` : nothing}`;
}

function reason(status) {
  return t(hasMessage(`refusal.${status}`) ? `refusal.${status}` : "refusal.other");
}

function isCause({ refused }) {
  return Boolean(refused) && refused !== "linked_event_failed";
}

/** What a refusal's own status leaves out: which transfer made its chain fail, and what those before that one took. */
function chainCause({ transfer, refused, chain }) {
  const cause = isCause({ refused }) ? chain.find((leg) => leg.id === transfer.id) : chain.find(isCause);
  if (!cause) return isCause({ refused }) ? nothing : html`<p>${t("chain.cause_unknown")}</p>`;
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

/** A post, void or refund may leave accounts, ledger and amount to the transfer that it names. */
function hasOwnAmount(transfer) {
  return namedId(transfer) === "0" && transfer.amount !== ALL && !controlOf(transfer);
}

function refusal(details) {
  const { transfer, refused, is_final: isFinal, sides, chain, read_at: readAt } = details;
  const { id, ledger } = transfer;
  const named = namedId(transfer);
  const isKnown = refused !== "id_already_failed";
  const isWhole = isKnown && hasOwnAmount(transfer);
  return html`
    <div class="verdict bad">
      <h1>${t("fate.refused")}</h1>
      ${isWhole ? html`<p class="sum">${amount(transfer.amount, ledger)}</p>` : nothing}
    </div>
    ${staleness(readAt, dateTime(readAt.at_ms))}
    ${textsOf(transfer)}
    <p><strong>${reason(refused)}</strong></p>
    ${chainCause(details)}
    <p>${t(isFinal ? "refusal.final" : "refusal.not_final")}</p>
    ${isWhole ? accounts(transfer, sides, [["refusal.balance", "balance_after"]]) : nothing}
    ${chain.length > 1 ? together(id, chain, "chain.refused") : nothing}
    <h2>${t("details")}</h2>
    ${facts([
      [t("time"), isKnown ? dateTime(milliseconds(transfer.timestamp)) : ""],
      [t("kind"), transfer.code ? purpose(transfer) : ""],
      [t("ledger"), ledger ? ledgerName(ledger) : ""],
      [t(transfer.flags.includes("refund") ? "refusal.original" : "refusal.hold"), named === "0" ? "" : transferLink(named)],
      [t("refusal.status"), html`<code>${refused}</code>`],
      ...idFacts(id),
    ])}`;
}

/** What posted or voided a hold. */
function resolution(transfer, { state, by }) {
  const posted = by.amount === transfer.amount ? "resolved.posted_all" : "resolved.posted";
  const [sum, held] = [by, transfer].map((each) => money(each.amount, each.ledger));
  const values = { sum, held, when: dateTime(milliseconds(by.timestamp)) };
  return html`<p>${t(state === "posted" ? posted : "resolved.voided", values)} ${transferLink(by.id)}</p>`;
}

function together(id, chain, why) {
  // A transfer that was refused is as it was sent.
  const parties = (other) =>
    other.refused && namedId(other) !== "0"
      ? html`${t(other.flags.includes("refund") ? "refusal.original" : "refusal.hold")} ${transferLink(namedId(other))}`
      : html`${accountLink(other.debit_account_id)} → ${accountLink(other.credit_account_id)}`;
  const hasAmount = (other) => other.ledger && other.amount !== ALL && !controlOf(other);
  const row = (other) => html`<tr aria-current=${other.id === id ? "true" : nothing}>
    <td>${other.id === id ? t("chain.this") : transferLink(other.id)}</td>
    <td class="wide">${other.code ? purpose(other) : ""}</td>
    <td>${parties(other)}${texts(other)}${isCause(other) ? html`<div class="cause">${reason(other.refused)}</div>` : nothing}</td>
    <td class="number">${hasAmount(other) ? amount(other.amount, other.ledger) : "–"}</td>
  </tr>`;
  return html`<h2>${t("chain")}</h2>
    <p class="quiet">${t(why)}</p>
    <table class="chain">
      <thead><tr>
        <th scope="col">${t("transfer")}</th><th scope="col" class="wide">${t("kind")}</th>
        <th scope="col">${t("parties")}</th><th scope="col" class="number">${t("amount")}</th>
      </tr></thead>
      <tbody>${chain.map(row)}</tbody>
    </table>`;
}

function beforeAndAfter(sides) {
  const isHeld = sides.some((side) => Number(side.held_before) || Number(side.held_after));
  const columns = [
    ["before", "balance_before"],
    ["after", "balance_after"],
  ];
  if (isHeld) columns.push(["held_before", "held_before"], ["held_after", "held_after"]);
  return columns;
}

/** `columns`: the message of each, and its field in a side. */
function accounts(transfer, sides, columns) {
  const parties = [
    ["party.from", transfer.debit_account_id],
    ["party.to", transfer.credit_account_id],
  ];
  const style = (name) => (name.startsWith("held") ? "number wide" : "number");
  const sum = (side, name) => {
    const number = name.startsWith("held") ? side[name] : shownBalance(side[name], side.code);
    return number === null ? "–" : money(number, transfer.ledger);
  };
  return html`<table class="sides">
    <thead><tr>
      <th scope="col">${t("account")}</th>
      ${columns.map(([key, name]) => html`<th scope="col" class=${style(name)}>${t(key)}</th>`)}
    </tr></thead>
    <tbody>${parties.map(
      ([key, id], index) => html`<tr>
      <th scope="row"><span class="quiet">${t(key)}</span> ${accountLink(id)}</th>
      ${columns.map(([, name]) => html`<td class=${style(name)}>${sum(sides[index], name)}</td>`)}
    </tr>`,
    )}</tbody>
  </table>`;
}
