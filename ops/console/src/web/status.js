/** Status: one sentence, what is wrong, the last ten minutes, and the nodes. */

import { html, nothing } from "./lit-html.js";
import { line } from "./chart.js";
import { dateTime, duration, group, hasMessage, rate, t } from "./format.js";
import { reading, rich, shown } from "./parts.js";

/** The pause between samples. Each costs every node a TLS handshake and its metrics (docs/operating/console.md). */
const PAUSE_MS = 10_000;
/** The pause before the second sample. A rate needs two samples that are at least this far apart (cluster.rs). */
const FIRST_PAUSE_MS = 2000;

export function statusPage(page) {
  const status = reading(page, () => page.call("status"));
  status.load().then(() => setTimeout(() => page.repeat(status.load, PAUSE_MS), FIRST_PAUSE_MS));
  return () => html`${status.problem || !status.value ? html`<h1>${t("menu.status")}</h1>` : nothing}
    ${shown(status, view)}`;
}

/** Renders the cluster's status: the headline, its problems, four charts, the nodes, and the totals. */
function view(status) {
  const { style, key } = verdict(status);
  const hasRates = status.has_rates && status.quorum_margin !== null;
  const isTurnedAway = status.points.some((point) => point.turned_away_per_second > 0);
  // Problems come above the charts if they explain a bad headline, and below the charts otherwise.
  const above = style === "well" ? [] : status.wrong;
  const below = style === "well" ? status.wrong : [];
  return html`
    <div class="verdict ${style}">
      <h1 aria-live="polite">${t(key)}</h1>
      <p>${key === "verdict.suspended" ? allowedWriters(status.suspension) : margin(status)}</p>
    </div>
    ${notices(above)}
    <div class="tiles">
      ${tile(
        t("paid"),
        rate(hasRates ? status.events_per_second : null),
        t("per_second"),
        line(status.points, (point) => point.paid_per_second, rate),
      )}
      ${tile(
        t("refused"),
        rate(status.refused_per_second),
        t("per_second"),
        line(status.points, (point) => point.refused_per_second, rate, "calm"),
      )}
      ${tile(
        t("turned_away"),
        rate(status.shed_per_second),
        t("per_second"),
        line(status.points, (point) => point.turned_away_per_second, rate, isTurnedAway ? "bad" : "calm"),
      )}
      ${tile(
        t("p99"),
        duration(status.payment_p99_seconds),
        "",
        line(status.points, (point) => point.p99_seconds, duration, "calm"),
      )}
    </div>
    <p class="quiet under">${t("ten_minutes")}</p>
    ${notices(below)}
    <h2>${t("nodes")}</h2>
    ${nodes(status)}
    <p class="quiet">${t("totals", {
      accounts: count(status.accounts_count),
      events: count(status.events_count),
      holds: count(status.holds_open_count),
    })} ${backup(status)}</p>
    <p class="quiet">${t("as_of", { time: dateTime(status.at_ms) })}</p>`;
}

/** Returns the CSS class and the message key of the headline. */
function verdict(status) {
  if (status.quorum_margin === null) return { style: "bad", key: "verdict.unknown" };
  if (!status.leader_id) return { style: "bad", key: "verdict.no_leader" };
  if (status.suspension.writes_suspended) return { style: "bad", key: "verdict.suspended" };
  if (status.nodes_writable === 0) return { style: "bad", key: "verdict.stalled" };
  if (status.wrong.some(({ kind }) => ["writes_failing", "locked_out"].includes(kind))) {
    return { style: "bad", key: "verdict.failing" };
  }
  if (status.wrong.some((problem) => problem.critical)) return { style: "bad", key: "verdict.partly" };
  if (status.quorum_margin > 0) return { style: "well", key: "verdict.well" };
  return { style: "held", key: "verdict.at_risk" };
}

/** Returns the sentence that says how many more voters may fail, or how many are missing for a quorum. */
function margin({ quorum_margin: margin, leader_id: leader, voters }) {
  if (margin === null) return "";
  if (!leader) return margin < 0 ? t("margin.missing", { count: -margin }) : t("margin.electing");
  if (margin <= 0) return t("margin.none");
  return t(margin === 1 ? "margin.one" : "margin.more", { count: margin, voters });
}

