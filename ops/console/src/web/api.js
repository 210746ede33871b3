/** Calls the console's server. The token of a team's console stays in this tab's memory. */

let token = "";

/**
 * The key of a local console's token. Unlike `sessionStorage`, `localStorage` is shared with new tabs, and unlike a
 * cookie it isn't shared with other ports. The token is useless once that console has exited.
 */
const LOCAL_TOKEN_KEY = "jangbu.local-token";

/** The pause before a call is repeated that the server was too busy for. A trial balance takes much longer. */
const BUSY_PAUSE_MS = 500;

export function setToken(text) {
  token = text.trim();
}

export const hasToken = () => token !== "";

/** Moves a local console's token from the address to the browser's storage. Returns whether the address had a token. */
export function takeLocalToken() {
  const found = /^#token=([\w-]+)$/.exec(location.hash);
  if (!found) return false;
  localStorage.setItem(LOCAL_TOKEN_KEY, found[1]);
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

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

/**
 * Returns the JSON response of `/api/PATH`, or throws a `Problem`. Repeats the call while the server is busy. A server
 * that hasn't responded within `timeoutMs` counts as unreachable.
 */
export async function call(path, { method = "GET", json, signal, timeoutMs } = {}) {
  const bearer = token || localStorage.getItem(LOCAL_TOKEN_KEY);
  const headers = bearer ? { authorization: `Bearer ${bearer}` } : {};
  const signals = signal ? [signal] : [];
  if (timeoutMs) signals.push(AbortSignal.timeout(timeoutMs));
  let response;
  let body;
  try {
    response = await fetch(`/api/${path}`, {
      method,
      headers,
      body: JSON.stringify(json),
      signal: AbortSignal.any(signals),
    });
    // An error may come from a proxy, and so may not be JSON.
    body = response.ok ? await response.json() : await response.json().catch(() => ({}));
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Problem("gone", "");
  }
  if (response.ok) return body;
  if (body.kind === "busy") {
    // This ledger is being summed for another tab, or for a cancelled request that the console hasn't dropped yet.
    await new Promise((resolve) => setTimeout(resolve, BUSY_PAUSE_MS));
    return call(path, { method, json, signal, timeoutMs });
  }
  throw new Problem(body.kind ?? "error", body.message ?? response.statusText);
}
