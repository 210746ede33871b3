/** Status: one sentence, what is wrong, the last ten minutes, and the nodes. */

import { html, nothing } from "./lit-html.js";
import { line } from "./chart.js";
import { dateTime, duration, group, hasMessage, rate, t } from "./format.js";
import { reading, rich, shown } from "./parts.js";

/** The pause between samples. Each costs every node a TLS handshake and its metrics (docs/operating/console.md). */
const PAUSE_MS = 10_000;
/**
 * The pause before the second sample, and during an outage, so that a recovery shows promptly. The console takes no new
 * sample sooner than this (cluster.rs).
 */
const SHORT_PAUSE_MS = 2000;
/** The time limit for a response. The console itself waits up to three times 2 s for an unreachable node. */
const TIMEOUT_MS = 15_000;
/** The age at which a status is no longer shown. It allows for a pause and two slow responses. */
const AGE_MS_MAX = 30_000;
const TICK_MS = 500;

export function statusPage(page) {
  let loadedAt = 0;
  const status = reading(page, async () => {
    const askedAt = Date.now();
    try {
      return { ...(await page.call("status", { timeoutMs: TIMEOUT_MS })), askedAt };
    } finally {
      loadedAt = Date.now();
    }
  });

  // Timers are slow in a hidden tab and stop while the computer sleeps, so each tick reads the wall clock.
  const tick = () => {
    if (!status.isBusy && elapsedMs(loadedAt) >= pauseMs(status.value)) status.load();
    page.update();
  };
  page.repeat(tick, TICK_MS);
  document.addEventListener("visibilitychange", tick, { signal: page.signal });

  return () => {
    const isCurrent = status.value && !status.problem && elapsedMs(status.value.askedAt) < AGE_MS_MAX;
    if (isCurrent) return view(status.value);
    return html`<h1>${t("menu.status")}</h1>${shown({ problem: status.problem }, view)}`;
  };
}

/** Returns the time since `timeMs`. If the clock was set back, the step counts as elapsed time. */
function elapsedMs(timeMs) {
  return Math.abs(Date.now() - timeMs);
}

function pauseMs(status) {
  if (!status) return PAUSE_MS;
  return !status.has_rates || verdict(status).style === "bad" ? SHORT_PAUSE_MS : PAUSE_MS;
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
  if (status.wrong.some((problem) => problem.is_critical)) return { style: "bad", key: "verdict.partly" };
  if (status.quorum_margin <= 0) return { style: "held", key: "verdict.at_risk" };
  if (status.wrong.some((problem) => problem.is_failure)) return { style: "held", key: "verdict.partly" };
  return { style: "well", key: "verdict.well" };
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

/** Returns the detail for problems of one kind: the least space that any node has left, or else each one's detail. */
function commonDetail(problems) {
  const { kind, node } = problems[0];
  const details = [...new Set(problems.map(detail))];
  if (details.length === 1) return details[0];
  if (kind === "disk_filling") return Math.min(...details);
  // Causes are whole sentences.
  if (hasMessage(`cause.${kind}`)) return details.join(" ");
  if (node === null) return details.join("; ");
  return problems.map((problem) => `${detail(problem)} (${t("node")} ${problem.node})`).join("; ");
}

/** Returns the text or the number for `{detail}` in a problem's messages (ops/cluster/src/problems.rs). */
function detail({ kind, values, description }) {
  if (!values || !isKnown(kind)) return description;
  if (kind === "writes_failing") {
    // A newer node may report an outcome that has no message.
    const key = `cause.outcome.${values.outcome}`;
    return `${t("cause.writes_failing", values)} ${t(hasMessage(key) ? key : "cause.outcome.other")}`;
  }
  if (hasMessage(`cause.${kind}`)) return t(`cause.${kind}`, values);
  return values.reason ?? values.amount ?? values.identity ?? description;
}

/** Returns whether this page has messages for a kind of problem. The console may have been upgraded since it loaded. */
function isKnown(kind) {
  return hasMessage(`problem.${kind}.title`);
}

function notice(problems) {
  const { kind, page, is_critical: isCritical } = problems[0];
  const key = `problem.${isKnown(kind) ? kind : "other"}`;
  const affected = [...new Set(problems.map((problem) => problem.node))];
  const values = { node: affected.join(", "), detail: commonDetail(problems) };
  const isPlural = affected.length > 1 && hasMessage(`${key}.title_many`);
  const link = html`<a href="/runbook/${page}">${t("runbook")}<span class="hidden">: ${page}</span></a>`;
  return html`<section class="problem ${isCritical ? "bad" : ""}">
    <h2>${t(`${key}.${isPlural ? "title_many" : "title"}`, values)}</h2>
    <p>${rich(t(`${key}.effect`, values))}</p>
    <p>${rich(t(`${key}.do`, values))} ${page ? link : nothing}</p>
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
