/** An account: its balance, its open holds, and a statement by period that can be saved for a spreadsheet. */

import { html, nothing } from "./lit-html.js";
import {
  accountKind,
  accountName,
  addDays,
  controlOf,
  currency,
  dateTime,
  day,
  dayBegins,
  isDebitSide,
  isOutgoing,
  ledgerName,
  milliseconds,
  money,
  parseId,
  purpose,
  shortTime,
  shownBalance,
  t,
  time,
  today,
  validDate,
  zones,
} from "./format.js";
import {
  accountLink,
  address,
  amount,
  badges,
  facts,
  idFacts,
  ignoredDates,
  problemText,
  reading,
  referenceAsName,
  rich,
  shown,
  staleness,
  textFacts,
  texts,
  transferLink,
} from "./parts.js";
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
    page.title(title(first.account));
    if (first.account.debits_pending !== "0" || first.account.credits_pending !== "0") holds.load();
    return first;
  });
  const holds = reading(page, () => page.call(`accounts/${id}/holds`));
  const older = reading(page, async () => {
    const known = statement.value;
    const next = await read(known.next_until);
    statement.value = { ...known, rows: [...known.rows, ...next.rows], next_until: next.next_until };
  });
  const saving = reading(page, async () => {
    const all = await read(undefined, 8189);
    let until = all.next_until;
    while (until && all.rows.length < rowsMax) {
      const part = await read(until, 8189);
      all.rows.push(...part.rows);
      until = part.next_until;
    }
    // A file that is cut opens with the balance before its own first row.
    if (until) all.opening = (await read(until, 1)).closing;
    save(fileName(id, from, to), sheet(all, until ? "" : from, to || today()));
    return { isCut: Boolean(until) };
  });
  if (id) statement.load();

  const choose = (first, last) => page.go(address(`/accounts/${id}`, { from: first, to: last }));
  return () => html`
    ${id ? nothing : html`<p class="note">${t("find.no_id", { text: page.parameter })}</p>`}
    ${statement.problem?.kind === "absent" ? html`<h1>${t("find.nothing")}</h1>` : nothing}
    ${
      id && statement.problem?.kind !== "absent"
        ? shown(
            statement,
            (value) => html`
          ${head(value)}
          ${staleness(value.read_at, dateTime(value.read_at.at_ms))}
          ${openHolds(holds, value.account)}
          <h2>${t("statement")}</h2>
          ${ignoredDates(page, "from", "to")}
          ${periods(from, to, choose)}
          ${summary(value, saving)}
          ${value.rows.length ? table(value) : html`<p class="quiet">${t("statement.empty")}</p>`}
          ${problemText(older.problem)}
          ${
            value.next_until
              ? html`<p class="actions">
                  <button ?disabled=${older.isBusy} @click=${() => older.load()}>${t("older")}</button>
                </p>`
              : nothing
          }
          <p class="quiet">${zones()}</p>`,
          )
        : nothing
    }`;
}

function title({ id, reference }, view = (text) => `${t("reference")}: ${text}`) {
  return accountName(id) ?? (reference ? view(reference) : `${t("account")} ${id}`);
}

/** What the account's rule still admits, with the message that names it. Empty for an account without such a rule. */
function available(account) {
  const { flags, ledger, limit } = account;
  const rest = (cover, posted, pending, stops) => {
    const sum = BigInt(cover) + BigInt(limit) - BigInt(posted) - BigInt(pending);
    return amount(stops.some((flag) => flags.includes(flag)) ? 0n : sum, ledger);
  };
  if (flags.includes("debits_must_not_exceed_credits")) {
    return [t("available"), rest(account.credits_posted, account.debits_posted, account.debits_pending, ["frozen", "closed"])];
  }
  if (flags.includes("credits_must_not_exceed_debits")) {
    const name = t(isDebitSide(account.code) ? "available" : "receivable");
    return [name, rest(account.debits_posted, account.credits_posted, account.credits_pending, ["closed"])];
  }
  return [];
}

function head({ account, frozen_by: freeze }) {
  const { id, ledger, code, limit } = account;
  // With a limit, "can't be overdrawn" would be wrong.
  const rules = ["history", ...(limit === "0" ? ["debits_must_not_exceed_credits", "credits_must_not_exceed_debits"] : [])];
  const unlessZero = (number) => (number === "0" ? "" : amount(number, ledger));
  const held = [account.debits_pending, account.credits_pending];
  const [heldOut, heldIn] = isDebitSide(code) ? held.reverse() : held;
  return html`
    <div class="head">
      <h1>${title(account, referenceAsName)}${badges(account)}</h1>
      <p class="balance"><span class="quiet">${t(isDebitSide(code) ? "balance.debit" : "balance")}</span>
        <strong>${amount(shownBalance(account.balance, code), ledger)}</strong></p>
    </div>
    ${account.flags.includes("frozen") ? frozen(freeze) : nothing}
    ${facts([
      available(account),
      [t("limit"), unlessZero(limit)],
      [t("held_out"), unlessZero(heldOut)],
      [t("held_in"), unlessZero(heldIn)],
      ...textFacts(account),
      [t("ledger"), ledgerName(ledger)],
      [t("kind"), accountKind(code)],
      [t("rules"), account.flags.filter((flag) => rules.includes(flag)).map((flag) => t(`flag.${flag}`)).join(" · ")],
      [t("opened"), dateTime(milliseconds(account.timestamp))],
      ...idFacts(id),
    ])}`;
}

