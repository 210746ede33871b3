/** The live stream of change events, which is polled while the user watches. */

import { html, nothing } from "./lit-html.js";
import {
  controlOf,
  coversRefund,
  decimals,
  isRefund,
  parseAmount,
  parseId,
  purpose,
  t,
  time,
  zones,
} from "./format.js";
import { parties, problemText, texts, transactionLine, transferAmount, transferLink } from "./parts.js";

const PAUSE_MS = 1000;
const ROWS_MAX = 200;
/** The time after which polling pauses, so that a forgotten tab costs the cluster nothing. */
const WATCHED_MS_MAX = 600_000;

/**
 * Returns the function that renders the page. Once the user starts it, the page polls for change events and shows the
 * newest first. It pauses when the tab is hidden, and after `WATCHED_MS_MAX`. A changed filter starts a new list.
 */
export function eventsPage(page) {
  let rows = [];
  let cursor;
  let isRunning = false;
  let startedAt = 0;
  let skipped = false;
  let hasHistoryChanged = false;
  let problem;
  let filters = { account: "", ledger: "", code: "", amount: "" };

  const isWatched = () => isRunning && !document.hidden && Date.now() - startedAt < WATCHED_MS_MAX;
  const poll = async () => {
    if (!isWatched()) {
      if (isRunning) pause();
      return;
    }
    try {
      const read = await page.call(`events?${await queryString(page, filters, cursor)}`);
      problem = undefined;
      // The user may have paused during the call.
      if (!isRunning) return;
      cursor = read.cursor;
      skipped ||= read.skipped;
      rows = [...read.events.reverse(), ...rows].slice(0, ROWS_MAX);
    } catch (failure) {
      if (failure.kind === "history_changed") {
        // The rows may show events that the ledger no longer has.
        cursor = undefined;
        rows = [];
        hasHistoryChanged = true;
      } else {
        problem = failure;
      }
    }
    page.update();
  };
  const start = () => {
    isRunning = true;
    startedAt = Date.now();
    cursor = undefined;
    skipped = false;
    hasHistoryChanged = false;
    rows = [];
    page.update();
    poll();
  };
  const pause = () => {
    isRunning = false;
    page.update();
  };
  const changed = (event) => {
    const { elements } = event.currentTarget;
    filters = Object.fromEntries(Object.keys(filters).map((name) => [name, elements[name].value.trim()]));
    if (isRunning) start();
  };
  page.repeat(poll, PAUSE_MS);

  return () => html`
    <h1>${t("events.title")}</h1>
    <p>${t("events.how")}</p>
    <form class="filters" @change=${changed} @submit=${(event) => event.preventDefault()}>
      <label>${t("account")} <input name="account" autocomplete="off" spellcheck="false"></label>
      <label>${t("ledger")} <input name="ledger" type="number" min="1" max="4294967295"></label>
      <label>${t("code_filter")} <input name="code" type="number" min="1" max="65535"></label>
      <label>${t("amount_min")} <input name="amount" inputmode="decimal" autocomplete="off"></label>
      <button type="button" class="primary"
        @click=${isRunning ? pause : start}>${t(isRunning ? "pause" : "watch")}</button>
    </form>
    ${problemText(problem)}
    ${hasHistoryChanged ? html`<p class="note bad" role="status">${t("events.history_changed")}</p>` : nothing}
    ${skipped ? html`<p class="note">${t("events.skipped")}</p>` : nothing}
    ${rows.length ? table(rows) : nothing}
    ${isRunning && !rows.length && !problem ? html`<p class="quiet" role="status">${t("events.none")}</p>` : nothing}
    <p class="quiet">${zones(filters.ledger)}</p>`;
}

/**
 * Returns the query string for the form's filters. The form has an account's id or name, and an amount as the pages
 * show it. Throws an error for the user if either isn't understood.
 */
async function queryString(page, filters, cursor) {
  const account = filters.account && (parseId(filters.account) ?? (await idOfName(page, filters)));
  if (account === undefined) throw new Error(t("events.bad_account", { text: filters.account }));
  const amount = filters.amount && parseAmount(filters.amount, filters.ledger);
  if (amount === null) {
    const key = filters.ledger ? "events.bad_amount" : "events.amount_needs_ledger";
    throw new Error(t(key, { text: filters.amount, decimals: decimals(filters.ledger) }));
  }
  const values = { ...filters, account, amount, cursor: cursor ?? "" };
  return Object.entries(values)
    .filter(([, value]) => value !== "")
    .map(([name, value]) => `${name}=${value}`)
    .join("&");
}

/** Returns the id of the first account with the filter's name or label, in the filter's ledger if it has one. */
async function idOfName(page, { account: name, ledger }) {
  const accounts = await page.call(`named?name=${encodeURIComponent(name)}`);
  return accounts.find((account) => !ledger || account.ledger === Number(ledger))?.id;
}

function table(rows) {
  return html`<table class="events">
    <thead><tr>
      <th scope="col">${t("time")}</th><th scope="col">${t("what")}</th>
      <th scope="col" class="number">${t("amount")}</th>
    </tr></thead>
    <tbody>${rows.map(eventRow)}</tbody>
  </table>`;
}

function eventRow({ timestamp, type, transfer }) {
  const isPurposeEnough = controlOf(transfer) || isRefund(transfer) || coversRefund(transfer);
  return html`<tr>
    <td class="quiet">${time(timestamp)}</td>
    <td>${transferLink(transfer.id, purpose(transfer))}
      <span class="quiet">${isPurposeEnough ? nothing : t(`event.${type}`)}</span>
      <span class="party">${parties(transfer)}</span>${transactionLine(transfer)}${texts(transfer)}</td>
    <td class="number">${transferAmount(transfer, { hasExpired: type === "two_phase_expired" })}</td>
  </tr>`;
}
