/** An account: its balance, its open holds, and a statement by period that can be saved for a spreadsheet. */

import { html, nothing } from "./lit-html.js";
import {
  accountKind,
  accountName,
  addDays,
  bookTime,
  controlOf,
  currency,
  dateTime,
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
  today,
  validDate,
  zones,
} from "./format.js";
import { linesTable } from "./lines.js";
import {
  address,
  amount,
  authorFact,
  badges,
  creditLink,
  dateField,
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
/** The most rows that a node returns in one call. */
const ROWS_PER_CALL_MAX = 1000;
/** The number of calls after which the page shows fewer rows than it wanted. A node may return a short page. */
const CALLS_MAX = 10;
/** The most notes that are shown without a click, so that notes don't hide the statement. */
const OPEN_NOTES_MAX = 5;

/**
 * Opens the page of an account, and returns the function that renders it. The newest rows of the statement, the notes
 * and the open holds are loaded at once. Older rows and the CSV file are loaded when the user asks for them.
 */
export function accountPage(page) {
  const id = parseId(page.parameter);
  const from = validDate(page.query.get("from"));
  const to = validDate(page.query.get("to"));
  /** The ledger whose time zone determines the days. It is read only if the period has a bound. */
  let ledger = page.kept.statement?.account.ledger;
  // A statement is read newest first, so `until` is the cursor of its pages. A bound of 0 means no bound.
  const period = (until) => {
    const since = from ? dayBegins(from, ledger) : 0n;
    const end = until ?? (to ? dayBegins(to, ledger, 1) - 1n : 0n);
    return `since=${since}&until=${end}`;
  };
  const read = (until, limit) => page.call(`accounts/${id}/statement?limit=${limit}&${period(until)}`);

  // After Back, the page shows the rows that it had, and reads as many again to bring them up to date.
  const readStatement = async ({ isOlder = false } = {}) => {
    const known = statement.value;
    if (isOlder) return withOlderRows(read, known, known.rows.length + ROWS_PER_PAGE);
    if (from || to) ledger ??= (await page.call(`find/${id}`)).account?.ledger;
    const rowsCount = Math.max(known?.rows.length ?? 0, ROWS_PER_PAGE);
    const first = await read(undefined, Math.min(rowsCount, ROWS_PER_CALL_MAX));
    page.title(title(first.account));
    if (hasOpenHolds(first.account)) holds.load();
    notes.load();
    return withOlderRows(read, first, rowsCount);
  };
  const statement = reading(page, readStatement, { keptAs: "statement" });
  const holds = reading(page, () => page.call(`accounts/${id}/holds`), { keptAs: "holds" });
  const notes = reading(page, () => page.call(`accounts/${id}/notes?${period()}`), { keptAs: "notes" });
  const saving = reading(page, async () => {
    const all = await read(undefined, ROWS_PER_CALL_MAX);
    let until = all.next_until;
    while (until && all.rows.length < rowsMax) {
      const part = await read(until, ROWS_PER_CALL_MAX);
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
    ${from && to && from > to ? html`<p class="note bad" role="status">${t("period.reversed")}</p>` : nothing}
    ${periods(value.account.ledger, from, to, choose)}
    ${summary(value, saving)}
    ${notesSection(notes, value.account)}
    <p class="quiet">${zones(value.account.ledger, "zones_statement")}</p>
    ${value.rows.length ? linesTable(value.account, value.rows) : noRows(value)}
    ${value.next_until ? olderButton(statement) : nothing}`;
  return () => {
    if (!id) return html`<p class="note">${t("find.no_id", { text: page.parameter })}</p>`;
    if (statement.problem?.kind === "absent") return html`<h1>${t("find.nothing")}</h1>`;
    return shown(statement, view);
  };
}

/** Returns a statement with older rows appended, until it has `rowsCount` rows or `CALLS_MAX` calls have been made. */
async function withOlderRows(read, statement, rowsCount) {
  const rows = [...statement.rows];
  let until = statement.next_until;
  for (let call = 0; call < CALLS_MAX && until && rows.length < rowsCount; call++) {
    const older = await read(until, Math.min(rowsCount - rows.length, ROWS_PER_CALL_MAX));
    rows.push(...older.rows);
    until = older.next_until;
  }
  return { ...statement, rows, next_until: until };
}

function noRows({ next_until: nextUntil }) {
  return html`<p class="quiet">${t(nextUntil ? "statement.none_yet" : "statement.empty")}</p>`;
}

function hasOpenHolds(account) {
  return account.debits_pending !== "0" || account.credits_pending !== "0";
}

function olderButton(statement) {
  // The page's own copy of the problem is out of sight after a hundred rows.
  return html`${problemText(statement.problem)}<p class="actions">
    <button ?disabled=${statement.isBusy} @click=${() => statement.load({ isOlder: true })}>${t("older")}</button>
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
  const apply = (form, first, last) => {
    form.reset();
    choose(first, last);
  };
  const submit = (event) => {
    event.preventDefault();
    const form = event.currentTarget;
    apply(form, form.elements.from.value, form.elements.to.value);
  };
  const presetButton = ([key, first, last]) => html`<button type="button" aria-pressed=${first === from && last === to}
    @click=${(event) => apply(event.currentTarget.form, first, last)}>${t(key)}</button>`;
  return html`<form class="periods" @submit=${submit}>
    ${presets.map(presetButton)}
    <div class="dates">
      ${dateField(t("from"), "from", from, ledger)}
      ${dateField(t("to"), "to", to, ledger)}
      <button>${t("period.apply")}</button>
    </div>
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

/** Renders the period's transfers of 0, such as freezes and the notes of declines. A statement has no line for them. */
function notesSection(notes, account) {
  const transfers = notes.value?.transfers ?? [];
  if (!transfers.length) return problemText(notes.problem);
  const row = (transfer) => html`<tr>
    <td class="quiet">${bookTime(milliseconds(transfer.timestamp), account.ledger).join(" ")}</td>
    <td>${description(account.id, transfer)}</td>
  </tr>`;
  return html`<details class="notes" ?open=${transfers.length <= OPEN_NOTES_MAX}>
    <summary>${t("notes", { count: transfers.length })}</summary>
    <table>
      <thead><tr><th scope="col">${t("time")}</th><th scope="col">${t("what")}</th></tr></thead>
      <tbody>${transfers.map(row)}</tbody>
    </table>
    ${notes.value.may_have_older ? html`<p class="quiet">${t("notes.older")}</p>` : nothing}
  </details>`;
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
  return html`<table class="holds">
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