function frozen(freeze) {
  const cause = () => html`<p>${t("frozen.by", { when: dateTime(milliseconds(freeze.timestamp)) })}
    ${transferLink(freeze.id)}</p>${texts(freeze)}`;
  return html`<div class="problem"><p>${t("frozen.effect")}</p>${freeze ? cause() : nothing}</div>`;
}

function periods(from, to, choose) {
  const [now, yesterday] = [today(), today(-1)];
  const month = now.slice(0, 8);
  const lastDay = addDays(`${month}01`, -1);
  const ready = [
    ["period.all", "", ""],
    ["period.today", now, now],
    ["period.yesterday", yesterday, yesterday],
    ["period.month", `${month}01`, now],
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
    <label>${t("from")} <input type="date" name="from" .value=${from} max=${to || now} @change=${changed}></label>
    <label>${t("to")} <input type="date" name="to" .value=${to} min=${from} max=${now} @change=${changed}></label>
  </form>`;
}

function summary({ account, opening, closing }, saving) {
  const balance = (sum) => (sum === null ? "–" : amount(shownBalance(sum, account.code), account.ledger));
  return html`<div class="summary">
      ${facts([
        [t("opening"), balance(opening)],
        [t("closing"), balance(closing)],
      ])}
      <button ?disabled=${saving.isBusy} @click=${() => saving.load()}>${t(saving.isBusy ? "reading" : "save_csv")}</button>
    </div>
    ${problemText(saving.problem)}
    ${saving.value?.isCut ? html`<p class="note">${rich(t("csv_cut", { count: rowsMax }))}</p>` : nothing}`;
}

function table({ account, rows }) {
  const { ledger } = account;
  const days = [];
  for (const row of rows) {
    const name = day(row.transfer.timestamp);
    if (days.at(-1)?.name !== name) days.push({ name, rows: [] });
    days.at(-1).rows.push(row);
  }
  return html`<table class="statement">
    <thead><tr>
      <th scope="col">${t("time")}</th><th scope="col">${t("what")}</th>
      <th scope="col" class="number">${t("amount")} ${currency(ledger)}</th><th scope="col" class="number">${t("balance")}</th>
    </tr></thead>
    ${days.map(
      ({ name, rows: movements }) => html`<tbody>
      <tr class="day"><th scope="rowgroup" colspan="4">${name}</th></tr>
      ${movements.map((row) => movement(account, row))}
    </tbody>`,
    )}
  </table>`;
}

/** What a transfer was for this account. */
function what(id, transfer) {
  const isOut = transfer.debit_account_id === id;
  // The other account of a control transfer would read as the one that it acts on.
  if (isOut && controlOf(transfer)) return html`${purpose(transfer)}${texts(transfer)}`;
  const other = isOut ? transfer.credit_account_id : transfer.debit_account_id;
  const side = controlOf(transfer) ? "" : t(isOut ? "party.to" : "party.from");
  return html`${purpose(transfer)} <span class="party">${side} ${accountLink(other)}</span>${texts(transfer)}`;
}

function movement(account, { transfer, balance_after: balance }) {
  const isOut = isOutgoing(account, transfer);
  const sum = controlOf(transfer) ? "" : `${isOut ? "−" : "+"}${money(transfer.amount, transfer.ledger)}`;
  return html`<tr>
    <td>${transferLink(transfer.id, time(transfer.timestamp))}</td>
    <td>${what(account.id, transfer)}</td>
    <td class="number ${isOut ? "out" : "in"}">${sum}</td>
    <td class="number">${money(shownBalance(balance, account.code), transfer.ledger)}</td>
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
        <tbody>${found.holds.map((hold) => openHold(account, hold))}</tbody>
      </table>`
          : nothing
      }
      ${unlisted(found).map((sum) => html`<p class="quiet">${t("holds.older", { sum: money(sum, account.ledger) })}</p>`)}`,
    )}`;
}

function openHold(account, { transfer, expires_at: expiresAt }) {
  const isOut = isOutgoing(account, transfer);
  return html`<tr>
    <td>${transferLink(transfer.id, shortTime(transfer.timestamp))}</td>
    <td>${what(account.id, transfer)}</td>
    <td>${expiresAt ? shortTime(expiresAt) : t("no_end")}</td>
    <td class="number">${isOut ? "−" : "+"}${money(transfer.amount, transfer.ledger)}</td>
  </tr>`;
}
