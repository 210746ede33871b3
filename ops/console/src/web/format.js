/**
 * Words, numbers and times as people read them.
 *
 * Money is text and BigInt throughout: a JavaScript number would round it. Times are those of the reader's zone, days
 * those of their ledger's zone.
 */

import en from "./en.js";
import ko from "./ko.js";

const LANGUAGES = { en, ko };
const LANGUAGE_STORAGE_KEY = "jangbu.language";

/** The declared ledgers that the user may see, by number. */
let ledgers = {};
/** The labels or names of the accounts in the shown page's responses, by id. */
let accountNames = new Map();

export function setLedgers(read) {
  ledgers = read;
}

export function addAccountNames(names) {
  for (const [id, name] of Object.entries(names)) accountNames.set(id, name);
}

/** Selects the map that holds the names of the shown page. */
export function setAccountNames(names) {
  accountNames = names;
}

// --- language

const browserLanguage = navigator.language.startsWith("ko") ? "ko" : "en";
export let language = localStorage.getItem(LANGUAGE_STORAGE_KEY) ?? browserLanguage;
document.documentElement.lang = language;

export function setLanguage(chosen) {
  language = chosen;
  localStorage.setItem(LANGUAGE_STORAGE_KEY, chosen);
  document.documentElement.lang = chosen;
}

export const hasMessage = (key) => key in LANGUAGES[language];

/** Returns the message `key` in the current language, with each `{name}` replaced from `values`. */
export function t(key, values = {}) {
  return messageParts(key, values).join("");
}

/** Returns the parts that `t` joins. A template can render them even if a value is markup, such as a link. */
export function messageParts(key, values) {
  const message = LANGUAGES[language][key];
  if (message === undefined) throw new Error(`there is no message ${key}`);
  return message.split(/\{(\w+)\}/).map((part, index) => (index % 2 ? values[part] : part));
}

// --- ids

const ID_MAX = (1n << 128n) - 1n;

