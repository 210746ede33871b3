/** The list of accounts, by ledger and kind, in the order in which they were opened. */

import { html, nothing } from "./lit-html.js";
import { accountKind, accountName, dateTime, ledgerName, shownBalance, t } from "./format.js";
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

export function accountsPage(page) {
  const [ledger, code] = [chosenLedger(page), page.query.get("code")];
  const list = reading(page, async (known) => {
    const next = await page.call(address("accounts", { ledger, code, after: known?.next_after }));
    return { ...next, accounts: [...(known?.accounts ?? []), ...next.accounts] };
  });
  list.load();
  const view = (value) => html`
    ${staleness(value.read_at, dateTime(value.read_at.at_ms))}
    ${value.accounts.length ? accountsTable(value.accounts) : html`<p class="quiet">${t("accounts.none")}</p>`}
    ${
      value.next_after
        ? html`<p class="actions"><button ?disabled=${list.isBusy} @click=${() => list.load(value)}>${t("more")}</button></p>`
        : nothing
    }`;
  return () => html`
    <h1>${t("accounts")}${code ? `: ${accountKind(code)}` : ""}</h1>
    ${ledgerChoice(ledger, (chosen) => page.go(address("/accounts", { ledger: chosen })))}
    ${shown(list, view)}`;
}

export function accountsTable(accounts) {
  const row = (account) => {
    const { id, ledger, code, reference, memo } = account;
    return html`<tr>
      <td>${accountLink(id, reference)}${badges(account)}${texts({ reference: accountName(id) ? reference : "", memo })}</td>
      <td><a href=${address("/accounts", { ledger, code })}>${accountKind(code)}</a></td>
      <td class="wide">${ledgerName(ledger)}</td>
      <td class="number">${amount(shownBalance(account.balance, code), ledger)}</td>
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
