/** Verification: every node counts all accounts and all transfers again, when somebody asks. */

import { html, nothing } from "./lit-html.js";
import { currency, dateTime, duration, group, ledgerName, money, t } from "./format.js";
import { reading, shown } from "./parts.js";

export function booksPage(page) {
  const count = reading(page, async () => ({ ...(await page.call("verify", { method: "POST" })), at: Date.now() }));
  return () => html`
    <h1>${t("books.title")}</h1>
    <p>${t("books.how")}</p>
    <p class="quiet">${t("books.cost")}</p>
    <p class="actions">
      <button ?disabled=${count.isBusy} @click=${() => count.load()}>
        ${t(count.isBusy ? "books.counting" : "books.count")}
      </button>
    </p>
    ${count.value || count.problem ? shown(count, view) : nothing}`;
}

function view(result) {
  const isWell = result.debits_equal_credits && result.digests_are_equal && !result.problems.length;
  const one = result.replicas[0];
  // On a phone one column is enough, as long as both say the same.
  const credits = result.debits_equal_credits ? "number wide" : "number";
  const verdict = isWell
    ? "books.well"
    : result.debits_equal_credits && result.digests_are_equal
      ? "books.partly"
      : "books.wrong";
  return html`
    <div class="verdict ${isWell ? "well" : "bad"}" role="status">
      <h2>${t(verdict)}</h2>
      <p>${t("books.compared", {
        nodes: result.replicas.length,
        voters: result.voters,
        when: dateTime(result.at),
        index: group(result.log_index),
        took: duration(result.took_ms / 1000),
      })}</p>
    </div>
    ${result.problems.map((problem) => html`<p class="note bad">${problem}</p>`)}
    ${
      one
        ? html`<table>
      <thead><tr>
        <th scope="col">${t("ledger")}</th><th scope="col" class="number">${t("debits")}</th>
        <th scope="col" class=${credits}>${t("credits")}</th>
        <th scope="col" class="number wide">${t("held")}</th><th scope="col">${t("equal")}</th>
      </tr></thead>
      <tbody>${one.ledgers.map((sums) => ledger(sums, credits))}</tbody>
    </table>
    <p class="quiet">${t("books.lifetime")} <a href="/trial-balance">${t("trial")}</a></p>
    <h2>${t("books.replicas")}</h2>
    <table>
      <thead><tr>
        <th scope="col">${t("node")}</th><th scope="col" class="number">${t("accounts")}</th>
        <th scope="col" class="number wide">${t("events")}</th><th scope="col">${t("digest")}</th>
      </tr></thead>
      <tbody>${result.replicas.map(
        (replica) => html`<tr>
        <td>${replica.node_id}</td><td class="number">${group(replica.accounts)}</td>
        <td class="number wide">${group(replica.events)}</td>
        <td class="id" title=${replica.digest}>${replica.digest.slice(0, 16)}</td>
      </tr>`,
      )}</tbody>
    </table>`
        : nothing
    }`;
}

function ledger(sums, credits) {
  const isEqual = sums.debits_posted === sums.credits_posted && sums.debits_pending === sums.credits_pending;
  return html`<tr>
    <th scope="row">${ledgerName(sums.ledger)} <span class="unit">${currency(sums.ledger)}</span></th>
    <td class="number">${money(sums.debits_posted, sums.ledger)}</td>
    <td class=${credits}>${money(sums.credits_posted, sums.ledger)}</td>
    <td class="number wide">${money(sums.debits_pending, sums.ledger)}</td>
    <td class="state ${isEqual ? "follows" : "silent"}">${t(isEqual ? "yes" : "no")}</td>
  </tr>`;
}
