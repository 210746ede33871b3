/** Parts that several pages share. */

import { html, nothing } from "./lit-html.js";
import { accountName, currency, ledgerName, money, namedLedgers, shortId, t, uuid, validDate } from "./format.js";

/** What a page reads: `value` once it is there, else `problem`. Keeps the last value while it reads again. */
export function reading(page, read) {
  const state = { value: undefined, problem: undefined, isBusy: false };
  state.load = async (...parameters) => {
    state.isBusy = true;
    page.update();
    try {
      state.value = await read(...parameters);
      state.problem = undefined;
    } catch (problem) {
      if (page.signal.aborted) return;
      state.problem = problem;
      if (problem.kind === "sign_in") page.askForToken();
    }
    state.isBusy = false;
    page.update();
  };
  return state;
}

/** The value's view, or why there is none. */
export function shown(state, view) {
  return html`${problemText(state.problem)}${state.value ? view(state.value) : state.problem ? nothing : waiting()}`;
}

function waiting() {
  return html`<p class="quiet" role="status">${t("reading")}</p>`;
}

export function problemText(problem) {
  if (!problem) return nothing;
  const known = ["denied", "unavailable", "too_long", "gone"].includes(problem.kind);
  // A role that sees less is no failure.
  const style = problem.kind === "denied" ? "note" : "note bad";
  return html`<p class=${style} role="status">${known ? rich(t(`why.${problem.kind}`)) : problem.message}</p>`;
}

/** Returns a note for each of the named dates in the page's address that isn't valid, and so has no effect. */
export function ignoredDates(page, ...names) {
  const ignored = names.map((name) => page.query.get(name)).filter((text) => text && !validDate(text));
  return ignored.map((text) => html`<p class="note bad" role="status">${t("period.invalid", { text })}</p>`);
}

/** Text with `code` in it. */
export function rich(text) {
  return text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

/** `reference` stands in for a missing name. */
export function accountLink(id, reference) {
  const name = accountName(id) ?? (reference && referenceAsName(reference));
  return html`<a href="/accounts/${id}" title=${id} class=${name ? "text" : "id"}>${name || shortId(id)}</a>`;
}

/** Any writer chooses a reference, so it must not look like a name from the names file. */
export function referenceAsName(reference) {
  return html`<bdi class="reference" data-label=${t("reference")}>${reference}</bdi>`;
}

/** The reference and the memo of a row, on a line of their own. Clients write them: they are only ever text nodes. */
export function texts({ reference, memo }) {
  if (!reference && !memo) return nothing;
  return html`<div class="quiet text"><bdi>${reference}</bdi>${reference && memo ? " · " : ""}<bdi>${memo}</bdi></div>`;
}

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

/** An address with those of its parameters that aren't empty. */
export function address(path, parameters) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));
  return query ? `${path}?${query}` : path;
}

/** The ledger of a page's address, else the first with a name: a viewer may not be allowed to read all ("0"). */
export function chosenLedger(page) {
  return page.query.get("ledger") ?? namedLedgers()[0] ?? "0";
}

export function ledgerChoice(ledger, choose) {
  const button = (number) => html`<button type="button" aria-pressed=${number === ledger}
    @click=${() => choose(number)}>${number === "0" ? t("ledger.all") : ledgerName(number)}</button>`;
  return html`<div class="periods">
    ${[...namedLedgers(), "0"].map(button)}
    <label>${t("ledger")} <input type="number" min="1" max="4294967295" .value=${ledger === "0" ? "" : ledger}
      @change=${(event) => choose(event.target.value || "0")}></label>
  </div>`;
}

export function transferLink(id, text) {
  return html`<a href="/transfers/${id}" title=${id} class=${text ? "" : "id"}>${text ?? shortId(id)}</a>`;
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

/** An id in the forms in which other systems have it, to copy. */
export function idFacts(id) {
  const form = (name, text) => [name, html`<span class="id">${text}</span> ${copyButton(text, name)}`];
  return id === shortId(id) ? [form(t("id"), id)] : [form(t("id"), id), form("UUID", uuid(id))];
}

/** Names on the left, values on the right; what is empty is left out. */
export function facts(rows) {
  const known = rows.filter(([, value]) => value !== "" && value !== null && value !== undefined && value !== nothing);
  return html`<dl class="facts">${known.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/** Says how old the state is that was read, when that isn't now. */
export function staleness(readAt, when) {
  const isFresh = readAt.staleness_ms !== undefined && readAt.staleness_ms < 5000;
  return isFresh ? nothing : html`<p class="note bad" role="status">${t("stale", { when })}</p>`;
}
