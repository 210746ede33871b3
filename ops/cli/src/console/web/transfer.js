/** A transfer: what became of it, between which accounts, and with which others it stands or falls. */

import { html, nothing } from "./lit-html.js";
import { dateTime, hasMessage, ledgerName, milliseconds, money, parseId, t, transferKind } from "./format.js";
import { accountLink, amount, facts, idFacts, reading, shown, staleness, transferLink } from "./parts.js";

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

function fate({ transfer, hold, resolves }) {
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
  const { transfer, hold, resolves, chain, sides, read_at: readAt } = details;
  const { id, ledger } = transfer;
  const [style, key] = fate(details);
  const until = hold?.expires_at ? dateTime(milliseconds(hold.expires_at)) : "";
  const data = ["user_data_128", "user_data_64", "user_data_32"].filter((name) => String(transfer[name]) !== "0");
  return html`
    <div class="verdict ${style}">
      <h1>${t(key, { until })}</h1>
      <p class="sum">${amount((hold?.by ?? transfer).amount, ledger)}</p>
    </div>
    ${staleness(readAt, dateTime(readAt.at_ms))}
    ${hold?.by ? resolution(transfer, hold) : nothing}
    ${resolves
      ? html`<p>${t("resolves", { sum: money(resolves.amount, ledger) })} ${transferLink(resolves.id)}</p>`
      : nothing}
    ${accounts(transfer, sides, beforeAndAfter(sides))}
    ${chain.length ? together(id, chain) : nothing}
    <h2>${t("details")}</h2>
    ${facts([
      [t("time"), dateTime(milliseconds(transfer.timestamp))],
      [t("kind"), transferKind(transfer.code)],
      [t("ledger"), ledgerName(ledger)],
      ...idFacts(id),
      ...data.map((name) => [name, html`<span class="id">${transfer[name]}</span>`]),
      [t("flags"), transfer.flags.join(" · ")],
    ])}`;
}

function refusal({ transfer, refused, is_final: isFinal, balances, read_at: readAt }) {
  const { id, ledger, pending_id: hold } = transfer;
  const isKnown = refused !== "id_already_failed";
  // A post or void may leave accounts, ledger and amount to its hold.
  const isWhole = isKnown && hold === "0";
  const sides = balances.map((balance) => ({ balance }));
  return html`
    <div class="verdict bad">
      <h1>${t("fate.refused")}</h1>
      ${isWhole ? html`<p class="sum">${amount(transfer.amount, ledger)}</p>` : nothing}
    </div>
    ${staleness(readAt, dateTime(readAt.at_ms))}
    <p><strong>${t(hasMessage(`refusal.${refused}`) ? `refusal.${refused}` : "refusal.other")}</strong></p>
    <p>${t(isFinal ? "refusal.final" : "refusal.not_final")}</p>
    ${isWhole ? accounts(transfer, sides, [["refusal.balance", "balance"]]) : nothing}
    <h2>${t("details")}</h2>
    ${facts([
      [t("time"), isKnown ? dateTime(milliseconds(transfer.timestamp)) : ""],
      [t("kind"), transfer.code ? transferKind(transfer.code) : ""],
      [t("ledger"), ledger ? ledgerName(ledger) : ""],
      [t("refusal.hold"), hold === "0" ? "" : transferLink(hold)],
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

function together(id, chain) {
  const row = (other) => html`<tr aria-current=${other.id === id ? "true" : nothing}>
    <td>${other.id === id ? t("chain.this") : transferLink(other.id)}</td>
    <td class="wide">${transferKind(other.code)}</td>
    <td>${accountLink(other.debit_account_id)} → ${accountLink(other.credit_account_id)}</td>
    <td class="number">${amount(other.amount, other.ledger)}</td>
  </tr>`;
  return html`<h2>${t("chain")}</h2>
    <p class="quiet">${t("chain.why")}</p>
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
  const sum = (number) => (number === null ? "–" : money(number, transfer.ledger));
  return html`<table class="sides">
    <thead><tr>
      <th scope="col">${t("account")}</th>
      ${columns.map(([key, name]) => html`<th scope="col" class=${style(name)}>${t(key)}</th>`)}
    </tr></thead>
    <tbody>${parties.map(
      ([key, id], index) => html`<tr>
      <th scope="row"><span class="quiet">${t(key)}</span> ${accountLink(id)}</th>
      ${columns.map(([, name]) => html`<td class=${style(name)}>${sum(sides[index][name])}</td>`)}
    </tr>`,
    )}</tbody>
  </table>`;
}
