/** Calls the console's server. The token of a team's console stays in this tab's memory. */

let token = "";

/** The pause before a call is repeated that the server was too busy for. A trial balance takes much longer. */
const BUSY_PAUSE_MS = 500;

export function setToken(text) {
  token = text.trim();
}

export const hasToken = () => token !== "";

/**
 * A failed call. Its `kind` comes from the server, such as `sign_in`, `denied`, `absent`, `unavailable`, `too_long` or
 * `error`. The kind is `gone` if the server itself can't be reached.
 */
export class Problem extends Error {
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }
}

/** Returns the JSON response of `/api/PATH`, or throws a `Problem`. Repeats the call while the server is busy. */
export async function call(path, { method = "GET", json, signal } = {}) {
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  let response;
  try {
    response = await fetch(`/api/${path}`, { method, headers, body: JSON.stringify(json), signal });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Problem("gone", "");
  }
  const body = await response.json().catch(() => ({}));
  if (response.ok) return body;
  if (body.kind === "busy") {
    // This ledger is being summed for another tab, or for a cancelled request that the console hasn't dropped yet.
    await new Promise((resolve) => setTimeout(resolve, BUSY_PAUSE_MS));
    return call(path, { method, json, signal });
  }
  throw new Problem(body.kind ?? "error", body.message ?? response.statusText);
}
