/** An account: its balance, its open holds, and a statement by period that can be saved for a spreadsheet. */

import { html, nothing } from "./lit-html.js";
import {
  accountKind,
  accountName,
  bookTime,
  currency,
  dateTime,
  day,
  dayBegins,
  ledgerName,
  milliseconds,
  money,
  parseId,
  shortTime,
  t,
  time,
  transferKind,
  zones,
} from "./format.js";
import { accountLink, amount, facts, idFacts, problemText, reading, shown, staleness, transferLink } from "./parts.js";
import { fileName, rowsMax, save, sheet } from "./statement.js";

const ROWS = 100;

export function accountPage(page) {
  const id = parseId(page.parameter);
  const [from, to] = ["from", "to"].map((name) => validDate(page.query.get(name)));
  const period = (until) => {
    const since = from ? dayBegins(from) : 0n;
    const end = until ?? (to ? dayBegins(to, 1) - 1n : 0n);
    return `since=${since}&until=${end}`;
  };
  const read = (until, limit = ROWS) => page.call(`accounts/${id}/statement?limit=${limit}&${period(until)}`);

  const statement = reading(page, async () => {
    const first = await read();
    page.title(title(id));
    if (first.account.debits_pending !== "0" || first.account.credits_pending !== "0") holds.load();
    return first;
  });
  const holds = reading(page, () => page.call(`accounts/${id}/holds`));
  const older = reading(page, async () => {
    const known = statement.value;
    const next = await read(known.next_until);
    statement.value = {
      ...known,
      rows: [...known.rows, ...next.rows],
      opening: next.opening,
      next_until: next.next_until,
    };
  });
  const saving = reading(page, async () => {
    const rows = [];
    let part;
    do {
      part = await read(part?.next_until, 8189);
      rows.push(...part.rows);
    } while (part.next_until && rows.length < rowsMax);
    save(fileName(id, from, to), sheet(id, part.account.ledger, rows));
    return { isCut: Boolean(part.next_until) };
  });
  if (id) statement.load();

  const choose = (first, last) => page.go(address(id, first, last));
  return () => html`
    ${id ? nothing : html`<p class="note">${t("find.no_id", { text: page.parameter })}</p>`}
    ${statement.problem?.kind === "absent" ? html`<h1>${t("find.nothing")}</h1>` : nothing}
    ${
      id && statement.problem?.kind !== "absent"
        ? shown(
            statement,
            (value) => html`
          ${head(id, value)}
          ${staleness(value.read_at, dateTime(value.read_at.at_ms))}
          ${openHolds(holds, value.account)}
          <h2>${t("statement")}</h2>
          ${periods(from, to, choose)}
          ${value.rows.length ? table(id, value) : html`<p class="note">${t("statement.empty")}</p>`}
          ${problemText(older.problem)} ${problemText(saving.problem)}
          <p class="actions">
            ${
              value.next_until
                ? html`<button ?disabled=${older.isBusy} @click=${() => older.load()}>${t("older")}</button>`
                : nothing
            }
            ${
              value.rows.length
                ? html`<button ?disabled=${saving.isBusy} @click=${() => saving.load()}>
                    ${t(saving.isBusy ? "reading" : "save_csv")}
                  </button>`
                : nothing
            }
          </p>
          ${saving.value?.isCut ? html`<p class="note">${t("csv_cut", { count: rowsMax })}</p>` : nothing}
          <p class="quiet">${zones()}</p>`,
          )
        : nothing
    }`;
}

function validDate(text) {
  return /^\d{4}-\d\d-\d\d$/.test(text ?? "") && !Number.isNaN(Date.parse(text)) ? text : "";
}

function address(id, from, to) {
  const query = new URLSearchParams(
    [
      ["from", from],
      ["to", to],
    ].filter(([, value]) => value),
  );
  return `/accounts/${id}${query.size ? `?${query}` : ""}`;
}

function title(id) {
  return accountName(id) ?? `${t("account")} ${id}`;
}

function head(id, { account }) {
  const { ledger } = account;
  const limits = account.flags
    .filter((flag) => !["linked", "imported"].includes(flag))
    .map((flag) => t(`flag.${flag}`));
  const held = (number) => (number === "0" ? "" : amount(number, ledger));
  return html`
    <div class="head">
      <h1 class=${accountName(id) ? "" : "id"}>${title(id)}</h1>
      <p class="balance"><span class="quiet">${t("balance")}</span> <strong>${amount(account.balance, ledger)}</strong></p>
    </div>
    ${facts([
      [t("held_out"), held(account.debits_pending)],
      [t("held_in"), held(account.credits_pending)],
      [t("ledger"), ledgerName(ledger)],
      [t("kind"), accountKind(account.code)],
      [t("rules"), limits.join(" · ")],
      [t("opened"), dateTime(milliseconds(account.timestamp))],
      ...idFacts(id),
    ])}`;
}

