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
import { transferPage } from "./transfer.js";
import { trialBalancePage } from "./trial-balance.js";

/** Each page with what its reader must be allowed to see, and its place in the menu. */
const PAGES = [
  { path: /^\/$/, open: statusPage, may: "see_cluster", menu: "/", title: "menu.status" },
  { path: /^\/find\/?(.*)$/, open: findPage, title: "menu.find" },
  { path: /^\/accounts\/([^/]+)$/, open: accountPage, title: "account" },
  { path: /^\/transfers\/([^/]+)$/, open: transferPage, title: "transfer" },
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
let leave = new AbortController();

let isPlanned = false;

/** Draws soon, and once, however often it is called until then. */
function update() {
  if (isPlanned) return;
  isPlanned = true;
  queueMicrotask(() => {
    isPlanned = false;
    render(frame(), document.body);
  });
}

/** What a page gets: its address, a signal that ends with it, and ways to change what is shown. */
function open() {
  leave.abort();
  leave = new AbortController();
  const path = decodeURIComponent(location.pathname);
  const allowed = PAGES.filter((page) => !page.may || session.may[page.may]);
  const found = allowed.find((page) => page.path.test(path)) ?? PAGES.find((page) => page.open === findPage);
  const { signal } = leave;
  const context = {
    parameter: found.path.exec(path)?.[1] ?? "",
    query: new URLSearchParams(location.search),
    may: session.may,
    signal,
    call: (call_path, options) => call(call_path, { signal, ...options }),
    update: () => signal.aborted || update(),
    go,
    askForToken,
    title: (text) => (document.title = `${text} · Jangbu`),
    /** Calls `step` again and again, each time `pause` after it has ended. */
    repeat: async (step, pause) => {
      while (!signal.aborted) {
        await step();
        await new Promise((resolve) => setTimeout(resolve, pause));
      }
    },
  };
  context.title(t(found.title));
  shownPage = { page: found, view: found.open(context) };
  update();
}

function go(address, { replace = false } = {}) {
  history[replace ? "replaceState" : "pushState"](null, "", address);
  open();
  if (replace) return;
  scrollTo(0, 0);
  // People who listen to the page begin at its content.
  document.querySelector("main").focus({ preventScroll: true });
}

function askForToken() {
  needsToken = true;
  update();
}

function frame() {
  const content = needsToken ? tokenForm() : session ? shownPage.view() : problemText(problem);
  return html`
    <a class="skip" href="#content">${t("skip")}</a>
    <header>
      <a class="brand" href="/"><img src="/assets/icon.svg" alt="" width="24" height="24">${t("brand")}</a>
      ${session && !needsToken ? html`${menu()}${search()}` : nothing}
      <button class="plain" lang=${language === "ko" ? "en" : "ko"} @click=${otherLanguage}>${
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

function tokenForm() {
  const submit = (event) => {
    event.preventDefault();
    signIn(event.target.elements.token.value);
    start();
  };
  const isRefused = problem?.kind === "sign_in" && problem.wasSent;
  return html`<h1>${t("token.title")}</h1>
    <p>${t("token.why")}</p>
    <form class="token" @submit=${submit}>
      <label>${t("token.label")} <input name="token" type="password" autocomplete="off" required></label>
      <button>${t("token.enter")}</button>
    </form>
    ${isRefused ? html`<p class="note bad" role="alert">${t("token.refused")}</p>` : nothing}`;
}

function otherLanguage() {
  setLanguage(language === "ko" ? "en" : "ko");
  if (session && !needsToken) document.title = `${t(shownPage.page.title)} · Jangbu`;
  update();
}

async function start() {
  const wasAsked = needsToken;
  try {
    session = await call("session");
    [needsToken, problem] = [false, undefined];
    setNames(session.names);
    open();
  } catch (failure) {
    problem = failure;
    failure.wasSent = wasAsked;
    needsToken = failure.kind === "sign_in";
    update();
  }
}

document.addEventListener("click", (event) => {
  const link = event.target.closest?.("a[href^='/']");
  const isPlain = event.button === 0 && !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
  if (!link || !isPlain || link.hasAttribute("download") || link.pathname.startsWith("/assets/")) return;
  event.preventDefault();
  go(link.getAttribute("href"));
});

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || /^(INPUT|SELECT|TEXTAREA)$/.test(document.activeElement?.tagName)) return;
  const field = document.querySelector("[role=search] input");
  if (field) event.preventDefault();
  field?.focus();
});

addEventListener("popstate", () => session && open());
update();
start();
