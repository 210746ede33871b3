/** Parts that several pages share. */

import { html, nothing } from "./lit-html.js";
import { accountName, currency, money, shortId, t, uuid } from "./format.js";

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
  const known = ["denied", "unavailable", "gone"].includes(problem.kind);
  // A role that sees less is no failure.
  const style = problem.kind === "denied" ? "note" : "note bad";
  return html`<p class=${style} role="status">${known ? t(`why.${problem.kind}`) : problem.message}</p>`;
}

/** Text with `code` in it. */
export function rich(text) {
  return text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

export function accountLink(id) {
  const name = accountName(id);
  return html`<a href="/accounts/${id}" title=${id} class=${name ? "" : "id"}>${name ?? shortId(id)}</a>`;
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
