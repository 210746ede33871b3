/** The list of accounts, by ledger and kind, in the order in which they were opened. */

import { html, nothing } from "./lit-html.js";
import { accountCodes, accountKind, accountName, dateTime, ledgerName, shownBalance, t } from "./format.js";
import {
  accountLink,
  address,
  amount,
  badges,
  chosenLedger,
  ledgerChoice,
  reading,
  shown,
  staleness,
  texts,
} from "./parts.js";

/** Loads the first accounts, and returns the function that renders the page. A button appends the next accounts. */
export function accountsPage(page) {
  const ledger = chosenLedger(page);
  const code = page.query.get("code");
  const list = reading(page, async (known) => {
    const next = await page.call(address("accounts", { ledger, code, after: known?.next_after }));
    return { ...next, accounts: [...(known?.accounts ?? []), ...next.accounts] };
  });
  list.load();

  const moreButton = (value) =>
    html`<button ?disabled=${list.isBusy} @click=${() => list.load(value)}>${t("more")}</button>`;
  const view = (value) => html`
    ${staleness(value.read_at, dateTime(value.read_at.at_ms))}
    <p class="current">${t("accounts.current", { time: dateTime(value.read_at.at_ms) })}</p>
    ${value.accounts.length ? accountsTable(value.accounts) : html`<p class="quiet">${t("accounts.none")}</p>`}
    ${value.next_after ? html`<p class="actions">${moreButton(value)}</p>` : nothing}`;
  return () => html`
    <h1>${t("accounts")}${code ? `: ${accountKind(code, ledger)}` : ""}</h1>
    ${ledgerChoice(page, ledger, (chosen) => page.go(address("/accounts", { ledger: chosen })))}
    ${kindChoice(ledger, code ?? "", (chosen) => page.go(address("/accounts", { ledger, code: chosen })))}
    ${shown(list, view)}`;
}

/** Renders a button for each declared kind of account, and a field for any other code. The code "" selects all. */
function kindChoice(ledger, code, choose) {
  const button = (each) => html`<button type="button" aria-pressed=${each === code}
    @click=${() => choose(each)}>${each ? accountKind(each, ledger) : t("kind.all")}</button>`;
  return html`<div class="periods" role="group" aria-label=${t("kind")}>
    ${["", ...accountCodes(ledger)].map(button)}
    <label>${t("code_filter")} <input type="number" min="1" max="65535" .value=${code}
      @change=${(event) => event.target.reportValidity() && choose(event.target.value)}></label>
  </div>`;
}

export function accountsTable(accounts) {
  const row = (account) => {
    const { id, ledger, code, reference, memo } = account;
    // The link shows the reference already, unless the account has a label.
    const hasLabel = ![undefined, reference].includes(accountName(id));
    const referenceBelow = hasLabel ? reference : "";
    return html`<tr>
      <td>${accountLink(id, reference)}${badges(account)}${texts({ reference: referenceBelow, memo })}</td>
      <td><a href=${address("/accounts", { ledger, code })}>${accountKind(code, ledger)}</a></td>
      <td class="wide">${ledgerName(ledger)}</td>
      <td class="number">${amount(shownBalance(account.balance, code, ledger), ledger)}</td>
    </tr>`;
  };
  return html`<table class="accounts">
    <thead><tr>
      <th scope="col">${t("account")}</th><th scope="col">${t("kind")}</th>
      <th scope="col" class="wide">${t("ledger")}</th><th scope="col" class="number">${t("balance")}</th>
    </tr></thead>
    <tbody>${accounts.map(row)}</tbody>
  </table>`;
}
