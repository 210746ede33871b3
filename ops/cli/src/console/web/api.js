/** Calls the console's server. The token of a team's console stays in this tab's memory. */

let token = "";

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
  throw new Problem(body.kind ?? "error", body.message ?? answer.statusText);
}
