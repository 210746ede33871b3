/**
 * Words, numbers and times as people read them.
 *
 * Money is text and BigInt throughout: a JavaScript number would round it. Times are those of the reader's zone, days
 * those of the books' zone.
 */

import en from "./en.js";
import ko from "./ko.js";

const LANGUAGES = { en, ko };
const STORED = "jangbu.language";

/** What the names file says; set once at the start. */
let names = { time_zone: "", debit_side_codes: [], ledgers: {}, account_codes: {}, transfer_codes: {}, accounts: {} };

export function setNames(read) {
  names = read;
}

// --- language

export let language = localStorage.getItem(STORED) ?? (navigator.language.startsWith("ko") ? "ko" : "en");
document.documentElement.lang = language;

export function setLanguage(chosen) {
  language = chosen;
  localStorage.setItem(STORED, chosen);
  document.documentElement.lang = chosen;
}

export const hasMessage = (key) => key in LANGUAGES[language];

/** A message, with its blanks filled in: `{name}`. */
export function t(key, values = {}) {
  const message = LANGUAGES[language][key];
  if (message === undefined) throw new Error(`there is no message ${key}`);
  return message.replace(/\{(\w+)\}/g, (_, name) => values[name] ?? "");
}

// --- ids

const ID_MAX = (1n << 128n) - 1n;

/** An id as people paste it (decimal, hexadecimal, UUID) as a decimal number; null: it is none. */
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

/** Long ids differ at both ends. */
export function shortId(id) {
  return id.length <= 14 ? id : `${id.slice(0, 5)}…${id.slice(-6)}`;
}

export function accountName(id) {
  return names.accounts[id];
}

/** The ids of the accounts whose names have this text. */
export function accountsNamed(text) {
  const wanted = text.trim().toLowerCase();
  return wanted ? Object.keys(names.accounts).filter((id) => names.accounts[id].toLowerCase().includes(wanted)) : [];
}

export function accountKind(code) {
  return names.account_codes[code] ?? t("code", { code });
}

export function transferKind(code) {
  return names.transfer_codes[code] ?? t("code", { code });
}

/** The flag of a control transfer; undefined for others. */
export function controlOf({ flags }) {
  return ["freezing", "unfreezing", "setting_limit"].find((flag) => flags.includes(flag));
}

/** What a transfer is: its kind, unless its flags say more. */
export function purpose(transfer) {
  const control = controlOf(transfer);
  if (control) return t(`control.${control}`, { limit: money(transfer.limit ?? "0", transfer.ledger) });
  return transfer.flags.includes("refund") ? t("refund") : transferKind(transfer.code);
}

// --- numbers

/** Whether accounts of this code grow with debits, as assets do. */
export function isDebitSide(code) {
  return names.debit_side_codes.includes(code);
}

/** A balance of the ledger, credits less debits, as it is shown for an account of this code. */
export function shownBalance(balance, code) {
  return balance !== null && isDebitSide(code) ? String(-BigInt(balance)) : balance;
}

/** Whether a transfer lowers the balance that is shown for one of its accounts. */
export function isOutgoing(account, transfer) {
  return (transfer.debit_account_id === account.id) !== isDebitSide(account.code);
}

export function namedLedgers() {
  return Object.keys(names.ledgers);
}

export function ledgerName(ledger) {
  return names.ledgers[ledger]?.name || t("ledger_number", { ledger });
}

export function currency(ledger) {
  return names.ledgers[ledger]?.currency ?? "";
}

export function decimals(ledger) {
  return names.ledgers[ledger]?.decimals ?? 0;
}

/** An amount in the ledger's smallest unit, as a decimal number without groups: `-12.50`. */
export function plainAmount(amount, ledger) {
  const places = decimals(ledger);
  const sign = amount.startsWith("-") ? "-" : "";
  const digits = amount.replace("-", "").padStart(places + 1, "0");
  const point = digits.length - places;
  return sign + digits.slice(0, point) + (places ? `.${digits.slice(point)}` : "");
}

/** The same for people: `−1,234.50`. */
export function money(amount, ledger) {
  const [whole, fraction] = plainAmount(String(amount), ledger).split(".");
  return group(whole) + (fraction ? `.${fraction}` : "");
}

export function group(number) {
  return String(number)
    .replace("-", "−")
    .replace(/\B(?=(\d{3})+$)/g, ",");
}

/** Three digits are enough to see what happens. */
export function rate(number) {
  if (number === null || number === undefined) return "–";
  return number >= 100 || Number.isInteger(number) ? group(Math.round(number)) : number.toFixed(1);
}

export function duration(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  return seconds < 1 ? `${(seconds * 1000).toFixed(seconds < 0.01 ? 1 : 0)} ms` : `${seconds.toFixed(1)} s`;
}

// --- times

const DAY_MS = 86_400_000;

const readerZone = Intl.DateTimeFormat().resolvedOptions().timeZone || "UTC";

function booksZone() {
  return names.time_zone || "UTC";
}

/** In which zones days and times are shown. */
export function zones() {
  const [days, times] = [booksZone(), readerZone];
  return days === times ? t("zone_one", { days }) : t("zones_two", { days, times });
}

const formats = new Map();

function format(timeZone, options) {
  const key = language + timeZone + JSON.stringify(options);
  if (!formats.has(key)) formats.set(key, new Intl.DateTimeFormat(language, { timeZone, ...options }));
  return formats.get(key);
}

const TIME = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };

/** Milliseconds from the ledger's nanoseconds. */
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

/** For times near now, such as those of open holds. */
export function shortTime(timestamp) {
  const options = { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
  return format(readerZone, options).format(milliseconds(timestamp));
}

export function day(timestamp) {
  const options = { year: "numeric", month: "long", day: "numeric", weekday: "short" };
  return format(booksZone(), options).format(milliseconds(timestamp));
}

/** The parts of a time in the books' zone: `2026-12-24` and `14:03:22`. */
export function bookTime(ms) {
  const parts = new Intl.DateTimeFormat("en", {
    timeZone: booksZone(),
    year: "numeric",
    month: "2-digit",
    day: "2-digit",
    ...TIME,
  }).formatToParts(ms);
  const part = (type) => parts.find((found) => found.type === type).value;
  return [`${part("year")}-${part("month")}-${part("day")}`, `${part("hour")}:${part("minute")}:${part("second")}`];
}

/** When a day of the books begins, in the ledger's nanoseconds. `days` later than the date. */
export function dayBegins(date, days = 0) {
  const [year, month, dayOfMonth] = date.split("-").map(Number);
  const wanted = Date.UTC(year, month - 1, dayOfMonth + days);
  const offset = (ms) => Date.parse(`${bookTime(ms).join("T")}Z`) - ms;
  // When the clocks change, midnight may be skipped or come twice: the day begins when its date is first shown.
  const midnights = [wanted - DAY_MS, wanted + DAY_MS].map((ms) => wanted - offset(ms));
  return BigInt(Math.min(...midnights.filter((ms) => ms + offset(ms) >= wanted))) * 1_000_000n;
}

/** Today in the books' zone, or so many days later: `2026-12-24`. */
export function today(days = 0) {
  return addDays(bookTime(Date.now())[0], days);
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
