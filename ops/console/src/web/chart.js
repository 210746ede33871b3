/** A line over the last ten minutes, in SVG. Gaps are times without samples. */

import { html, svg } from "./lit-html.js";
import { t } from "./format.js";

const SPAN_MS_MAX = 600_000;
/** The least time that the chart spans, which applies while a new console has few samples. */
const SPAN_MS_MIN = 60_000;
/** The time between two samples above which the line has a gap. Browsers wake a hidden tab only once a minute. */
const GAP_MS = 90_000;
const WIDTH = 300;
const HEIGHT = 48;
/** The share of the height that the greatest value reaches. */
const TOP = 0.85;

/**
 * Renders `value(point)` over time, and skips the points where that is null. `formatValue` formats the least and the
 * greatest value for screen readers. `style` is a CSS class.
 */
export function line(points, value, formatValue, style = "") {
  const known = points.filter((point) => value(point) !== null);
  const values = known.map(value);
  const least = Math.min(...values);
  const most = Math.max(...values);
  const label = known.length ? t("chart", { least: formatValue(least), most: formatValue(most) }) : t("chart_empty");

  const start = points[0]?.at_ms ?? 0;
  const end = points.at(-1)?.at_ms ?? 0;
  const span = Math.min(SPAN_MS_MAX, Math.max(SPAN_MS_MIN, end - start));
  // A run is a list of coordinates without a gap, and is drawn as one line.
  const runs = [];
  for (const [index, point] of known.entries()) {
    if (index === 0 || point.at_ms - known[index - 1].at_ms > GAP_MS) runs.push([]);
    const x = WIDTH * (1 - (end - point.at_ms) / span);
    const y = HEIGHT - 1 - HEIGHT * TOP * (value(point) / (most || 1));
    runs.at(-1).push([x.toFixed(1), y.toFixed(1)]);
  }

  const path = runs.map((run) => `M${run.join("L")}`).join("");
  const area = runs.map((run) => `M${run.join("L")}V${HEIGHT}H${run[0][0]}Z`).join("");
  return html`<svg class="line ${style}" viewBox="0 0 ${WIDTH} ${HEIGHT}" preserveAspectRatio="none"
    role="img" aria-label=${label}>
    ${svg`<path class="floor" d="M0 ${HEIGHT - 1}H${WIDTH}"/><path class="area" d=${area}/><path d=${path}/>`}
  </svg>`;
}
