/** A line over the last ten minutes, in SVG. Gaps are times without samples. */

import { html, svg } from "./lit-html.js";
import { t } from "./format.js";

const SPAN_MS_MAX = 600_000;
/** Of a console that has just been opened. */
const SPAN_MS_MIN = 60_000;
/** Browsers wake a hidden tab once a minute. */
const GAP_MS = 90_000;
const WIDTH = 300;
const HEIGHT = 48;
/** The share of the height that the greatest value reaches. */
const TOP = 0.85;

/** `write`: a value for people, for those who don't see the line. */
export function line(points, value, write, style = "") {
  const known = points.filter((point) => value(point) !== null);
  const values = known.map(value);
  const [least, most] = [Math.min(...values), Math.max(...values)];
  const label = known.length ? t("chart", { least: write(least), most: write(most) }) : t("chart_empty");
  const end = points.at(-1)?.at_ms ?? 0;
  const span = Math.min(SPAN_MS_MAX, Math.max(SPAN_MS_MIN, end - (points[0]?.at_ms ?? 0)));
  const runs = [];
  known.forEach((point, index) => {
    if (index === 0 || point.at_ms - known[index - 1].at_ms > GAP_MS) runs.push([]);
    const x = WIDTH * (1 - (end - point.at_ms) / span);
    const y = HEIGHT - 1 - HEIGHT * TOP * (value(point) / (most || 1));
    runs.at(-1).push([x.toFixed(1), y.toFixed(1)]);
  });
  const path = runs.map((run) => `M${run.join("L")}`).join("");
  const area = runs.map((run) => `M${run.join("L")}V${HEIGHT}H${run[0][0]}Z`).join("");
  return html`<svg class="line ${style}" viewBox="0 0 ${WIDTH} ${HEIGHT}" preserveAspectRatio="none"
    role="img" aria-label=${label}>
    ${svg`<path class="floor" d="M0 ${HEIGHT - 1}H${WIDTH}"/><path class="area" d=${area}/><path d=${path}/>`}
  </svg>`;
}
