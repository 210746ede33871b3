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
  firstOfMonth,
  isDebitSide,
  isOutgoing,
  ledgerName,
  milliseconds,
  money,
  parseId,
  purpose,
  shortId,
  shortTime,
  shownBalance,
  t,
  time,
  today,
  validDate,
  zones,
} from "./format.js";
import {
  address,
  amount,
  authorFact,
  badges,
  creditLink,
  debitLink,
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
  transactionLine,
  transferLink,
} from "./parts.js";
import { fileName, rowsMax, save, sheet } from "./statement.js";

const ROWS_PER_PAGE = 100;
/** The number of rows that one call reads while a statement is saved. */
const ROWS_PER_SAVING_CALL = 8189;

/**
 * Opens the page of an account, and returns the function that renders it. The newest rows of the statement and the open
 * holds are loaded at once. Older rows and the CSV file are loaded when the user asks for them.
 */
export function accountPage(page) {
  const id = parseId(page.parameter);
  const from = validDate(page.query.get("from"));
  const to = validDate(page.query.get("to"));
  /** The ledger whose time zone determines the days. It is read only if the period has a bound. */
  let ledger;
  // A statement is read newest first, so `until` is the cursor of its pages. A bound of 0 means no bound.
  const period = (until) => {
    const since = from ? dayBegins(from, ledger) : 0n;
    const end = until ?? (to ? dayBegins(to, ledger, 1) - 1n : 0n);
    return `since=${since}&until=${end}`;
  };
  const read = (until, limit = ROWS_PER_PAGE) => page.call(`accounts/${id}/statement?limit=${limit}&${period(until)}`);

  const statement = reading(page, async () => {
    if (from || to) ledger = (await page.call(`find/${id}`)).account?.ledger;
    const first = await read();
    page.title(title(first.account));
    if (hasOpenHolds(first.account)) holds.load();
    return first;
  });
  const holds = reading(page, () => page.call(`accounts/${id}/holds`));
  const older = reading(page, async () => {
    const known = statement.value;
    const next = await read(known.next_until);
    statement.value = { ...known, rows: [...known.rows, ...next.rows], next_until: next.next_until };
  });
  const saving = reading(page, async () => {
    const all = await read(undefined, ROWS_PER_SAVING_CALL);
    let until = all.next_until;
    while (until && all.rows.length < rowsMax) {
      const part = await read(until, ROWS_PER_SAVING_CALL);
      all.rows.push(...part.rows);
      until = part.next_until;
    }
    const isCut = Boolean(until);
    // A file that lacks the oldest rows opens with the balance before its own first row.
    if (isCut) all.opening = (await read(until, 1)).closing;
    save(fileName(id, from, to), sheet(all, isCut ? "" : from, to || today(all.account.ledger)));
    return { isCut };
  });
  if (id) statement.load();

  const choose = (first, last) => page.go(address(`/accounts/${id}`, { from: first, to: last }));
  const view = (value) => html`
    ${head(value)}
    ${staleness(value.read_at, dateTime(value.read_at.at_ms))}
    ${openHolds(holds, value.account)}
    <h2>${t("statement")}</h2>
    ${ignoredDates(page, "from", "to")}
    ${periods(value.account.ledger, from, to, choose)}
    ${summary(value, saving)}
    ${value.rows.length ? table(value) : nothing}
    ${value.rows.length || value.next_until ? nothing : html`<p class="quiet">${t("statement.empty")}</p>`}
    ${problemText(older.problem)}
    ${value.next_until ? olderButton(older) : nothing}
    <p class="quiet">${zones(value.account.ledger)}</p>`;
  return () => {
    if (!id) return html`<p class="note">${t("find.no_id", { text: page.parameter })}</p>`;
    if (statement.problem?.kind === "absent") return html`<h1>${t("find.nothing")}</h1>`;
    return shown(statement, view);
  };
}

function hasOpenHolds(account) {
  return account.debits_pending !== "0" || account.credits_pending !== "0";
}

function olderButton(older) {
  return html`<p class="actions">
    <button ?disabled=${older.isBusy} @click=${() => older.load()}>${t("older")}</button>
  </p>`;
}

/** Returns an account's name, else its reference as `view` formats it, else its shortened id. */
function title({ id, reference }, view = (text) => `${t("reference")}: ${text}`) {
  return accountName(id) ?? (reference ? view(reference) : `${t("account")} ${shortId(id)}`);
}

