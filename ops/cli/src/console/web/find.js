/** Find: what has an id, or why nothing has. */

import { html } from "./lit-html.js";
import { accountKind, ledgerName, parseId, t, transferKind } from "./format.js";
import { accountLink, amount, facts, idFacts, reading, rich, shown, transferLink } from "./parts.js";

export function findPage(page) {
  const text = page.parameter;
  const id = parseId(text);
  const found = reading(page, async () => {
    const found = await page.call(`find/${id}`);
    // One thing needs no choice.
    if (found.account && !found.transfer) page.go(`/accounts/${id}`, { replace: true });
    if (found.transfer && !found.account) page.go(`/transfers/${id}`, { replace: true });
    return found;
  });
  if (id) found.load();
  const content = () => {
    if (!text) return html`<p>${t("find.how")}</p>`;
    return id ? shown(found, result) : html`<p class="note">${t("find.no_id", { text })}</p>`;
  };
  return () => html`<h1>${t(isNothing(found.value) ? "find.nothing" : "find.title")}</h1>${content()}`;
}

function isNothing(found) {
  return Boolean(found) && !found.account && !found.transfer;
}

function result(found) {
  const { id, account, transfer } = found;
  if (isNothing(found)) {
    return html`${facts(idFacts(id))}
      <ul class="reasons">${["missing", "refused", "hidden"].map((why) => html`<li>${rich(t(`find.${why}`))}</li>`)}</ul>`;
  }
  const things = [];
  if (account) {
    things.push(html`${t("account")} ${accountLink(id)}: ${ledgerName(account.ledger)}, ${accountKind(account.code)}`);
  }
  if (transfer) {
    const what = html`${transferKind(transfer.code)}, ${amount(transfer.amount, transfer.ledger)}`;
    things.push(html`${t("transfer")} ${transferLink(id)}: ${found.refused ? t("fate.refused") : what}`);
  }
  return html`<ul>${things.map((thing) => html`<li>${thing}</li>`)}</ul>`;
}
