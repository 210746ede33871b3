/** The cells of a statement's CSV file. `jangbu balances --csv` is tested against the same cases. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { line, numberCell, textCell } from "../src/web/cells.js";
import cases from "./cells.json" with { type: "json" };

test("a spreadsheet rounds no number", () => {
  for (const [number, cell] of cases.numbers) assert.equal(line([numberCell(number)]), cell);
});

test("a spreadsheet neither evaluates nor converts text", () => {
  for (const [text, cell] of cases.texts) assert.equal(line([textCell(text)]), cell);
});
