/** The frame around all pages: which page an address shows, the search field, the language, signing in. */

import { html, nothing, render } from "./lit-html.js";
import { call, hasToken, setToken, takeLocalToken } from "./api.js";
import { addAccountNames, language, setAccountNames, setLanguage, setLedgers, t } from "./format.js";
import { problemText, rich } from "./parts.js";
import { beginSignIn, finishSignIn, isBackFromProvider, signOut } from "./sign-in.js";
import { accountPage } from "./account.js";
import { accountsPage } from "./accounts.js";
import { booksPage } from "./books.js";
import { eventsPage } from "./events.js";
import { findPage } from "./find.js";
import { runbookPage } from "./runbook.js";
import { statusPage } from "./status.js";
import { transactionPage } from "./transaction.js";
import { transferPage } from "./transfer.js";
import { trialBalancePage } from "./trial-balance.js";
import { currentVisit, forgetVisits } from "./visits.js";

/**
 * The pages. `open` takes a context, and returns the function that renders the page. `may` names the permission that
 * the page needs, and `menu` is the address of its menu item.
 */
const PAGES = [
  { path: /^\/$/, open: statusPage, may: "see_cluster", menu: "/", title: "menu.status" },
  { path: /^\/find\/?(.*)$/, open: findPage, may: "see_ledger", title: "menu.find" },
  { path: /^\/accounts\/([^/]+)$/, open: accountPage, may: "see_ledger", title: "account" },
  { path: /^\/transfers\/([^/]+)$/, open: transferPage, may: "see_ledger", title: "transfer" },
  { path: /^\/transactions\/(\d+\/[^/]+)$/, open: transactionPage, may: "see_ledger", title: "transaction" },
  { path: /^\/accounts$/, open: accountsPage, may: "see_ledger", menu: "/accounts", title: "accounts" },
  { path: /^\/trial-balance$/, open: trialBalancePage, may: "see_ledger", menu: "/trial-balance", title: "trial" },
  { path: /^\/books$/, open: booksPage, may: "see_cluster", menu: "/books", title: "menu.books" },
  { path: /^\/events$/, open: eventsPage, may: "see_ledger", menu: "/events", title: "menu.events" },
  { path: /^\/runbook\/([\w-]+)$/, open: runbookPage, title: "runbook" },
];

let session;
let problem;
/** The ways to sign in that the console offers. This is set only while the sign-in page is shown. */
let signInOptions;
/** Why the person has no session: the `key` of a message, and optionally a `detail`. */
let notice;
/** The name of the person who has signed in at the provider. */
let person;
let shownPage;
/** The controller that is aborted when the user leaves the shown page, which ends that page's calls. */
let pageLifetime = new AbortController();

let isRenderQueued = false;

/** Queues one rendering of the document, however often it is called until then. */
function update() {
  if (isRenderQueued) return;
  isRenderQueued = true;
  queueMicrotask(() => {
    isRenderQueued = false;
    render(frame(), document.body);
  });
}

/**
 * Closes the shown page, and opens the page of the current address. An unknown or forbidden address opens the search
 * page, or the status for a role that reads no ledger. The page gets a context: its parameters, a signal that ends with
 * it, and ways to change what is shown. What the page stores in `kept` is there again after Back or Forward.
 */
function open(initiallyKept = {}) {
  pageLifetime.abort();
  pageLifetime = new AbortController();
  const path = decodedPath();
  const allowed = PAGES.filter((page) => !page.may || session.may[page.may]);
  const fallback = allowed.find((page) => page.open === findPage) ?? allowed[0];
  const found = allowed.find((page) => page.path.test(path)) ?? fallback;

  const { signal } = pageLifetime;
  const { kept, accountNames } = currentVisit();
  Object.assign(kept, initiallyKept);
  setAccountNames(accountNames);
  refreshLedgers(signal);
  const context = {
    parameter: found.path.exec(path)?.[1] ?? "",
    query: new URLSearchParams(location.search),
    may: session.may,
    kept,
    signal,
    call: (apiPath, options) => callInSession(apiPath, { signal, ...options }),
    update: () => {
      if (!signal.aborted) update();
    },
    go,
    title: (text) => (document.title = `${text} · Jangbu`),
    /** Calls `step` until the page is closed, with a pause after each call. */
    repeat: async (step, pauseMs) => {
      while (!signal.aborted) {
        await step();
        await new Promise((resolve) => setTimeout(resolve, pauseMs));
      }
    },
  };
  context.title(t(found.title));
  shownPage = { page: found, view: found.open(context) };
  update();
}