/**
 * Returns a row for `facts` with the amount that the account's balance rule still admits. The row is empty if the
 * account has no such rule.
 */
function available(account) {
  const { flags, ledger, limit } = account;
  const headroom = (cover, posted, pending) => BigInt(cover) + BigInt(limit) - BigInt(posted) - BigInt(pending);
  const isClosed = flags.includes("closed");

  if (flags.includes("debits_must_not_exceed_credits")) {
    const isBlocked = isClosed || flags.includes("frozen");
    const rest = isBlocked ? 0n : headroom(account.credits_posted, account.debits_posted, account.debits_pending);
    return [t("available"), amount(rest, ledger)];
  }
  if (flags.includes("credits_must_not_exceed_debits")) {
    const name = t(isDebitSide(account.code, ledger) ? "available" : "receivable");
    const rest = isClosed ? 0n : headroom(account.debits_posted, account.credits_posted, account.credits_pending);
    return [name, amount(rest, ledger)];
  }
  return [];
}

/** Renders an account's title, balance and properties. */
function head({ account, frozen_by: freeze }) {
  const { id, ledger, code, limit } = account;
  const shownFlags = ["history"];
  // With an overdraft limit, "can't be overdrawn" would be wrong.
  if (limit === "0") shownFlags.push("debits_must_not_exceed_credits", "credits_must_not_exceed_debits");
  const rules = account.flags.filter((flag) => shownFlags.includes(flag)).map((flag) => t(`flag.${flag}`));

  const unlessZero = (number) => (number === "0" ? "" : amount(number, ledger));
  const growsWithDebits = isDebitSide(code, ledger);
  const heldOut = growsWithDebits ? account.credits_pending : account.debits_pending;
  const heldIn = growsWithDebits ? account.debits_pending : account.credits_pending;
  return html`
    <div class="head">
      <h1>${title(account, referenceAsName)}${badges(account)}</h1>
      <p class="balance"><span class="quiet">${t(growsWithDebits ? "balance.debit" : "balance")}</span>
        <strong>${amount(shownBalance(account.balance, code, ledger), ledger)}</strong></p>
    </div>
    ${account.flags.includes("frozen") ? frozen(freeze) : nothing}
    ${facts([
      available(account),
      [t("limit"), unlessZero(limit)],
      [t("held_out"), unlessZero(heldOut)],
      [t("held_in"), unlessZero(heldIn)],
      ...textFacts(account),
      [t("ledger"), ledgerName(ledger)],
      [t("kind"), accountKind(code, ledger)],
      [t("rules"), rules.join(" · ")],
      [t("opened"), dateTime(milliseconds(account.timestamp))],
      authorFact(account),
      ...idFacts(id),
    ])}`;
}

/** Renders the notice of a frozen account, with the transfer that froze it if that is known. */
function frozen(freeze) {
  const cause = () => html`<p>${t("frozen.by", { when: dateTime(milliseconds(freeze.timestamp)) })}
    ${transferLink(freeze.id)}</p>${texts(freeze)}`;
  return html`<div class="problem"><p>${t("frozen.effect")}</p>${freeze ? cause() : nothing}</div>`;
}

/** Renders the buttons and date fields that select the statement's period. `choose` gets its first and last day. */
function periods(ledger, from, to, choose) {
  const now = today(ledger);
  const yesterday = today(ledger, -1);
  const endOfLastMonth = addDays(firstOfMonth(now), -1);
  const presets = [
    ["period.all", "", ""],
    ["period.today", now, now],
    ["period.yesterday", yesterday, yesterday],
    ["period.month", firstOfMonth(now), now],
    ["period.last_month", firstOfMonth(endOfLastMonth), endOfLastMonth],
  ];
  const changed = (event) => {
    const { from: first, to: last } = event.currentTarget.form.elements;
    choose(first.value, last.value);
  };
  return html`<form class="periods" @submit=${(event) => event.preventDefault()}>
    ${presets.map(
      ([key, first, last]) => html`<button type="button" aria-pressed=${first === from && last === to}
      @click=${() => choose(first, last)}>${t(key)}</button>`,
    )}
    <label>${t("from")} <input type="date" name="from" .value=${from} max=${to || now} @change=${changed}></label>
    <label>${t("to")} <input type="date" name="to" .value=${to} min=${from} max=${now} @change=${changed}></label>
  </form>`;
}

