/** Parts that several pages share. */

import { html, nothing } from "./lit-html.js";
import {
  accountName,
  controlOf,
  currency,
  ledgerName,
  money,
  movesMoney,
  namedLedgers,
  shortId,
  t,
  today,
  uuid,
  validDate,
} from "./format.js";

/** The ledger number that selects all ledgers. */
export const ALL_LEDGERS = "0";

/** The replica staleness from which a page warns that its data is old. */
const STALE_MS = 5000;

/**
 * Returns the state of data that a page loads. `state.load()` calls `read`, and renders the page before and after.
 *
 * `state.value` is the last result, and is kept while a later load runs or fails. `state.problem` is the error of the
 * last load, if that failed. With `keptAs`, the last result is stored under that name, and survives Back and Forward.
 */
export function reading(page, read, { keptAs } = {}) {
  const state = { value: keptAs && page.kept[keptAs], problem: undefined, isBusy: false };
  state.load = async (...parameters) => {
    state.isBusy = true;
    page.update();
    try {
      state.value = await read(...parameters);
      state.problem = undefined;
      if (keptAs) page.kept[keptAs] = state.value;
    } catch (problem) {
      if (page.signal.aborted) return;
      state.problem = problem;
    }
    state.isBusy = false;
    page.update();
  };
  return state;
}

/**
 * Renders a state that `reading` returned: its problem, its value through `view`, or else a note that it is loading.
 */
export function shown(state, view) {
  let content = nothing;
  if (state.value) content = view(state.value);
  else if (!state.problem) content = waiting();
  return html`${problemText(state.problem)}${content}`;
}

/** Renders a state as `shown` does, but not the value of an earlier load after a failure. It is meant for verdicts. */
export function shownUnlessFailed(state, view) {
  return state.problem ? problemText(state.problem) : shown(state, view);
}

function waiting() {
  return html`<p class="quiet" role="status">${t("reading")}</p>`;
}

export function problemText(problem) {
  if (!problem) return nothing;
  const isTranslated = ["denied", "suspended", "unavailable", "too_long", "gone", "no_token"].includes(problem.kind);
  // A role that sees less is not a failure.
  const style = problem.kind === "denied" ? "note" : "note bad";
  const text = isTranslated ? rich(t(`why.${problem.kind}`)) : problem.message;
  return html`<p class=${style} role="status">${text}</p>`;
}

/** Returns a note for each of the named dates in the page's address that isn't valid, and so has no effect. */
export function ignoredDates(page, ...names) {
  const ignored = names.map((name) => page.query.get(name)).filter((text) => text && !validDate(text));
  return ignored.map((text) => html`<p class="note bad" role="status">${t("period.invalid", { text })}</p>`);
}

/**
 * Renders a date field that accepts no future day. Its form must apply the date on `submit`, because a browser reports
 * a `change` for each digit of the year. The form's `reset` discards a date that was typed but not applied.
 */
export function dateField(label, name, date, ledger, { isRequired = false } = {}) {
  return html`<label>${label}
    <input type="date" name=${name} value=${date} min="1970-01-03" max=${today(ledger)}
      ?required=${isRequired}></label>`;
}

/** Renders text in which backticks enclose code. */
export function rich(text) {
  return text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

/** Renders a link to an account. Its text is the account's name, else `reference`, else the shortened id. */
export function accountLink(id, reference) {
  const name = accountName(id) ?? (reference && referenceAsName(reference));
  return html`<a href="/accounts/${id}" title=${id} class=${name ? "text" : "id"}>${name || shortId(id)}</a>`;
}

export function debitLink(transfer) {
  return accountLink(transfer.debit_account_id, transfer.debit_account_reference);
}

export function creditLink(transfer) {
  return accountLink(transfer.credit_account_id, transfer.credit_account_reference);
}

/** Renders who pays whom in a transfer. */
export function parties(transfer) {
  return html`${debitLink(transfer)} → ${creditLink(transfer)}`;
}

/** Renders a reference with a label. Any writer chooses references, so they must not look like declared names. */
export function referenceAsName(reference) {
  return html`<bdi class="reference" data-label=${t("reference.short")}>${reference}</bdi>`;
}

/** Renders a record's reference and memo on a line of their own. Clients write them, so they are never markup. */
export function texts({ reference, memo }) {
  if (!reference && !memo) return nothing;
  const separator = reference && memo ? " · " : "";
  return html`<div class="quiet text"><bdi>${reference}</bdi>${separator}<bdi>${memo}</bdi></div>`;
}

/** Returns the name that created a record as a row for `facts`. */
export function authorFact({ author }) {
  return [t("author"), author && html`<span class="text">${author}</span>`];
}

/** Returns a record's reference and memo as rows for `facts`. */
export function textFacts({ reference, memo }) {
  const search = `/find/${encodeURIComponent(reference)}`;
  return [
    [t("reference"), reference && html`<a class="text" href=${search}>${reference}</a>`],
    [t("memo"), memo && html`<span class="text">${memo}</span>`],
  ];
}

/** Marks an account that is frozen or closed. */
export function badges({ flags }) {
  const states = ["frozen", "closed"].filter((flag) => flags.includes(flag));
  return states.map((flag) => html` <span class="badge">${t(`flag.${flag}`)}</span>`);
}

/** Returns `path` with a query string of the parameters that aren't empty. */
export function address(path, parameters) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));
  return query ? `${path}?${query}` : path;
}