/** Returns the path of the current address. A path with a stray percent sign, as in `/find/100%`, is taken as typed. */
function decodedPath() {
  try {
    return decodeURIComponent(location.pathname);
  } catch {
    return location.pathname;
  }
}

/** Reads the declarations again, so that a change shows without a reload, which would end the session. */
async function refreshLedgers(signal) {
  try {
    setLedgers(await call("ledgers", { signal }));
    update();
  } catch {
    // The known declarations remain in use. The page's own calls report the problem.
  }
}

/**
 * Navigates to an address. With `replace` it redirects: the address takes the current one's place in the history. The
 * new page finds the fields of `kept` in its context.
 */
function go(address, { replace = false, kept } = {}) {
  if (replace) {
    history.replaceState(null, "", address);
    open(kept);
    return;
  }
  history.pushState(null, "", address);
  open(kept);
  scrollTo(0, 0);
  // A screen reader then begins at the new page's content.
  document.querySelector("main").focus({ preventScroll: true });
}

/** Makes a page's call. If the token is no longer valid, shows the sign-in page. */
async function callInSession(path, options) {
  try {
    const response = await call(path, options);
    addAccountNames(response.account_names ?? {});
    return response;
  } catch (failure) {
    if (failure.kind === "sign_in" && session) await askToSignIn({ key: "sign_in.expired" });
    throw failure;
  }
}

/** Ends the session, and shows the sign-in page with a notice. The address stays, so that the person returns to it. */
async function askToSignIn(why) {
  pageLifetime.abort();
  setToken("");
  forgetVisits();
  session = undefined;
  person = undefined;
  document.title = "Jangbu";
  try {
    signInOptions = await call("sign-in");
    notice = why;
  } catch (failure) {
    problem = failure;
  }
  update();
}

function mainContent() {
  if (signInOptions) return signInPage();
  if (notice) return html`<h1>${t("sign_in.no_access")}</h1>${noticeText()}`;
  if (!session) return problemText(problem);
  return shownPage.view();
}

function frame() {
  const content = mainContent();
  return html`
    <a class="skip" href="#content">${t("skip")}</a>
    <header>
      <a class="brand" href="/"><img src="/assets/icon.svg" alt="" width="24" height="24">${t("brand")}</a>
      ${session ? menu() : nothing}
      ${session?.may.see_ledger ? search() : nothing}
      <button class="plain" lang=${language === "ko" ? "en" : "ko"} @click=${toggleLanguage}>${
        language === "ko" ? "English" : "한국어"
      }</button>
      ${hasToken() && !signInOptions ? signedInAs() : nothing}
    </header>
    <main id="content" tabindex="-1">${content}</main>`;
}

function menu() {
  const items = PAGES.filter((page) => page.menu && session.may[page.may]);
  const item = (page) => {
    const current = page === shownPage?.page ? "page" : nothing;
    return html`<a href=${page.menu} aria-current=${current}>${t(page.title)}</a>`;
  };
  return html`<nav aria-label=${t("menu")}>${items.map(item)}</nav>`;
}

/** Renders the search field of the header. */
function search() {
  const submit = (event) => {
    event.preventDefault();
    const field = event.target.elements.id;
    const text = field.value.trim();
    if (!text) return;
    field.value = "";
    go(`/find/${encodeURIComponent(text)}`);
  };
  return html`<form role="search" @submit=${submit}>
    <input name="id" type="search" aria-label=${t("find.label")} placeholder=${t("find.label")}
      autocomplete="off" spellcheck="false" maxlength="200">
  </form>`;
}