/** Renders the period's opening and closing balance, and the button that saves the statement. */
function summary({ account, opening, closing }, saving) {
  const { code, ledger } = account;
  const balance = (sum) => (sum === null ? "–" : amount(shownBalance(sum, code, ledger), ledger));
  const label = t(saving.isBusy ? "reading" : "save_csv");
  return html`<div class="summary">
      ${facts([
        [t("opening"), balance(opening)],
        [t("closing"), balance(closing)],
      ])}
      <button ?disabled=${saving.isBusy} @click=${() => saving.load()}>${label}</button>
    </div>
    ${problemText(saving.problem)}
    ${saving.value?.isCut ? html`<p class="note">${rich(t("csv_cut", { count: rowsMax }))}</p>` : nothing}`;
}

/** Renders the statement's rows, grouped by day. */
function table({ account, rows }) {
  const { ledger } = account;
  const days = [];
  for (const row of rows) {
    const name = day(row.transfer.timestamp, ledger);
    if (days.at(-1)?.name !== name) days.push({ name, rows: [] });
    days.at(-1).rows.push(row);
  }
  return html`<table class="statement">
    <thead><tr>
      <th scope="col">${t("time")}</th><th scope="col">${t("what")}</th>
      <th scope="col" class="number">${t("amount")} ${currency(ledger)}</th>
      <th scope="col" class="number">${t("balance")}</th>
    </tr></thead>
    ${days.map(
      ({ name, rows: movements }) => html`<tbody>
      <tr class="day"><th scope="rowgroup" colspan="4">${name}</th></tr>
      ${movements.map((row) => movement(account, row))}
    </tbody>`,
    )}
  </table>`;
}

/** Renders a transfer as the account `id` sees it: its purpose, the other account, its transaction and texts. */
function description(id, transfer) {
  const isDebited = transfer.debit_account_id === id;
  const link = transferLink(transfer.id, purpose(transfer));
  // The other account of a control transfer would read as the one that it acts on.
  if (isDebited && controlOf(transfer)) return html`${link}${texts(transfer)}`;
  const other = isDebited ? creditLink(transfer) : debitLink(transfer);
  const side = controlOf(transfer) ? "" : t(isDebited ? "party.to" : "party.from");
  return html`${link} <span class="party">${side} ${other}</span>${transactionLine(transfer)}${texts(transfer)}`;
}

/** Renders a statement's amount cell. A payment of 0 is a note, such as a decline, and must not look like money. */
function amountCell(account, transfer) {
  if (controlOf(transfer)) return html`<td></td>`;
  if (transfer.amount === "0") return html`<td class="number unmoved">${t("total.none")}</td>`;
  const isOut = isOutgoing(account, transfer);
  const sum = `${isOut ? "−" : "+"}${money(transfer.amount, transfer.ledger)}`;
  return html`<td class="number ${isOut ? "out" : "in"}">${sum}</td>`;
}

function movement(account, { transfer, balance_after: balance }) {
  return html`<tr>
    <td class="quiet">${time(transfer.timestamp)}</td>
    <td>${description(account.id, transfer)}</td>
    ${amountCell(account, transfer)}
    <td class="number">${money(shownBalance(balance, account.code, account.ledger), transfer.ledger)}</td>
  </tr>`;
}

/** Renders the account's open holds, and a note if the server may have left older holds out. */
function openHolds(holds, account) {
  if (!hasOpenHolds(account)) return nothing;
  const view = (found) => html`
    ${found.holds.length ? holdsTable(account, found.holds) : nothing}
    ${found.may_have_older ? html`<p class="quiet">${t("holds.older")}</p>` : nothing}`;
  return html`<h2>${t("holds")}</h2>
    ${shown(holds, view)}`;
}

function holdsTable(account, holds) {
  return html`<table>
    <thead><tr>
      <th scope="col" class="wide">${t("since")}</th>
      <th scope="col">${t("what")}</th><th scope="col">${t("until")}</th>
      <th scope="col" class="number">${t("held")} ${currency(account.ledger)}</th>
    </tr></thead>
    <tbody>${holds.map((hold) => openHold(account, hold))}</tbody>
  </table>`;
}

function openHold(account, { transfer, expires_at: expiresAt }) {
  const isOut = isOutgoing(account, transfer);
  return html`<tr>
    <td class="quiet wide">${shortTime(transfer.timestamp)}</td>
    <td>${description(account.id, transfer)}</td>
    <td>${expiresAt ? shortTime(expiresAt) : t("no_end")}</td>
    <td class="number unmoved">${isOut ? "−" : "+"}${money(transfer.amount, transfer.ledger)}</td>
  </tr>`;
}
