/** The trial balance at the end of a day: the balances of each kind of account, summed when somebody asks. */

import { html, nothing } from "./lit-html.js";
import {
  accountKind,
  addDays,
  currency,
  dateTime,
  day,
  dayBegins,
  group,
  ledgerName,
  milliseconds,
  money,
  t,
  today,
  validDate,
  zones,
} from "./format.js";
import { address, chosenLedger, ignoredDates, ledgerChoice, reading, shown } from "./parts.js";

export function trialBalancePage(page) {
  const ledger = chosenLedger(page);
  const date = validDate(page.query.get("day")) || today(-1);
  const at = date < today() ? String(dayBegins(date, 1) - 1n) : "";
  const sums = reading(page, () => page.call(address("trial-balance", { ledger, at })));
  const choose = (chosen) => page.go(address("/trial-balance", { ledger, day: date, ...chosen }));
  const ready = [
    ["period.today", today()],
    ["period.yesterday", today(-1)],
    ["period.last_month", addDays(`${today().slice(0, 8)}01`, -1)],
  ];
  return () => html`
    <h1>${t("trial")}</h1>
    <p>${t("trial.how")}</p>
    ${ledgerChoice(ledger, (chosen) => choose({ ledger: chosen }))}
    ${ignoredDates(page, "day")}
    <div class="periods">
      ${ready.map(
        ([key, last]) => html`<button aria-pressed=${last === date} @click=${() => choose({ day: last })}>${t(key)}</button>`,
      )}
      <label>${t("csv.date")}
        <input type="date" .value=${date} max=${today()} @change=${(event) => choose({ day: event.target.value })}></label>
    </div>
    <p class="actions">
      <button ?disabled=${sums.isBusy} @click=${() => sums.load()}>${t(sums.isBusy ? "reading" : "trial.sum")}</button>
    </p>
    ${sums.value || sums.problem ? shown(sums, (value) => view(value, Boolean(at))) : nothing}
    <p class="quiet">${zones()}</p>`;
}

function view({ at, codes, ledgers }, isPast) {
  const isWell = ledgers.every((total) => total.balance === "0");
  return html`
    <div class="verdict ${isWell ? "well" : "bad"}" role="status">
      <h2>${t(isWell ? "trial.well" : "trial.wrong")}</h2>
      <p>${isPast ? t("trial.at", { day: day(at) }) : t("as_of", { time: dateTime(milliseconds(at)) })}</p>
    </div>
    ${ledgers.map((total) => table(total, codes.filter((kind) => kind.ledger === total.ledger)))}`;
}

/** Each balance is on its side, as in a trial balance on paper. */
function table(total, kinds) {
  const { ledger } = total;
  const onSide = (sign, { balance }) => (sign * BigInt(balance) > 0n ? sign * BigInt(balance) : 0n);
  const row = (name, sums, parts) => html`<tr class=${sums === total ? "edge" : ""}>
    <th scope="row">${name}</th>
    <td class="number wide">${group(sums.accounts_count)}</td>
    <td class="number wide">${money(sums.debits, ledger)}</td>
    <td class="number wide">${money(sums.credits, ledger)}</td>
    ${[-1n, 1n].map((sign) => {
      const sum = parts.reduce((before, part) => before + onSide(sign, part), 0n);
      return html`<td class="number">${sum || sums === total ? money(sum, ledger) : ""}</td>`;
    })}
  </tr>`;
  const link = ({ code }) => html`<a href=${address("/accounts", { ledger, code })}>${accountKind(code)}</a>`;
  return html`<h2>${ledgerName(ledger)} <span class="unit">${currency(ledger)}</span></h2>
    <table class="trial">
      <thead><tr>
        <th scope="col">${t("kind")}</th>
        ${["accounts", "debits", "credits"].map((key) => html`<th scope="col" class="number wide">${t(key)}</th>`)}
        ${["balance.debit", "balance.credit"].map((key) => html`<th scope="col" class="number">${t(key)}</th>`)}
      </tr></thead>
      <tbody>${kinds.map((kind) => row(link(kind), kind, [kind]))}${row(t("total"), total, kinds)}</tbody>
    </table>`;
}
