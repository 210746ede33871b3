/** Calls the console's server. The token of a team's console stays in this tab's memory. */

let token = "";

/** Short beside a trial balance. */
const BUSY_PAUSE_MS = 500;

export function signIn(text) {
  token = text.trim();
}

/** Why there is no response: `sign_in`, `denied`, `absent`, `unavailable`, `too_long`, `error`, or `gone`: the console itself is. */
export class Problem extends Error {
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }
}

export async function call(path, { method = "GET", signal } = {}) {
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  let answer;
  try {
    answer = await fetch(`/api/${path}`, { method, headers, signal });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Problem("gone", "");
  }
  const body = await answer.json().catch(() => ({}));
  if (answer.ok) return body;
  if (body.kind === "busy") {
    // This ledger is being summed for another tab, or for a cancelled request that the console hasn't dropped yet.
    await new Promise((resolve) => setTimeout(resolve, BUSY_PAUSE_MS));
    return call(path, { method, signal });
  }
  throw new Problem(body.kind ?? "error", body.message ?? answer.statusText);
}
