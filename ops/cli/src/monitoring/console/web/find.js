/** Find: what has an id, a reference or a name, or why nothing has. */

import { html, nothing } from "./lit-html.js";
import { accountsTable } from "./accounts.js";
import { accountsNamed, controlOf, dateTime, milliseconds, parseId, purpose, t } from "./format.js";
import { accountLink, amount, facts, idFacts, reading, rich, shown, texts, transferLink } from "./parts.js";

export function findPage(page) {
  const text = page.parameter;
  const id = parseId(text);
  const found = reading(page, async () => {
    // An order number may be both an id and a reference.
    const [byId, byReference] = await Promise.all([
      id ? page.call(`find/${id}`) : {},
      page.call(`references?reference=${encodeURIComponent(text)}`),
    ]);
    const unique = (one, others) => (one ? [one, ...others.filter((other) => other.id !== one.id)] : others);
    const accounts = unique(byId.account, byReference.accounts);
    const transfers = unique(byId.transfer && { ...byId.transfer, refused: byId.refused }, byReference.transfers);
    const named = id ? [] : accountsNamed(text).filter((other) => !accounts.some((account) => account.id === other));
    const pages = [
      ...[...named, ...accounts.map((account) => account.id)].map((each) => `/accounts/${each}`),
      ...transfers.map((transfer) => `/transfers/${transfer.id}`),
    ];
    // One thing needs no choice.
    if (pages.length === 1) page.go(pages[0], { replace: true });
    return { ...byReference, id, accounts, transfers, named, count: pages.length };
  });
  if (text) found.load();
  return () => html`<h1>${t(found.value?.count === 0 ? "find.nothing" : "find.title")}</h1>
    ${text ? html`<p class="quiet text">${text}</p>${shown(found, result)}` : html`<p>${t("find.how")}</p>`}`;
}

function result({ id, accounts, transfers, named, count, is_cut: isCut, is_named_only: isNamedOnly }) {
  const reasons = ["exact", "missing", "refused", "hidden"].map((why) => html`<li>${rich(t(`find.${why}`))}</li>`);
  return html`
    ${count ? nothing : html`${id ? facts(idFacts(id)) : nothing}<ul class="reasons">${reasons}</ul>`}
    ${accounts.length || named.length ? html`<h2>${t("accounts")}</h2>` : nothing}
    ${named.length ? html`<ul>${named.map((each) => html`<li>${accountLink(each)}</li>`)}</ul>` : nothing}
    ${accounts.length ? accountsTable(accounts) : nothing}
    ${transfers.length ? transfersTable(transfers) : nothing}
    ${isCut ? html`<p class="note">${t("find.cut")}</p>` : nothing}
    ${isNamedOnly ? html`<p class="quiet">${t("find.named_only")}</p>` : nothing}`;
}

/** Holds and their releases move no money, and must not look like payments. */
function state({ flags }) {
  if (flags.includes("pending")) return ` · ${t("event.two_phase_pending")}`;
  if (flags.includes("post_pending_transfer")) return ` · ${t("event.two_phase_posted")}`;
  return flags.includes("void_pending_transfer") ? ` · ${t("event.two_phase_voided")}` : "";
}

function transfersTable(transfers) {
  const row = (transfer) =>
    transfer.refused
      ? html`<tr><td>${transferLink(transfer.id)}</td><td colspan="2" class="cause">${t("fate.refused")}</td></tr>`
      : html`<tr>
        <td>${transferLink(transfer.id, dateTime(milliseconds(transfer.timestamp)))}</td>
        <td>${purpose(transfer)}${state(transfer)}
          <span class="party">${accountLink(transfer.debit_account_id)} → ${accountLink(transfer.credit_account_id)}</span>
          ${texts(transfer)}</td>
        <td class="number">${controlOf(transfer) ? "" : amount(transfer.amount, transfer.ledger)}</td>
      </tr>`;
  return html`<h2>${t("transfers")}</h2>
    <table class="transfers">
      <thead><tr>
        <th scope="col">${t("time")}</th><th scope="col">${t("what")}</th><th scope="col" class="number">${t("amount")}</th>
      </tr></thead>
      <tbody>${transfers.map(row)}</tbody>
    </table>`;
}
