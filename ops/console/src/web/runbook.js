/** Shows a page of the runbook. Only the subset of Markdown that the runbook uses is rendered. */

import { html, nothing } from "./lit-html.js";
import { reading, shown } from "./parts.js";

export function runbookPage(page) {
  const text = reading(page, async () => {
    const response = await fetch(`/assets/runbook/${page.parameter}.md`, { signal: page.signal });
    if (!response.ok) throw new Error(page.parameter);
    return response.text();
  });
  text.load();
  return () => html`<article lang="en">${shown(text, (markdown) => markdown.split(/\n{2,}/).map(block))}</article>`;
}

/** Renders the Markdown between two blank lines: a heading, code, a list, a table, a warning or a paragraph. */
function block(text) {
  const lines = text.trimEnd().split("\n");
  const [, marks, heading] = /^(#+) (.*)/.exec(text) ?? [];
  if (marks === "#") return html`<h1>${inline(heading)}</h1>`;
  if (marks) return html`<h2>${inline(heading)}</h2>`;
  if (/^ {4}/.test(text)) return html`<pre tabindex="0">${lines.map((row) => row.trim()).join("\n")}</pre>`;
  if (text.startsWith("- ")) return html`<ul>${items(text, /^- /m)}</ul>`;
  // A command between two steps ends a list, so the next list starts at its own first number.
  if (/^\d+\. /.test(text)) return html`<ol start=${parseInt(text)}>${items(text, /^\d+\. /m)}</ol>`;
  if (text.startsWith("|")) return table(lines);
  if (/^ *> /.test(text)) return html`<p class="note bad">${inline(text.replace(/^ *> /gm, ""))}</p>`;
  return text.trim() ? html`<p>${inline(text)}</p>` : nothing;
}

function items(text, mark) {
  return text
    .split(mark)
    .slice(1)
    .map((item) => html`<li>${inline(item)}</li>`);
}

function table(lines) {
  const rows = lines.filter((line) => !/^\|[-| ]+$/.test(line)).map((line) => line.split("|").slice(1, -1));
  const [heading, ...others] = rows;
  return html`<table>
    <thead><tr>${heading.map((cell) => html`<th scope="col">${inline(cell.trim())}</th>`)}</tr></thead>
    <tbody>${others.map((row) => html`<tr>${row.map((cell) => html`<td>${inline(cell.trim())}</td>`)}</tr>`)}</tbody>
  </table>`;
}

/** Renders `code`, **strong**, *emphasis* and [links](to.md). A link that leaves the runbook becomes plain text. */
function inline(text) {
  return text.split(/(`[^`]+`|\*\*[^*]+\*\*|\*[^*]+\*|\[[^\]]+\]\([^)]+\))/).map((part) => {
    if (part.startsWith("`")) return html`<code>${part.slice(1, -1)}</code>`;
    if (part.startsWith("**")) return html`<strong>${inline(part.slice(2, -2))}</strong>`;
    if (/^\*[^*]/.test(part)) return html`<em>${part.slice(1, -1)}</em>`;
    const [, name, to] = /^\[([^\]]+)\]\(([^)]+)\)$/.exec(part) ?? [];
    const page = /^([\w-]+)\.md$/.exec(to ?? "")?.[1];
    return page ? html`<a href="/runbook/${page}">${name}</a>` : (name ?? part);
  });
}
