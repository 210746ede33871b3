/** Signing in at an OpenID Connect provider, and signing out. sign_in.rs describes the steps. */

import { call, Problem, setToken } from "./api.js";
import { t } from "./format.js";

/** The key under which a tab keeps its attempt while it is at the provider. */
const ATTEMPT_KEY = "jangbu.sign-in";
/** This key exists from a sign-out until the next sign-in. All tabs share it. */
const SIGNED_OUT_KEY = "jangbu.signed-out";

/** Leaves for the provider's sign-in page. */
export async function beginSignIn(redirectUrl) {
  // A tab that comes back to another origin wouldn't find its attempt.
  const { origin } = new URL(redirectUrl);
  if (origin !== location.origin) throw new Problem("error", t("sign_in.elsewhere", { origin }));

  const { url, ...attempt } = await call("sign-in/begin", { method: "POST" });
  sessionStorage.setItem(ATTEMPT_KEY, JSON.stringify({ ...attempt, page: location.href }));
  // The provider's own session outlasts a sign-out, and would let the next person in as the previous one.
  location.assign(localStorage.getItem(SIGNED_OUT_KEY) ? `${url}&prompt=login` : url);
}

/** Returns whether the current address is a provider's response. No page has a parameter `state` of its own. */
export const isBackFromProvider = () => new URLSearchParams(location.search).has("state");

/** Obtains the token, and restores the address at which the sign-in began. Returns the person's name. */
export async function finishSignIn() {
  const response = new URLSearchParams(location.search);
  const attempt = JSON.parse(sessionStorage.getItem(ATTEMPT_KEY));
  sessionStorage.removeItem(ATTEMPT_KEY);
  // This removes the code from the address. Unlike a redirect, it can't lead to another site.
  history.replaceState(null, "", attempt?.page ?? "/");

  if (!attempt || response.get("state") !== attempt.state) throw new Problem("error", t("sign_in.wrong_state"));
  if (response.has("error")) throw new Problem("error", response.get("error_description") ?? response.get("error"));

  const { nonce, verifier } = attempt;
  const json = { code: response.get("code"), issuer: response.get("iss"), nonce, verifier };
  const { token, name } = await call("sign-in/finish", { method: "POST", json });
  localStorage.removeItem(SIGNED_OUT_KEY);
  setToken(token);
  return name;
}

/** Signs out in all tabs of this browser. */
export function signOut() {
  // The other tabs get an event only if the value changes.
  localStorage.setItem(SIGNED_OUT_KEY, Date.now());
  forgetSession();
}

/** Drops the token, and loads the page anew, which drops all that was read with the token. */
function forgetSession() {
  setToken("");
  location.replace("/");
}

addEventListener("storage", (event) => {
  if (event.key === SIGNED_OUT_KEY && event.newValue) forgetSession();
});

// A page that the browser restores from its back/forward cache may have missed a sign-out.
addEventListener("pageshow", (event) => {
  if (event.persisted) location.reload();
});
