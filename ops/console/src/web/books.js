/** Verification: every node counts all accounts and all transfers again, on request. */

import { html, nothing } from "./lit-html.js";
import { currency, dateTime, duration, group, ledgerName, money, t } from "./format.js";
import { reading, shownUnlessFailed } from "./parts.js";

export function booksPage(page) {
  const count = reading(page, async () => ({ ...(await page.call("verify", { method: "POST" })), at: Date.now() }));
  return () => html`
    <h1>${t("books.title")}</h1>
    <p>${t("books.how")}</p>
    <p class="quiet">${t("books.cost")}</p>
    <p class="actions">
      <button class="primary" ?disabled=${count.isBusy} @click=${() => count.load()}>
        ${t(count.isBusy ? "books.counting" : "books.count")}
      </button>
    </p>
    ${count.value || count.problem ? shownUnlessFailed(count, view) : nothing}`;
}

/** Returns the CSS class and the message key of the headline. */
function verdict(result) {
  if (!result.debits_equal_credits || !result.digests_are_equal) return { style: "bad", key: "books.wrong" };
  if (result.problems.length) return { style: "bad", key: "books.partly" };
  return { style: "well", key: "books.well" };
}

/** Renders the result of a verification: the verdict, its problems, and the sums if any replica responded. */
function view(result) {
  const { style, key } = verdict(result);
  return html`
    <div class="verdict ${style}" role="status">
      <h2>${t(key)}</h2>
      <p>${t("books.compared", {
        nodes: result.replicas.length,
        voters: result.voters,
        when: dateTime(result.at),
        index: group(result.log_index),
        took: duration(result.took_ms / 1000),
      })}</p>
    </div>
    ${result.problems.map((problem) => html`<p class="note bad">${problem}</p>`)}
    ${result.replicas.length ? tables(result) : nothing}`;
}

/** Renders the first replica's sums of each ledger, and each replica's counts and digest. */
function tables(result) {
  // The class `wide` hides a column on a phone, where the debits are enough as long as the credits equal them.
  const creditsClass = result.debits_equal_credits ? "number wide" : "number";
  return html`<table>
      <thead><tr>
        <th scope="col">${t("ledger")}</th><th scope="col" class="number">${t("debits")}</th>
        <th scope="col" class=${creditsClass}>${t("credits")}</th>
        <th scope="col" class="number wide">${t("held")}</th><th scope="col">${t("equal")}</th>
      </tr></thead>
      <tbody>${result.replicas[0].ledgers.map((sums) => ledgerRow(sums, creditsClass))}</tbody>
    </table>
    <p class="quiet">${t("books.lifetime")} <a href="/trial-balance">${t("trial")}</a></p>
    <h2>${t("books.replicas")}</h2>
    <table>
      <thead><tr>
        <th scope="col">${t("node")}</th><th scope="col" class="number">${t("accounts")}</th>
        <th scope="col" class="number wide">${t("events")}</th><th scope="col">${t("digest")}</th>
      </tr></thead>
      <tbody>${result.replicas.map(replicaRow)}</tbody>
    </table>`;
}

function replicaRow(replica) {
  return html`<tr>
    <td>${replica.node_id}</td><td class="number">${group(replica.accounts)}</td>
    <td class="number wide">${group(replica.events)}</td>
    <td class="id" title=${replica.digest}>${replica.digest.slice(0, 16)}</td>
  </tr>`;
}

function ledgerRow(sums, creditsClass) {
  const isEqual = sums.debits_posted === sums.credits_posted && sums.debits_pending === sums.credits_pending;
  return html`<tr>
    <th scope="row">${ledgerName(sums.ledger)} <span class="unit">${currency(sums.ledger)}</span></th>
    <td class="number">${money(sums.debits_posted, sums.ledger)}</td>
    <td class=${creditsClass}>${money(sums.credits_posted, sums.ledger)}</td>
    <td class="number wide">${money(sums.debits_pending, sums.ledger)}</td>
    <td class="state ${isEqual ? "follows" : "silent"}">${t(isEqual ? "yes" : "no")}</td>
  </tr>`;
}