function periods(from, to, choose) {
  const today = bookTime(Date.now())[0];
  const month = today.slice(0, 8);
  const lastDay = bookTime(milliseconds(dayBegins(`${month}01`)) - 1)[0];
  const ready = [
    ["period.all", "", ""],
    ["period.today", today, today],
    ["period.month", `${month}01`, today],
    ["period.last_month", `${lastDay.slice(0, 8)}01`, lastDay],
  ];
  const changed = (event) => {
    const { from: first, to: last } = event.currentTarget.form.elements;
    choose(first.value, last.value);
  };
  return html`<form class="periods" @submit=${(event) => event.preventDefault()}>
    ${ready.map(
      ([key, first, last]) => html`<button type="button" aria-pressed=${first === from && last === to}
      @click=${() => choose(first, last)}>${t(key)}</button>`,
    )}
    <label>${t("from")} <input type="date" name="from" .value=${from} max=${to || today} @change=${changed}></label>
    <label>${t("to")} <input type="date" name="to" .value=${to} min=${from} max=${today} @change=${changed}></label>
  </form>`;
}

function table(id, { account, rows, closing, opening, next_until: isMore }) {
  const { ledger } = account;
  const days = [];
  for (const row of rows) {
    const name = day(row.transfer.timestamp);
    if (days.at(-1)?.name !== name) days.push({ name, rows: [] });
    days.at(-1).rows.push(row);
  }
  const edge = (key, balance) => html`<tbody><tr class="edge">
    <th scope="row" colspan="3">${t(key)}</th><td class="number">${balance === null ? "–" : money(balance, ledger)}</td>
  </tr></tbody>`;
  return html`<table class="statement">
    <thead><tr>
      <th scope="col">${t("time")}</th><th scope="col">${t("what")}</th>
      <th scope="col" class="number">${t("amount")} ${currency(ledger)}</th><th scope="col" class="number">${t("balance")}</th>
    </tr></thead>
    ${edge("closing", closing)}
    ${days.map(
      ({ name, rows: movements }) => html`<tbody>
      <tr class="day"><th scope="rowgroup" colspan="4">${name}</th></tr>
      ${movements.map((row) => movement(id, row))}
    </tbody>`,
    )}
    ${isMore ? nothing : edge("opening", opening)}
  </table>`;
}

/** What a transfer was for this account. */
function what(id, transfer) {
  const isOut = transfer.debit_account_id === id;
  const other = isOut ? transfer.credit_account_id : transfer.debit_account_id;
  const party = html`<span class="party">${t(isOut ? "party.to" : "party.from")} ${accountLink(other)}</span>`;
  return html`${transferKind(transfer.code)} ${party}`;
}

function movement(id, { transfer, balance_after: balance }) {
  const isOut = transfer.debit_account_id === id;
  return html`<tr>
    <td>${transferLink(transfer.id, time(transfer.timestamp))}</td>
    <td>${what(id, transfer)}</td>
    <td class="number ${isOut ? "out" : "in"}">${isOut ? "−" : "+"}${money(transfer.amount, transfer.ledger)}</td>
    <td class="number">${balance === null ? "–" : money(balance, transfer.ledger)}</td>
  </tr>`;
}

function openHolds(holds, account) {
  if (account.debits_pending === "0" && account.credits_pending === "0") return nothing;
  const unlisted = (found) => [found.unlisted_debits, found.unlisted_credits].filter((sum) => sum !== "0");
  return html`<h2>${t("holds")}</h2>
    ${shown(
      holds,
      (found) => html`
      ${
        found.holds.length
          ? html`<table>
        <thead><tr>
          <th scope="col">${t("since")}</th><th scope="col">${t("what")}</th><th scope="col">${t("until")}</th>
          <th scope="col" class="number">${t("amount")} ${currency(account.ledger)}</th>
        </tr></thead>
        <tbody>${found.holds.map((hold) => openHold(account.id, hold))}</tbody>
      </table>`
          : nothing
      }
      ${unlisted(found).map((sum) => html`<p class="quiet">${t("holds.older", { sum: money(sum, account.ledger) })}</p>`)}`,
    )}`;
}

function openHold(id, { transfer, expires_at: expiresAt }) {
  const isOut = transfer.debit_account_id === id;
  return html`<tr>
    <td>${transferLink(transfer.id, shortTime(transfer.timestamp))}</td>
    <td>${what(id, transfer)}</td>
    <td>${expiresAt ? shortTime(expiresAt) : t("no_end")}</td>
    <td class="number">${isOut ? "−" : "+"}${money(transfer.amount, transfer.ledger)}</td>
  </tr>`;
}
