/** The trial balance at the end of a day, by effective time: each kind of account, summed on request. */

import { html, nothing } from "./lit-html.js";
import {
  accountKind,
  addDays,
  currency,
  dateTime,
  day,
  dayBegins,
  firstOfMonth,
  group,
  ledgerName,
  milliseconds,
  money,
  t,
  today,
  validDate,
  zones,
} from "./format.js";
import {
  address,
  ALL_LEDGERS,
  chosenLedger,
  dateField,
  ignoredDates,
  ledgerChoice,
  reading,
  shownUnlessFailed,
} from "./parts.js";

/** Returns the function that renders the page. The day defaults to yesterday, and only the button starts the sum. */
export function trialBalancePage(page) {
  const ledger = chosenLedger(page);
  const wantedDate = validDate(page.query.get("day"));
  const isFuture = wantedDate > today(ledger);
  const date = wantedDate && !isFuture ? wantedDate : today(ledger, -1);
  // A past day is summed at its last nanosecond. Without `at`, the server sums the current balances.
  const at = date < today(ledger) ? String(dayBegins(date, ledger, 1) - 1n) : "";
  const sums = reading(page, () => page.call(address("trial-balance", { ledger, at })), { keptAs: "sums" });
  const choose = (chosen, kept) => page.go(address("/trial-balance", { ledger, day: date, ...chosen }), { kept });
  const calculate = (event) => {
    event.preventDefault();
    const form = event.currentTarget;
    const typed = form.elements.day.value;
    form.reset();
    if (typed === date && !isFuture) sums.load();
    else choose({ day: typed }, { isRequested: true });
  };
  if (page.kept.isRequested && !sums.value) sums.load();

  const presets = [
    ["period.today", today(ledger)],
    ["period.yesterday", today(ledger, -1)],
    ["period.last_month", addDays(firstOfMonth(today(ledger)), -1)],
  ];
  const choosePreset = (event, preset) => {
    event.currentTarget.form.reset();
    choose({ day: preset });
  };
  const presetButton = ([key, preset]) => html`<button type="button" aria-pressed=${preset === date}
    @click=${(event) => choosePreset(event, preset)}>${t(key)}</button>`;
  return () => html`
    <h1>${t("trial")}</h1>
    <p>${t("trial.how")}</p>
    ${ledgerChoice(page, ledger, (chosen) => choose({ ledger: chosen }))}
    ${ignoredDates(page, "day")}
    ${isFuture ? html`<p class="note bad" role="status">${t("period.future", { text: wantedDate })}</p>` : nothing}
    <form @submit=${calculate}>
      <div class="periods">
        ${presets.map(presetButton)}
        ${dateField(t("csv.date"), "day", date, ledger, { isRequired: true })}
      </div>
      <p class="actions">
        <button class="primary" ?disabled=${sums.isBusy}>${t(sums.isBusy ? "reading" : "trial.sum")}</button>
      </p>
    </form>
    ${sums.value || sums.problem ? shownUnlessFailed(sums, (value) => view(value, ledger, Boolean(at))) : nothing}
    <p class="quiet">${zones(ledger)}</p>`;
}

/** Returns the sentence that says whether the figures can still change. */
function finality(ledger, isClosed) {
  if (ledger === ALL_LEDGERS) return t("trial.all_ledgers");
  return t(isClosed ? "trial.closed" : "trial.open");
}

function view({ at, codes, ledgers, is_closed: isClosed }, ledger, isPast) {
  if (!ledgers.length) return html`<p class="note" role="status">${t("trial.empty", { day: day(at, ledger) })}</p>`;
  const isBalanced = ledgers.every((total) => total.balance === "0");
  return html`
    <div class="verdict ${isBalanced ? "well" : "bad"}" role="status">
      <h2>${t(isBalanced ? "trial.well" : "trial.wrong")}</h2>
      <p>${isPast ? t("trial.at", { day: day(at, ledger) }) : t("as_of", { time: dateTime(milliseconds(at)) })}</p>
    </div>
    <p>${t("trial.effective")}</p>
    <p><strong>${finality(ledger, isClosed)}</strong></p>
    ${isPast ? html`<p class="quiet">${t("trial.links")}</p>` : nothing}
    ${ledgers.map((total) => table(total, codes.filter((kind) => kind.ledger === total.ledger)))}`;
}

/** Sums the debit balances and the credit balances separately. A balance is credits less debits. */
function balancesBySide(kinds) {
  let debit = 0n;
  let credit = 0n;
  for (const kind of kinds) {
    const balance = BigInt(kind.balance);
    if (balance < 0n) debit -= balance;
    else credit += balance;
  }
  return { debit, credit };
}

/** Renders one ledger: a row for each kind of account, and the total. Each balance is on its debit or credit side. */
function table(total, kinds) {
  const { ledger } = total;
  const row = (name, sums, summedKinds) => {
    const isTotal = sums === total;
    const { debit, credit } = balancesBySide(summedKinds);
    const balanceCell = (sum) => html`<td class="number">${isTotal || sum !== 0n ? money(sum, ledger) : ""}</td>`;
    return html`<tr class=${isTotal ? "edge" : ""}>
      <th scope="row">${name}</th>
      <td class="number wide">${group(sums.accounts_count)}</td>
      <td class="number wide">${money(sums.debits, ledger)}</td>
      <td class="number wide">${money(sums.credits, ledger)}</td>
      ${balanceCell(debit)}${balanceCell(credit)}
    </tr>`;
  };
  const link = ({ code }) => html`<a href=${address("/accounts", { ledger, code })}>${accountKind(code, ledger)}</a>`;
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