/** Converts a pasted id (decimal, hexadecimal or a UUID) to decimal. Returns null if the text is not a valid id. */
export function parseId(text) {
  const plain = text.replace(/[\s,_'"=]/g, "").toLowerCase();
  const isUuid = /^[0-9a-f]{8}-([0-9a-f]{4}-){3}[0-9a-f]{12}$/.test(plain);
  const isHex = /^0x[0-9a-f]{1,32}$/.test(plain) || (/^[0-9a-f]{32}$/.test(plain) && /[a-f]/.test(plain));
  if (!isUuid && !isHex && !/^\d{1,39}$/.test(plain)) return null;
  const id = isUuid || isHex ? BigInt(`0x${plain.replace(/^0x|-/g, "")}`) : BigInt(plain);
  return id > 0n && id < ID_MAX ? String(id) : null;
}

export function uuid(id) {
  const hex = BigInt(id).toString(16).padStart(32, "0");
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** Shortens a long id to its first and last digits, because ids may differ at either end. */
export function shortId(id) {
  return id.length <= 14 ? id : `${id.slice(0, 5)}…${id.slice(-6)}`;
}

export function accountName(id) {
  return accountNames.get(id);
}

export function accountKind(code, ledger) {
  return ledgers[ledger]?.account_kinds[code] ?? t("code", { code });
}

/** Returns the codes of the kinds of account that a ledger declares. */
export function accountCodes(ledger) {
  return Object.keys(ledgers[ledger]?.account_kinds ?? {});
}

export function transferKind({ code, ledger }) {
  return ledgers[ledger]?.transfer_kinds[code] ?? t("code", { code });
}

/** Returns the flag by which a transfer freezes, unfreezes, sets a limit or closes a period, or else undefined. */
export function controlOf({ flags }) {
  return ["freezing", "unfreezing", "setting_limit", "closing_period"].find((flag) => flags.includes(flag));
}

export function isRefund({ flags }) {
  return flags.includes("refund");
}

/** Returns whether a transfer is the leg by which the `paid_by` account of a refund pays the refunded item's payee. */
export function coversRefund(transfer) {
  return transfer.leg?.step === "refund" && transfer.leg.role === "split" && !isRefund(transfer);
}

/** Returns whether a created transfer changes posted balances. Holds, voids and control transfers don't. */
export function movesMoney(transfer) {
  const { flags } = transfer;
  return !flags.includes("pending") && !flags.includes("void_pending_transfer") && !controlOf(transfer);
}

/** Returns the sentence that explains the status of a refusal. */
export function reason(status) {
  return t(hasMessage(`refusal.${status}`) ? `refusal.${status}` : "refusal.other");
}

/** Returns a transfer's label: what a control transfer does, or else the name of its code, marked if it is a refund. */
export function purpose(transfer) {
  const control = controlOf(transfer);
  if (control === "closing_period") {
    return t("control.closing_period", { until: dateTime(milliseconds(transfer.closed_until)) });
  }
  if (control) return t(`control.${control}`, { limit: money(transfer.limit ?? "0", transfer.ledger) });
  const kind = transferKind(transfer);
  if (coversRefund(transfer)) return `${t("refund.cover")}: ${kind}`;
  return isRefund(transfer) ? `${t("refund")}: ${kind}` : kind;
}

// --- numbers

/** Returns whether accounts of this code grow with debits, as assets do. */
export function isDebitSide(code, ledger) {
  return ledgers[ledger]?.debit_side_codes.includes(code) ?? false;
}

/** Returns a balance (credits less debits) as it is shown: negated if accounts of this code grow with debits. */
export function shownBalance(balance, code, ledger) {
  return balance !== null && isDebitSide(code, ledger) ? String(-BigInt(balance)) : balance;
}

/** Returns whether a transfer lowers the balance that is shown for one of its accounts. */
export function isOutgoing(account, transfer) {
  const isDebited = transfer.debit_account_id === account.id;
  return isDebitSide(account.code, account.ledger) ? !isDebited : isDebited;
}

export function namedLedgers() {
  return Object.keys(ledgers);
}

export function ledgerName(ledger) {
  return ledgers[ledger]?.name || t("ledger_number", { ledger });
}

export function currency(ledger) {
  return ledgers[ledger]?.currency ?? "";
}

export function decimals(ledger) {
  return ledgers[ledger]?.decimals ?? 0;
}

/** Formats an amount of the ledger's smallest unit as a decimal number without thousands separators: `-12.50`. */
export function plainAmount(amount, ledger) {
  const places = decimals(ledger);
  const sign = amount.startsWith("-") ? "-" : "";
  const digits = amount.replace("-", "").padStart(places + 1, "0");
  const point = digits.length - places;
  return sign + digits.slice(0, point) + (places ? `.${digits.slice(point)}` : "");
}

/** Converts a decimal number such as `12.5` to the ledger's smallest unit. Returns null if it is not such an amount. */
export function parseAmount(text, ledger) {
  const match = /^(\d+)(?:\.(\d*?)0*)?$/.exec(text);
  if (!match) return null;
  const [, whole, fraction = ""] = match;
  if (fraction.length > decimals(ledger)) return null;
  const amount = BigInt(whole + fraction.padEnd(decimals(ledger), "0"));
  return amount < 1n << 128n ? amount : null;
}

/** Formats an amount of the ledger's smallest unit for people: `−1,234.50`. */
export function money(amount, ledger) {
  const [whole, fraction] = plainAmount(String(amount), ledger).split(".");
  return group(whole) + (fraction ? `.${fraction}` : "");
}

/** Formats an integer with thousands separators and a typographic minus. */
export function group(number) {
  return String(number)
    .replace("-", "−")
    .replace(/\B(?=(\d{3})+$)/g, ",");
}

/** Formats a rate, with one decimal place only if it is below 100 and not an integer. */
export function rate(number) {
  if (number === null || number === undefined) return "–";
  return number >= 100 || Number.isInteger(number) ? group(Math.round(number)) : number.toFixed(1);
}

export function duration(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  if (seconds < 0.01) return `${(seconds * 1000).toFixed(1)} ms`;
  if (seconds < 1) return `${(seconds * 1000).toFixed(0)} ms`;
  return `${seconds.toFixed(1)} s`;
}

// --- times

const DAY_MS = 86_400_000;

const readerZone = Intl.DateTimeFormat().resolvedOptions().timeZone || "UTC";

/** Returns a ledger's time zone. For all ledgers (0 or none), returns the zone that the declared ones share, or UTC. */
function booksZone(ledger) {
  const chosen = Number(ledger) ? [ledgers[ledger]] : Object.values(ledgers);
  const distinct = [...new Set(chosen.map((declared) => declared?.time_zone || "UTC"))];
  return distinct.length === 1 ? distinct[0] : "UTC";
}

/** Returns the sentence that names the time zones of days and times. If they differ, it uses the message `key`. */
export function zones(ledger, key = "zones_two") {
  const days = booksZone(ledger);
  const times = readerZone;
  return days === times ? t("zone_one", { days }) : t(key, { days, times });
}

const formats = new Map();

/** Returns a cached date formatter, by default for the current language. */
function format(timeZone, options, locale = language) {
  const key = locale + timeZone + JSON.stringify(options);
  if (!formats.has(key)) formats.set(key, new Intl.DateTimeFormat(locale, { timeZone, ...options }));
  return formats.get(key);
}

const TIME = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };

/** Converts a ledger's timestamp from nanoseconds to milliseconds. */
export function milliseconds(timestamp) {
  return Number(BigInt(timestamp) / 1_000_000n);
}

export function time(timestamp) {
  return format(readerZone, TIME).format(milliseconds(timestamp));
}

export function dateTime(ms) {
  const options = { year: "numeric", month: "short", day: "numeric", ...TIME, timeZoneName: "short" };
  return format(readerZone, options).format(ms);
}

/** Formats a timestamp without year and seconds, which suits times near now, such as those of open holds. */
export function shortTime(timestamp) {
  const options = { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
  return format(readerZone, options).format(milliseconds(timestamp));
}

export function day(timestamp, ledger) {
  const options = { year: "numeric", month: "long", day: "numeric", weekday: "short" };
  return format(booksZone(ledger), options).format(milliseconds(timestamp));
}

/** Returns the date and the time of day in the ledger's zone: `["2026-12-24", "14:03:22"]`. */
export function bookTime(ms, ledger) {
  const options = { year: "numeric", month: "2-digit", day: "2-digit", ...TIME };
  const parts = format(booksZone(ledger), options, "en").formatToParts(ms);
  const part = (type) => parts.find((found) => found.type === type).value;
  return [`${part("year")}-${part("month")}-${part("day")}`, `${part("hour")}:${part("minute")}:${part("second")}`];
}

/** Returns the timestamp, in nanoseconds, at which the day `days` after `date` begins in the ledger's zone. */
export function dayBegins(date, ledger, days = 0) {
  const [year, month, dayOfMonth] = date.split("-").map(Number);
  const utcMidnight = Date.UTC(year, month - 1, dayOfMonth + days);
  const zoneOffsetAt = (ms) => Date.parse(`${bookTime(ms, ledger).join("T")}Z`) - ms;

  // When the clocks change, midnight may be skipped or come twice. So midnight is computed with the offsets of the day
  // before and of the day after, and the day begins at the earliest candidate at which the clocks show its date.
  const candidates = [utcMidnight - DAY_MS, utcMidnight + DAY_MS].map((ms) => utcMidnight - zoneOffsetAt(ms));
  const withinDay = candidates.filter((ms) => ms + zoneOffsetAt(ms) >= utcMidnight);
  return BigInt(Math.min(...withinDay)) * 1_000_000n;
}

/** Returns the date `days` after today in the ledger's zone: `2026-12-24`. */
export function today(ledger, days = 0) {
  return addDays(bookTime(Date.now(), ledger)[0], days);
}

export function firstOfMonth(date) {
  return `${date.slice(0, 8)}01`;
}

export function addDays(date, days) {
  return new Date(Date.parse(date) + days * DAY_MS).toISOString().slice(0, 10);
}

/** Returns a date from an address, or "" if the calendar lacks it or it is outside the range of timestamps. */
export function validDate(text) {
  if (!/^\d{4}-\d\d-\d\d$/.test(text ?? "")) return "";
  const isInRange = Date.parse(text) > DAY_MS && text <= "2261-12-31";
  // `Date.parse` takes 30 February for a day in March.
  return isInRange && addDays(text, 0) === text ? text : "";
}