/**
 * Returns the ledger in the page's address. The default is the first declared ledger, because a viewer may not be
 * allowed to read all ledgers.
 */
export function chosenLedger(page) {
  return page.query.get("ledger") ?? namedLedgers()[0] ?? ALL_LEDGERS;
}

export function ledgerChoice(page, ledger, choose) {
  const button = (number) => html`<button type="button" aria-pressed=${number === ledger}
    @click=${() => choose(number)}>${number === ALL_LEDGERS ? t("ledger.all") : ledgerName(number)}</button>`;
  return html`<div class="periods">
    ${namedLedgers().map(button)}
    ${page.may.see_all_ledgers ? button(ALL_LEDGERS) : nothing}
    <label>${t("ledger")} <input type="number" min="1" max="4294967295" .value=${ledger === ALL_LEDGERS ? "" : ledger}
      @change=${(event) => choose(event.target.value || ALL_LEDGERS)}></label>
  </div>`;
}

export function transferLink(id, text) {
  return html`<a href="/transfers/${id}" title=${id} class=${text ? "" : "id"}>${text ?? shortId(id)}</a>`;
}

export function transactionAddress(ledger, id) {
  return `/transactions/${ledger}/${id}`;
}

/** Renders a line that links to a transfer's transaction, if the transfer is a leg. */
export function transactionLine({ ledger, leg }) {
  if (!leg) return nothing;
  const id = leg.transaction_id;
  return html`<div class="quiet text part-of">
    ${t("transaction")} <a href=${transactionAddress(ledger, id)}><code>${id}</code></a>
  </div>`;
}

/** Renders a transfer's amount. That of a hold or a void is marked, so that it doesn't look like a payment. */
export function transferAmount(transfer, { hasExpired = false } = {}) {
  if (controlOf(transfer)) return nothing;
  const sum = amount(transfer.amount, transfer.ledger);
  if (movesMoney(transfer)) return sum;
  const isHeld = transfer.flags.includes("pending") && !hasExpired;
  return html`<span class="unmoved"><span class="tag">${t(isHeld ? "tag.hold" : "tag.released")}</span> ${sum}</span>`;
}

export function amount(number, ledger) {
  return html`<span class="amount">${money(number, ledger)}</span>${
    currency(ledger) ? html`<span class="unit"> ${currency(ledger)}</span>` : nothing
  }`;
}

function copyButton(text, label) {
  const copy = async (event) => {
    const button = event.currentTarget;
    await navigator.clipboard.writeText(text);
    button.dataset.done = t("copied");
    setTimeout(() => delete button.dataset.done, 1500);
  };
  return html`<button class="copy" @click=${copy} aria-label=${`${t("copy")}: ${label}`}>${t("copy")}</button>`;
}

/** Returns rows for `facts` from which an id can be copied: in decimal, and also as a UUID if it is long. */
export function idFacts(id) {
  const form = (name, text) => [name, html`<span class="id">${text}</span> ${copyButton(text, name)}`];
  return id === shortId(id) ? [form(t("id"), id)] : [form(t("id"), id), form("UUID", uuid(id))];
}

/** Renders pairs of a name and a value as a list, and leaves out the pairs whose value is empty. */
export function facts(rows) {
  const known = rows.filter(([, value]) => value !== "" && value !== null && value !== undefined && value !== nothing);
  const items = known.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`);
  return html`<dl class="facts">${items}</dl>`;
}

/** Renders a warning that the data is as of `when`, unless the replica is known to be up to date. */
export function staleness(readAt, when) {
  const isFresh = readAt.staleness_ms !== undefined && readAt.staleness_ms < STALE_MS;
  return isFresh ? nothing : html`<p class="note bad" role="status">${t("stale", { when })}</p>`;
}
