/**
 * Writes CSV cells that a spreadsheet doesn't evaluate, round or convert.
 *
 * `ops/cli/src/ledger/balances/cells.rs` has the same rule, and both are tested against `ops/console/tests/cells.json`.
 */

/** Spreadsheets keep fifteen digits of a number. */
const DIGITS_MAX = 15;

/** The longest text in a formula of Excel. */
const FORMULA_TEXT_LENGTH_MAX = 255;

const TRUTH_VALUE = /^(true|false|wahr|falsch|vrai|faux|verdadero|falso|vero|verdadeiro|waar|onwaar)\s*$/i;

/**
 * Returns a number's cell. A number that a spreadsheet would round is written as text.
 * @param {string} number
 */
export function numberCell(number) {
  return number.replace(/[-.]/g, "").length > DIGITS_MAX ? textFormula(number) : number;
}

/**
 * Returns the cell of an id or of other text. An apostrophe is put before whatever could start a formula, also after a
 * character that some spreadsheets take as the separator.
 * @param {string} text
 */
export function textCell(text) {
  const escaped = text.replace(/((?:^|[,;\t])[\s"]*)(?=[=+\-@'＝＋－＠])/g, "$1'");
  return staysText(escaped) || escaped.length > FORMULA_TEXT_LENGTH_MAX ? escaped : textFormula(escaped);
}

/**
 * Joins cells to a line of CSV, without its line break.
 * @param {string[]} cells
 */
export function line(cells) {
  return cells.map((cell) => (/[",;\r\n]/.test(cell) ? quoted(cell) : cell)).join(",");
}

/**
 * Returns whether a spreadsheet keeps `text` as it is, in any language. A word with a number may be a date or an
 * amount, as in `Dec 1`, unless a colon follows the word, as in `wallet:1`.
 * @param {string} text
 */
function staysText(text) {
  if (text === "" || text.startsWith("'")) return true;
  return /^\p{Alphabetic}(\p{Alphabetic}*:|\P{N}*$)/u.test(text) && !TRUTH_VALUE.test(text);
}

/**
 * Returns a formula whose value is `text`.
 * @param {string} text
 */
function textFormula(text) {
  return `=${quoted(text)}`;
}

/** @param {string} text */
function quoted(text) {
  return `"${text.replaceAll('"', '""')}"`;
}