function signedInAs() {
  return html`<p class="person">
    <span class="quiet">${person ? t("sign_in.as", { name: person }) : t("sign_in.with_token")}</span>
    <button @click=${signOut}>${t("sign_out")}</button>
  </p>`;
}

function signInPage() {
  return html`<h1>${t("token.title")}</h1>
    ${notice ? noticeText() : nothing}
    ${signInOptions.redirect_url ? providerChoice(signInOptions.redirect_url) : tokenForm()}`;
}

function noticeText() {
  const detail = notice.detail ? html`<p class="quiet">${rich(notice.detail)}</p>` : nothing;
  return html`<p class="note bad" role="alert">${t(notice.key)}</p>${detail}`;
}

/** Renders the button that leads to the provider. A token remains a way in while the provider is down. */
function providerChoice(redirectUrl) {
  const begin = () => beginSignIn(redirectUrl).catch(showSignInFailure);
  return html`<p>${t("sign_in.why")}</p>
    <p><button class="primary" @click=${begin}>${t("sign_in")}</button></p>
    <details><summary>${t("sign_in.use_token")}</summary>${tokenForm()}</details>`;
}

function showSignInFailure(failure) {
  return askToSignIn({ key: "sign_in.failed", detail: failure.message });
}

function tokenForm() {
  const submit = (event) => {
    event.preventDefault();
    const token = event.target.elements.token.value.trim();
    // Every token is printable ASCII. A browser can't even send most other characters in a header.
    if (!/^[!-~]+$/.test(token)) {
      notice = { key: "token.malformed" };
      update();
      return;
    }
    setToken(token);
    openSession();
  };
  return html`<p>${t("token.why")}</p>
    <form class="token" @submit=${submit}>
      <label>${t("token.label")} <input name="token" type="password" autocomplete="off" required></label>
      <button>${t("token.enter")}</button>
    </form>`;
}

function toggleLanguage() {
  setLanguage(language === "ko" ? "en" : "ko");
  if (session) document.title = `${t(shownPage.page.title)} · Jangbu`;
  update();
}

/** Reads the session, and opens the current page. If that fails, asks the person to sign in or shows the problem. */
async function openSession() {
  notice = undefined;
  problem = undefined;
  try {
    session = await call("session");
    setLedgers(session.ledgers);
    open();
  } catch (failure) {
    if (failure.kind === "sign_in") {
      // If the provider's token is refused, the node's message names the setting that doesn't fit.
      const refusal = person ? { key: "sign_in.refused", detail: failure.message } : { key: "token.refused" };
      await askToSignIn(hasToken() ? refusal : undefined);
      return;
    }
    if (failure.kind === "denied" && person) notice = { key: "sign_in.no_rule", detail: failure.message };
    problem = failure;
  }
  signInOptions = undefined;
  update();
}

async function start() {
  takeLocalToken();
  try {
    if (isBackFromProvider()) person = await finishSignIn();
  } catch (failure) {
    await showSignInFailure(failure);
    return;
  }
  await openSession();
}

// A plain click on a link to another page opens that page without a reload.
document.addEventListener("click", (event) => {
  const link = event.target.closest?.("a[href^='/']");
  const isPlainClick = event.button === 0 && !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
  if (!session) return;
  if (!link || !isPlainClick || link.hasAttribute("download") || link.pathname.startsWith("/assets/")) return;
  event.preventDefault();
  go(link.getAttribute("href"));
});

// The key "/" moves the focus to the search field, unless the user is typing.
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || /^(INPUT|SELECT|TEXTAREA)$/.test(document.activeElement?.tagName)) return;
  const field = document.querySelector("[role=search] input");
  if (!field) return;
  event.preventDefault();
  field.focus();
});

addEventListener("popstate", () => {
  if (session) open();
});

// Pasting the console's URL into a tab that already shows the console changes only the fragment.
addEventListener("hashchange", () => {
  if (takeLocalToken()) location.reload();
});
update();
start();
