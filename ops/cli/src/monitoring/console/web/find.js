/** The search page, which finds accounts and transfers by id, reference or name, or explains why none was found. */

import { html, nothing } from "./lit-html.js";
import { accountsTable } from "./accounts.js";
import { accountsNamed, controlOf, dateTime, milliseconds, parseId, purpose, t } from "./format.js";
import { accountLink, amount, facts, idFacts, reading, rich, shown, texts, transferLink } from "./parts.js";

/** Starts the search for the text in the page's address, and returns the function that renders the page. */
export function findPage(page) {
  const text = page.parameter;
  const id = parseId(text);
  const found = reading(page, async () => {
    // An order number may be both an id and a reference.
    const [byId, byReference] = await Promise.all([
      id ? page.call(`find/${id}`) : {},
      page.call(`references?reference=${encodeURIComponent(text)}`),
    ]);

    const accounts = mergeMatches(byId.account, byReference.accounts);
    const transferById = byId.transfer ? { ...byId.transfer, refused: byId.refused } : undefined;
    const transfers = mergeMatches(transferById, byReference.transfers);
    const named = id ? [] : accountsNamed(text).filter((other) => !accounts.some((account) => account.id === other));
    const pages = [
      ...named.map((accountId) => `/accounts/${accountId}`),
      ...accounts.map((account) => `/accounts/${account.id}`),
      ...transfers.map((transfer) => `/transfers/${transfer.id}`),
    ];
    // A single match is opened at once.
    if (pages.length === 1) page.go(pages[0], { replace: true });
    return { ...byReference, id, accounts, transfers, named, count: pages.length };
  });
  if (text) found.load();
  return () => html`<h1>${t(found.value?.count === 0 ? "find.nothing" : "find.title")}</h1>
    ${text ? html`<p class="quiet text">${text}</p>${shown(found, result)}` : html`<p>${t("find.how")}</p>`}`;
}

/** Returns the record that was found by id, if any, followed by the other records that were found by reference. */
function mergeMatches(byId, byReference) {
  if (!byId) return byReference;
  return [byId, ...byReference.filter((other) => other.id !== byId.id)];
}

/** Renders the matches, or the possible reasons for having none. `named` has the ids of accounts found by name. */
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

/** Returns the suffix that marks a hold, a post or a void, so that holds and voids don't look like payments. */
function phaseSuffix({ flags }) {
  if (flags.includes("pending")) return ` · ${t("event.two_phase_pending")}`;
  if (flags.includes("post_pending_transfer")) return ` · ${t("event.two_phase_posted")}`;
  return flags.includes("void_pending_transfer") ? ` · ${t("event.two_phase_voided")}` : "";
}

function transfersTable(transfers) {
  const refusedRow = (transfer) =>
    html`<tr><td>${transferLink(transfer.id)}</td><td colspan="2" class="cause">${t("fate.refused")}</td></tr>`;
  const createdRow = (transfer) => html`<tr>
    <td>${transferLink(transfer.id, dateTime(milliseconds(transfer.timestamp)))}</td>
    <td>${purpose(transfer)}${phaseSuffix(transfer)}
      <span class="party">${accountLink(transfer.debit_account_id)} → ${accountLink(transfer.credit_account_id)}</span>
      ${texts(transfer)}</td>
    <td class="number">${controlOf(transfer) ? "" : amount(transfer.amount, transfer.ledger)}</td>
  </tr>`;
  const row = (transfer) => (transfer.refused ? refusedRow(transfer) : createdRow(transfer));
  return html`<h2>${t("transfers")}</h2>
    <table class="transfers">
      <thead><tr>
        <th scope="col">${t("time")}</th><th scope="col">${t("what")}</th>
        <th scope="col" class="number">${t("amount")}</th>
      </tr></thead>
      <tbody>${transfers.map(row)}</tbody>
    </table>`;
}
