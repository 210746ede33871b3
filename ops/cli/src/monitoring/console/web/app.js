/** The frame around all pages: which page an address shows, the search field, the language, signing in. */

import { html, nothing, render } from "./lit-html.js";
import { call, signIn } from "./api.js";
import { language, setLanguage, setNames, t } from "./format.js";
import { problemText } from "./parts.js";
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

/**
 * The pages. `open` takes a context, and returns the function that renders the page. `may` names the permission that
 * the page needs, and `menu` is the address of its menu item.
 */
const PAGES = [
  { path: /^\/$/, open: statusPage, may: "see_cluster", menu: "/", title: "menu.status" },
  { path: /^\/find\/?(.*)$/, open: findPage, title: "menu.find" },
  { path: /^\/accounts\/([^/]+)$/, open: accountPage, title: "account" },
  { path: /^\/transfers\/([^/]+)$/, open: transferPage, title: "transfer" },
  { path: /^\/transactions\/(\d+\/[^/]+)$/, open: transactionPage, title: "transaction" },
  { path: /^\/accounts$/, open: accountsPage, may: "see_ledger", menu: "/accounts", title: "accounts" },
  { path: /^\/trial-balance$/, open: trialBalancePage, may: "see_ledger", menu: "/trial-balance", title: "trial" },
  { path: /^\/books$/, open: booksPage, may: "see_cluster", menu: "/books", title: "menu.books" },
  { path: /^\/events$/, open: eventsPage, may: "see_ledger", menu: "/events", title: "menu.events" },
  { path: /^\/runbook\/([\w-]+)$/, open: runbookPage, title: "runbook" },
];

let session;
let problem;
let needsToken = false;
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
 * page. The page gets a context: its parameters, a signal that ends with it, and ways to change what is shown.
 */
function open() {
  pageLifetime.abort();
  pageLifetime = new AbortController();
  const path = decodeURIComponent(location.pathname);
  const allowed = PAGES.filter((page) => !page.may || session.may[page.may]);
  const found = allowed.find((page) => page.path.test(path)) ?? PAGES.find((page) => page.open === findPage);

  const { signal } = pageLifetime;
  const context = {
    parameter: found.path.exec(path)?.[1] ?? "",
    query: new URLSearchParams(location.search),
    may: session.may,
    signal,
    call: (apiPath, options) => call(apiPath, { signal, ...options }),
    update: () => {
      if (!signal.aborted) update();
    },
    go,
    askForToken,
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

/** Navigates to an address. With `replace` it redirects: the address takes the current one's place in the history. */
function go(address, { replace = false } = {}) {
  if (replace) {
    history.replaceState(null, "", address);
    open();
    return;
  }
  history.pushState(null, "", address);
  open();
  scrollTo(0, 0);
  // A screen reader then begins at the new page's content.
  document.querySelector("main").focus({ preventScroll: true });
}

function askForToken() {
  needsToken = true;
  update();
}

function mainContent() {
  if (needsToken) return tokenForm();
  if (!session) return problemText(problem);
  return shownPage.view();
}

function frame() {
  const content = mainContent();
  return html`
    <a class="skip" href="#content">${t("skip")}</a>
    <header>
      <a class="brand" href="/"><img src="/assets/icon.svg" alt="" width="24" height="24">${t("brand")}</a>
      ${session && !needsToken ? html`${menu()}${search()}` : nothing}
      <button class="plain" lang=${language === "ko" ? "en" : "ko"} @click=${toggleLanguage}>${
        language === "ko" ? "English" : "한국어"
      }</button>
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

/** Renders the form that asks for a token, with a note if the last token was refused. */
function tokenForm() {
  const submit = (event) => {
    event.preventDefault();
    signIn(event.target.elements.token.value);
    start();
  };
  const isRefused = problem?.kind === "sign_in" && problem.wasTokenSent;
  return html`<h1>${t("token.title")}</h1>
    <p>${t("token.why")}</p>
    <form class="token" @submit=${submit}>
      <label>${t("token.label")} <input name="token" type="password" autocomplete="off" required></label>
      <button>${t("token.enter")}</button>
    </form>
    ${isRefused ? html`<p class="note bad" role="alert">${t("token.refused")}</p>` : nothing}`;
}

function toggleLanguage() {
  setLanguage(language === "ko" ? "en" : "ko");
  if (session && !needsToken) document.title = `${t(shownPage.page.title)} · Jangbu`;
  update();
}

/** Reads the session, and opens the current page. If that fails, asks for a token or shows the problem. */
async function start() {
  const wasTokenSent = needsToken;
  try {
    session = await call("session");
    needsToken = false;
    problem = undefined;
    setNames(session.names);
    open();
  } catch (failure) {
    problem = failure;
    failure.wasTokenSent = wasTokenSent;
    needsToken = failure.kind === "sign_in";
    update();
  }
}

// A plain click on a link to another page opens that page without a reload.
document.addEventListener("click", (event) => {
  const link = event.target.closest?.("a[href^='/']");
  const isPlainClick = event.button === 0 && !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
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
update();
start();
