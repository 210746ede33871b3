/** The search page: it finds transactions, accounts and transfers, or explains why none was found. */

import { html, nothing } from "./lit-html.js";
import { accountsTable } from "./accounts.js";
import { booking, chainsOf, chainTotal, shares } from "./flows.js";
import { dateTime, milliseconds, movesMoney, parseId, t } from "./format.js";
import { address, facts, idFacts, reading, rich, shown, transactionAddress, transferLink } from "./parts.js";
import { transactionsTable } from "./transaction.js";

/** Starts the search for the text in the page's address, and returns the function that renders the page. */
export function findPage(page) {
  const text = page.parameter;
  const id = parseId(text);
  const ledger = page.query.get("ledger") ?? "";
  const ledgerParameter = ledger ? `&ledger=${encodeURIComponent(ledger)}` : "";
  const found = reading(page, async () => {
    // An order number may be both an id and a reference.
    const [byId, byReference] = await Promise.all([
      id ? page.call(`find/${id}`) : {},
      page.call(`references?reference=${encodeURIComponent(text)}${ledgerParameter}`),
    ]);

    const accounts = distinct([byId.account, ...byReference.named, ...byReference.accounts]);
    // A transfer whose id happens to be an order's number is not part of that order, so it is listed apart.
    const { transactions, transfers } = byReference;
    const isApart = byId.transfer && !transfers.some((transfer) => transfer.id === id);
    const transferById = isApart ? { ...byId.transfer, refused: byId.refused } : undefined;
    const pages = [
      ...transactions.map((transaction) => transactionAddress(transaction.ledger, transaction.transaction_id)),
      ...accounts.map((account) => `/accounts/${account.id}`),
      ...distinct([transferById, ...transfers]).map((transfer) => `/transfers/${transfer.id}`),
    ];
    // A single match is opened at once.
    if (pages.length === 1) page.go(pages[0], { replace: true });
    return { ...byReference, id, accounts, transferById, count: pages.length };
  });
  if (text) found.load();
  const searchIn = (chosen) => page.go(address(`/find/${encodeURIComponent(text)}`, { ledger: chosen }));
  const view = (value) => html`${result(value)}${otherLedgerForm(ledger, searchIn)}`;
  return () => html`<h1>${t(found.value?.count === 0 ? "find.nothing" : "find.title")}</h1>
    ${text ? html`<p class="quiet text">${text}</p>${shown(found, view)}` : html`<p>${t("find.how")}</p>`}`;
}

/** Returns the records in their order, without repeated ids and without the missing results of lookups. */
function distinct(records) {
  return [...new Map(records.filter(Boolean).map((record) => [record.id, record])).values()];
}

/** Renders the matches, or the possible reasons for having none. */
function result(found) {
  const { id, transactions, accounts, transfers, transferById, count } = found;
  const reasons = ["exact", "missing", "refused", "hidden"].map((why) => html`<li>${rich(t(`find.${why}`))}</li>`);
  return html`
    ${count ? nothing : html`${id ? facts(idFacts(id)) : nothing}<ul class="reasons">${reasons}</ul>`}
    ${transactions.length ? transactionsTable(transactions) : nothing}
    ${accounts.length ? html`<h2>${t("accounts")}</h2>${accountsTable(accounts)}` : nothing}
    ${transferById ? transferWithId(transferById) : nothing}
    ${transfers.length ? transfersWithReference(transfers, found.is_cut) : nothing}
    ${found.is_cut ? html`<p class="note">${t("find.cut")}</p>` : nothing}
    ${found.is_named_only ? html`<p class="quiet">${t("find.named_only")}</p>` : nothing}`;
}

function transferWithId(transfer) {
  const refusal = html`<p>${transferLink(transfer.id, t("fate.refused"))}</p>`;
  return html`<h2>${t("find.by_id")}</h2>${transfer.refused ? refusal : chainView([transfer])}`;
}

/** Renders who got how much, unless transfers are missing, and then each chain. */
function transfersWithReference(transfers, isCut) {
  const hasSums = !isCut && transfers.some(movesMoney);
  return html`
    ${hasSums ? html`${shares(transfers)}<p class="quiet">${t("find.sums")}</p>` : nothing}
    <h2>${t("transfers")}</h2>
    ${chainsOf(transfers).map(chainView)}`;
}

function chainView(chain) {
  return booking({
    title: t(chain.length > 1 ? "chain.title" : "transfer"),
    when: dateTime(milliseconds(chain[0].timestamp)),
    total: chainTotal(chain),
    transfers: chain,
  });
}

/** Renders the form that repeats the search with a ledger that the console doesn't know. */
function otherLedgerForm(ledger, searchIn) {
  const submit = (event) => {
    event.preventDefault();
    searchIn(event.target.elements.ledger.valueAsNumber);
  };
  return html`<p class="quiet aside">${t("find.ledgers")}</p>
    <form class="periods" @submit=${submit}>
      <label>${t("ledger")}
        <input name="ledger" type="number" min="1" max="4294967295" required .value=${ledger}></label>
      <button>${t("find.there")}</button>
    </form>`;
}
