/**
 * Keeps what a page has loaded for its entry in the browser's history, so that Back and Forward show it again.
 *
 * The data stays in this tab's memory. The history holds only a random key, because browsers write it to disk.
 */

/** The number of entries whose data is kept. A statement can have thousands of rows. */
const VISITS_MAX = 20;

/** @typedef {{ kept: Record<string, unknown>, accountNames: Map<string, string> }} Visit */

/** @type {Map<number, Visit>} The visits by key, with the most recently shown one last. */
const visits = new Map();

/**
 * Returns the visit of the current history entry, and creates it if necessary.
 * @returns {Visit}
 */
export function currentVisit() {
  if (!history.state?.visitKey) history.replaceState({ visitKey: Math.random() }, "");
  const { visitKey } = history.state;
  const visit = visits.get(visitKey) ?? { kept: {}, accountNames: new Map() };
  visits.delete(visitKey);
  visits.set(visitKey, visit);
  const [oldestKey] = visits.keys();
  if (visits.size > VISITS_MAX) visits.delete(oldestKey);
  return visit;
}

/** Discards all visits, because the next person who signs in may have access to other ledgers. */
export function forgetVisits() {
  visits.clear();
}