/** Returns the sentence that names the identities that can write while writes are suspended. */
function allowedWriters({ allowed_writers: names }) {
  return names.length ? t("suspended.except", { names: names.join(", ") }) : t("suspended.all");
}

/** Renders one notice for each kind of problem, however many nodes have it. */
function notices(problems) {
  return [...Map.groupBy(problems, (problem) => problem.kind).values()].map(notice);
}

/** Returns the detail for problems of one kind: the least that any node has left, or else each node's reason. */
function commonDetail(problems) {
  const causes = problems.flatMap((problem) => problem.causes ?? []);
  if (causes.length) return causes.map(causeText).join(" ");
  const details = new Set(problems.map((problem) => problem.detail));
  if (details.size === 1) return problems[0].detail;
  if (["disk_filling", "certificate_ends"].includes(problems[0].kind)) return Math.min(...details);
  return problems.map(({ node, detail }) => `${detail} (${t("node")} ${node})`).join("; ");
}

/** Returns the sentences that explain a cause (causes.rs). A newer node may report an outcome that has no message. */
function causeText(cause) {
  if (cause.kind !== "writes_failing") return t(`cause.${cause.kind}`, cause);
  const key = `cause.outcome.${cause.outcome}`;
  return `${t("cause.writes_failing", cause)} ${t(hasMessage(key) ? key : "cause.outcome.other")}`;
}

function notice(problems) {
  const { kind, page, critical } = problems[0];
  const affected = [...new Set(problems.map((problem) => problem.node))];
  const values = { node: affected.join(", "), detail: commonDetail(problems) };
  const isPlural = affected.length > 1 && hasMessage(`problem.${kind}.title_many`);
  const link = html`<a href="/runbook/${page}">${t("runbook")}<span class="hidden">: ${page}</span></a>`;
  return html`<section class="problem ${critical ? "bad" : ""}">
    <h2>${t(`problem.${kind}.${isPlural ? "title_many" : "title"}`, values)}</h2>
    <p>${rich(t(`problem.${kind}.effect`, values))}</p>
    <p>${rich(t(`problem.${kind}.do`, values))} ${page ? link : nothing}</p>
  </section>`;
}

function tile(name, value, unit, chart) {
  return html`<div class="tile"><h2>${name}</h2><p><strong>${value}</strong> <span>${unit}</span></p>${chart}</div>`;
}

function nodes(status) {
  const sorted = [...status.nodes].sort((one, other) => one.data_center.localeCompare(other.data_center));
  return html`<table class="nodes">
    <thead><tr>
      <th scope="col">${t("data_centre")}</th><th scope="col">${t("node")}</th><th scope="col">${t("state")}</th>
      <th scope="col" class="number">${t("lag")}</th><th scope="col" class="number wide">${t("load")}</th>
      <th scope="col" class="number wide">${t("sync")}</th><th scope="col" class="number wide">${t("disk_free")}</th>
    </tr></thead>
    <tbody>${sorted.map((node) => nodeRow(node, status.leader_id))}</tbody>
  </table>`;
}

function nodeState(node, leader) {
  if (node.error) return "silent";
  if (node.not_ready_because) return "not_ready";
  const isLeader = node.node_id !== null && node.node_id === leader;
  return isLeader ? "leads" : "follows";
}

function nodeRow(node, leader) {
  const state = nodeState(node, leader);
  return html`<tr>
    <td>${node.data_center || "–"}</td>
    <td>${node.node_id ?? "–"}<div class="quiet id">${node.endpoint}</div></td>
    <td class="state ${state}" title=${node.error ?? node.not_ready_because}>${t(`state.${state}`)}</td>
    <td class="number">${node.error ? "–" : group(node.lag_entries)}</td>
    <td class="number wide">${percent(node.load)}</td>
    <td class="number wide">${duration(node.log_sync_p99_seconds)}</td>
    <td class="number wide">${percent(node.disk_free_share)}</td>
  </tr>`;
}

function count(number) {
  return number === null ? t("unknown") : group(number);
}

function percent(share) {
  return share === null ? "–" : `${Math.round(Math.min(share, 1) * 100)} %`;
}

/** Returns the sentence about the last backup. Its time is in seconds: null if unknown, and 0 if there is none. */
function backup({ backup_at: at }) {
  if (at === null) return t("backup.unknown");
  return at === 0 ? "" : t("backup.at", { time: dateTime(at * 1000) });
}
