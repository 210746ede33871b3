/** What the console's tests share: the messages of the pages, and the check of a screen. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";

import { axe } from "../../../tests/browser/harness.js";

const { PICTURES } = process.env;

/** The messages of the pages, which are JSON behind `export default`. */
function messages(language) {
  const text = readFileSync(new URL(`../src/web/${language}.js`, import.meta.url), "utf8");
  return JSON.parse(text.split("export default ")[1].trim().replace(/;$/, ""));
}
export const WORDS = { en: messages("en"), ko: messages("ko") };

/** What everyone must be able to use, in light and in dark; and a picture. */
export async function inspect(page, name) {
  await page.evaluate(axe);
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate(() =>
      globalThis.axe.run({ runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"] }),
    );
    const found = violations.map(
      ({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.html} ${node.failureSummary}`).join("\n")}`,
    );
    assert.deepEqual(found, [], `${name}, ${colorScheme}`);
    if (colorScheme === "dark") await page.screenshot({ path: join(PICTURES, `${name}-dark.png`) });
  }
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  assert.ok(overflow <= 0, `${name} is ${overflow} pixels too wide`);
  await page.screenshot({ path: join(PICTURES, `${name}.png`) });
}
