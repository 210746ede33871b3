/** The live stream of change events, while somebody watches. */

import { html, nothing } from "./lit-html.js";
import { accountsNamed, controlOf, currency, decimals, money, parseId, purpose, t, time, zones } from "./format.js";
import { accountLink, problemText, texts, transferLink } from "./parts.js";

const PAUSE_MS = 1000;
const ROWS_MAX = 200;
/** A forgotten tab costs the cluster nothing. */
const WATCHED_MS_MAX = 600_000;

export function eventsPage(page) {
  let rows = [];
  let cursor;
  let startedAt = 0;
  let skipped = false;
  let hasHistoryChanged = false;
  let problem;
  let wanted = { account: "", ledger: "", code: "", amount: "" };

  const filter = () => {
    const account = parseId(wanted.account) ?? accountsNamed(wanted.account)[0] ?? "";
    const amount = wanted.amount && BigInt(wanted.amount) * 10n ** BigInt(decimals(wanted.ledger));
    const values = { ...wanted, account, amount, cursor: cursor ?? "" };
    return Object.entries(values)
      .filter(([, value]) => value !== "")
      .map(([name, value]) => `${name}=${value}`)
      .join("&");
  };
  const isWatched = () => startedAt && !document.hidden && Date.now() - startedAt < WATCHED_MS_MAX;
  const step = async () => {
    if (!isWatched()) {
      if (startedAt) pause();
      return;
    }
    try {
      const read = await page.call(`events?${filter()}`);
      problem = undefined;
      // Paused in the meantime.
      if (!startedAt) return;
      cursor = read.cursor;
      skipped ||= read.skipped;
      rows = [...read.events.reverse(), ...rows].slice(0, ROWS_MAX);
    } catch (failure) {
      // The rows may show events that the ledger no longer has.
      if (failure.kind === "history_changed") [cursor, rows, hasHistoryChanged] = [undefined, [], true];
      else problem = failure;
    }
    page.update();
  };
  const start = () => {
    [startedAt, cursor, skipped, hasHistoryChanged, rows] = [Date.now(), undefined, false, false, []];
    page.update();
    step();
  };
  const pause = () => {
    startedAt = 0;
    page.update();
  };
  const changed = (event) => {
    const { elements } = event.currentTarget;
    wanted = Object.fromEntries(Object.keys(wanted).map((name) => [name, elements[name].value.trim()]));
    if (startedAt) start();
  };
  page.repeat(step, PAUSE_MS);

  return () => html`
    <h1>${t("events.title")}</h1>
    <p>${t("events.how")}</p>
    <form class="filters" @change=${changed} @submit=${(event) => event.preventDefault()}>
      <label>${t("account")} <input name="account" autocomplete="off" spellcheck="false"></label>
      <label>${t("ledger")} <input name="ledger" type="number" min="1" max="4294967295"></label>
      <label>${t("code_filter")} <input name="code" type="number" min="1" max="65535"></label>
      <label>${t("amount_min")} <input name="amount" type="number" min="0"></label>
      <button type="button" @click=${startedAt ? pause : start}>${t(startedAt ? "pause" : "watch")}</button>
    </form>
    ${problemText(problem)}
    ${hasHistoryChanged ? html`<p class="note bad" role="status">${t("events.history_changed")}</p>` : nothing}
    ${skipped ? html`<p class="note">${t("events.skipped")}</p>` : nothing}
    ${rows.length ? table(rows) : startedAt ? html`<p class="quiet" role="status">${t("events.none")}</p>` : nothing}
    <p class="quiet">${zones()}</p>`;
}

function table(rows) {
  return html`<table class="events">
    <thead><tr>
      <th scope="col">${t("time")}</th><th scope="col">${t("what")}</th><th scope="col">${t("parties")}</th>
      <th scope="col" class="number">${t("amount")}</th>
    </tr></thead>
    <tbody>${rows.map(
      ({ timestamp, type, transfer }) => html`<tr>
      <td>${transferLink(transfer.id, time(timestamp))}</td>
      <td>${
        controlOf(transfer) || transfer.flags.includes("refund")
          ? purpose(transfer)
          : html`${t(`event.${type}`)} <span class="quiet wide">${purpose(transfer)}</span>`
      }${texts(transfer)}</td>
      <td>${accountLink(transfer.debit_account_id)} → ${accountLink(transfer.credit_account_id)}</td>
      <td class="number">${money(transfer.amount, transfer.ledger)}
        <span class="unit wide">${currency(transfer.ledger)}</span></td>
    </tr>`,
    )}</tbody>
  </table>`;
}
