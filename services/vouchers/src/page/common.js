// What both pages share: language, calls, the user's account, and the service's status.
//
// A page keeps its state in variables, and `draw` shows all of it. Texts are written where they are used, in both
// languages: `t(ko, en)` here, `data-en` in the HTML. The gateway in front of the service knows who the user is. Only
// in development mode does the user type a number.

const REFRESH_MS = 5_000
const STATUS_MS = 3_000
/** How often the terms are reloaded. A shop's page stays open for days, and needs a new key before the next outage. */
const TERMS_MS = 600_000
/** A balance is called up to date while it is no older than this, and while its refresh takes no longer. */
const FRESH_MS = 2_000
export const REPEAT_MS = 1_000
/** The deadline of a call for which a customer waits at the till. */
export const TILL_MS = 4_000
/** The longest time between the taps of a double tap. */
const DOUBLE_TAP_MS = 500

export const isDev = 'dev' in document.body.dataset
export const read = (key) => JSON.parse(localStorage.getItem(key))
export const write = (key, value) => localStorage.setItem(key, JSON.stringify(value))
/**
 * The page's user. `number` is that of the wallet or the merchant. During an outage it is the number of the last user,
 * and `isConfirmed` is false until the gateway has named that user. `isDenied` says that the gateway has refused the
 * user. `session` is the gateway's tag for the last sign-in that the page knows of, and is empty if there is no tag.
 */
export const user = { role: '', number: undefined, session: isDev ? 'dev' : '', isConfirmed: isDev, isDenied: false }
/**
 * What is known about the service. `status` is undefined before the first response, and null while the service can't be
 * reached. `terms` are stored, so that they outlast an outage.
 */
export const service = { status: undefined, terms: read('terms') }
/** Returns whether a request sent now would probably get no response. */
export const isUnreachable = () => service.status === null || !navigator.onLine
/** Returns whether one of the service's functions, such as `payment`, is degraded or down. */
export const isDisrupted = (name) => isUnreachable() || (service.status?.[name] ?? 'ok') !== 'ok'
/** The definition of the running page: see `start`. */
let page

/** Returns the key in local storage of one of the user's records. Users may share a device. */
export const storageKey = (kind, id = '') => `${kind} ${user.number} ${id}`
export const storedKeys = (kind) => Object.keys(localStorage).filter((key) => key.startsWith(storageKey(kind)))
/** Returns the user's records of one kind, each with its `key`, in the order of their ids. */
export const stored = (kind) =>
  storedKeys(kind)
    .sort()
    .map((key) => ({ ...read(key), key }))

export function change(key, fields) {
  const record = read(key)
  if (record) write(key, { ...record, ...fields })
}

// Text

let language = localStorage.language ?? (navigator.language.startsWith('ko') ? 'ko' : 'en')
export const t = (ko, en) => (language === 'ko' ? ko : en)
const inKorea = (date, options) => date.toLocaleString(language, { timeZone: 'Asia/Seoul', ...options })
export const day = (text) => inKorea(new Date(text), { dateStyle: t('long', 'medium') })
/** Formats a time that is given in milliseconds, or as an RFC 3339 text. */
export const moment = (at) => inKorea(new Date(at), { dateStyle: 'medium', timeStyle: 'short' })
export const time = (ns) => moment(Number(BigInt(ns) / 1_000_000n))
export const sum = (items) => items.reduce((total, { amount }) => total + BigInt(amount), 0n)
const signedOut = () => t('다시 로그인한 뒤 페이지를 새로 고쳐 주세요', 'Sign in again, then reload this page')
export const notDone = () => t('처리되지 않았습니다', 'The request was refused')

/**
 * Returns the number by which a customer and a shop identify a payment. It has the last digits of the id and of the
 * wallet, because two wallets can pay under one id.
 */
export const paymentNumber = ({ id, wallet }) => `${t('결제 번호', 'No.')} ${id.slice(-4)}-${wallet.slice(-4)}`

/** Formats an amount as `1,000원` or `₩1,000`. */
export function won(amount) {
  const digits = BigInt(amount).toLocaleString('en')
  return t(`${digits}원`, digits.replace(/\d/, '₩$&')).replace('-', '−')
}

// Elements

export const find = (id) => document.getElementById(id)

/**
 * Creates an element from `tag.class.class`. Children that are false or empty are left out; text is never parsed as
 * HTML.
 */
export function h(name, ...children) {
  const [tag, ...classes] = name.split('.')
  const element = document.createElement(tag)
  element.classList.add(...classes.filter(Boolean))
  element.append(...children.flat().filter(Boolean))
  return element
}

/** Replaces the children only if they differ, so that focus stays and a screen reader doesn't repeat itself. */
export function fill(id, ...children) {
  const next = h('div', ...children)
  if (next.innerHTML !== find(id).innerHTML) find(id).replaceChildren(...next.childNodes)
}

/**
 * Creates a button. `properties.value` must identify what `onclick` acts on, as `fill` keeps a button that looks the
 * same.
 */
export const button = (label, onclick, properties) => Object.assign(h('button', label), { onclick }, properties)

/** Creates a message box. `tone` is `well`, `held`, `bad` or empty. Each part that is a text becomes a paragraph. */
export function message(tone, title, ...parts) {
  const children = parts.map((part) => (part && typeof part === 'string' ? h('p', part) : part))
  return h(`div.message.${tone}`, h('strong', title), children)
}

/** Creates the entries of a description list from pairs of a name and a value. */
export const facts = (...pairs) => pairs.filter(Boolean).map(([name, value]) => h('div', h('dt', name), h('dd', value)))
export const remark = (text) => h('li', h('small', text))

let tapsTimer

/**
 * Makes all buttons ignore taps until the screen hasn't been touched for `DOUBLE_TAP_MS`. A tap or a dialog can put
 * another button under the finger, and the user must see that button before pressing it.
 */
function suspendTaps() {
  document.body.classList.add('taps-suspended')
  clearTimeout(tapsTimer)
  tapsTimer = setTimeout(() => document.body.classList.remove('taps-suspended'), DOUBLE_TAP_MS)
}

/**
 * Asks a question in a dialog, and resolves to whether the user has confirmed. `action` labels the confirming button.
 */
export function confirm(question, action, ...details) {
  const dialog = find('dialog')
  if (dialog.open || user.isDenied) return false

  const heading = h('h2', question)
  heading.id = 'question'
  const back = button(t('닫기', 'Back'), () => dialog.close())
  const proceed = button(action, () => dialog.close('yes'), { className: 'primary' })
  dialog.replaceChildren(heading, ...details.filter(Boolean), h('div.actions', back, proceed))
  dialog.returnValue = ''
  dialog.showModal()
  suspendTaps()
  return new Promise((resolve) => {
    dialog.addEventListener('close', () => resolve(dialog.returnValue === 'yes'), { once: true })
  })
}

/** Handles a form's submissions, one at a time. The form's main button is shown as busy until `handle` has resolved. */
export function onSubmit(id, handle) {
  const mainButton = find(id).querySelector('.primary')
  find(id).addEventListener('submit', async (event) => {
    event.preventDefault()
    if (mainButton.ariaDisabled) return
    // Unlike `disabled`, this lets the button keep the focus.
    mainButton.ariaDisabled = 'true'
    try {
      await handle(Object.fromEntries(new FormData(event.target)), event.submitter?.value)
    } finally {
      mainButton.ariaDisabled = null
    }
  })
}

// Calls

const isDenied = ({ code }) => code === 401 || code === 403
/** Returns whether the service itself, and not the gateway, has rejected the request's fields. */
export const isMalformed = ({ code, reason }) => code === 400 && reason === 'MALFORMED'
/** Returns whether the response tells an operation's outcome, whatever became of earlier attempts. */
export const isFinal = (response) =>
  [200, 201].includes(response.code) || isMalformed(response) || response.done === 'not_by_this_call'

/**
 * Returns the response's fields and its HTTP status as `code`; `{}` if there is no response from the service. A denial
 * signs the page out.
 */
export async function call(method, path, body, timeoutMs = 15_000) {
  const headers = body ? { 'content-type': 'application/json' } : {}
  const actor = `${user.role}:${user.number}`
  if (isDev && user.number) Object.assign(headers, { 'voucher-actor': actor, 'voucher-session': user.session })
  // The service refuses the call if somebody has signed in since this page last asked, for example in another tab.
  if (user.role === 'person' && user.number && user.isConfirmed) {
    headers['voucher-approved-by'] = `${actor} ${user.session}`.trim()
  }
  const request = { method, headers, body: body && JSON.stringify(body), signal: AbortSignal.timeout(timeoutMs) }
  const response = await fetch(path, request).catch(() => {})
  if (!response) return {}

  const code = response.status
  if (isDenied({ code })) deny()
  try {
    const fields = await response.json()
    if (fields.reason === 'SESSION_CHANGED') user.isConfirmed = isDev
    return { ...fields, code }
  } catch {
    // A gateway's own denial may not be JSON.
    return isDenied({ code }) ? { code } : {}
  }
}

/** Returns a new id for an operation: 48 bits of time, a zero bit, and 79 random bits. */
export function newId() {
  const [high, low] = crypto.getRandomValues(new BigUint64Array(2))
  const random = BigInt.asUintN(79, (high << 64n) | low)
  return ((BigInt(Date.now()) << 80n) | random).toString()
}

let termsDueAt = 0

export async function loadTerms() {
  const terms = await call('GET', '/v1/terms', undefined, TILL_MS)
  if (terms.code !== 200) return
  service.terms = terms
  write('terms', terms)
  termsDueAt = Date.now() + TERMS_MS
}

// Balance and history

/**
 * The user's account as it was last loaded. `age` returns the text that says how old `balance` is. `before` is the
 * cursor of the history's page, or null for the newest page. `isRestored` says that `balance` comes from local storage.
 */
export const account = { balance: null, history: null, before: null, isRestored: false, age: () => '' }
export const asOf = (at) => t(`${moment(at)} 기준`, `As of ${moment(at)}`)

function outdated() {
  if (!account.balance) return t('지금은 잔액을 확인할 수 없습니다', 'The balance can’t be loaded right now')
  return `${asOf(account.balance.at)} · ${t('최신이 아닐 수 있습니다', 'may be out of date')}`
}

function describeAge(seconds) {
  if (seconds * 1_000 <= FRESH_MS) return t('최신 잔액', 'Up to date')
  if (seconds > 86_400) return outdated()
  return t(`${seconds}초 전 잔액`, `As of ${seconds} s ago`)
}

/** Shows the last known balance with its time. */
function showOutdated() {
  if (user.isDenied) return
  if (!account.balance) Object.assign(account, { balance: read(storageKey('balance')), isRestored: true })
  account.age = outdated
  draw()
}

function clearAccount(age) {
  Object.assign(account, { balance: null, history: null, before: null, isRestored: false, age })
}

/** Asks whom the gateway has authenticated. Without a response, the page belongs to its last user. */
async function signIn() {
  const response = await call('GET', '/v1/actor', undefined, TILL_MS)
  const [role, number] = response.actor?.split(':') ?? []
  user.isConfirmed = role === user.role
  if (user.isConfirmed) {
    // A dialog that was opened in an earlier sign-in may be somebody else's.
    if (user.session !== (response.session ?? '')) find('dialog').close()
    user.session = response.session ?? ''
    localStorage[`session ${user.role}`] = user.session
    enter(number)
  } else if (role || isDenied(response)) {
    deny()
  } else if (!user.number && localStorage[user.role]) {
    user.session = localStorage[`session ${user.role}`] ?? ''
    enter(localStorage[user.role])
  }
}

/** Makes a wallet or a merchant the page's user. */
function enter(number) {
  if (user.number && user.number !== number) {
    clearAccount(() => '')
    outcome = () => ''
    find('dialog').close()
  }
  Object.assign(user, { number, isDenied: false })
  localStorage[user.role] = number
  page.entered()
}

/** Signs the page out: it shows nothing of the user's, and takes no input. */
function deny() {
  user.isDenied = true
  localStorage.removeItem(user.role)
  for (const kind of ['balance', 'vouchers']) localStorage.removeItem(storageKey(kind))
  clearAccount(() => '')
  find('dialog').close()
  draw()
}

/** Loads the balance, and then a page of the history. While a response is overdue, the balance is shown as outdated. */
async function loadAccount() {
  const paths = page.paths(user.number)
  const askedAt = Date.now()
  const overdue = setTimeout(showOutdated, FRESH_MS)
  const found = await call('GET', paths.balance)
  clearTimeout(overdue)
  if (found.code === 404) return clearAccount(page.noAccount)
  if (found.code !== 200) return showOutdated()

  const seconds = Math.ceil((found.age_ms + Date.now() - askedAt) / 1_000)
  if (user.isDenied) enter(user.number)
  account.balance = { ...found, at: askedAt - found.age_ms }
  account.isRestored = false
  write(storageKey('balance'), account.balance)
  account.age = () => describeAge(seconds)
  draw()

  const late = setTimeout(showOutdated, REFRESH_MS)
  const history = await call('GET', paths.history + (account.before ? `&before=${account.before}` : ''))
  clearTimeout(late)
  if (history.code === 200) account.history = history
}

/** Refreshes run one after another, so that no late response overwrites a newer one. */
let refreshing = Promise.resolve()

export function refresh() {
  refreshing = refreshing.then(refreshNow).catch(reportError)
  return refreshing
}

async function refreshNow() {
  if (!user.isConfirmed) await signIn()
  if (user.number) await loadAccount()
  if (user.number) page.refreshed()
  draw()
}

/** Returns the lines of one kind on the loaded page of the history. */
export const historyLines = (kind) => account.history?.transactions.filter((line) => line.kind === kind) ?? []

/** Shows a page of the history. `describe` returns a line's `title`, and perhaps its `detail` and `action`. */
export function drawHistory(describe) {
  const { transactions, earlier } = account.history ?? {}
  const lines = transactions?.map((line) => {
    const { title, detail, action } = describe(line)
    const isIncome = !line.amount.startsWith('-') && line.kind !== 'held'
    const amount = isIncome ? h('span.amount.in', `+${won(line.amount)}`) : h('span.amount', won(line.amount))
    // Only a shop's lines name the wallet.
    const { id, wallet = user.number } = line
    const number = ['payment', 'held', 'return'].includes(line.kind) && paymentNumber({ id, wallet })
    const details = [time(line.at), number, detail].filter(Boolean).map((text) => h('small', text))
    return h('li', h('div', title, details), action, amount)
  })
  const isEmpty = lines?.length === 0 && !earlier && !account.before
  fill(
    'history',
    account.before && pageButton(t('최근 내역으로', 'Back to latest'), null),
    lines,
    isEmpty && remark(t('내역이 없습니다', 'No activity yet')),
    earlier && pageButton(t('이전 내역', 'Earlier'), earlier),
  )
}

/** Creates the line with the button that loads the history's page at the cursor `before`. */
function pageButton(label, before) {
  const load = () => {
    account.before = before
    refresh()
  }
  return h('li', button(label, load, { value: before ?? '' }))
}

// Messages

/** Returns the message about the user's last action. */
let outcome = () => ''

/** Shows the message that `describe` returns. It is a function, so that the message follows a change of language. */
export function tell(describe) {
  outcome = describe
  draw()
  find('outcome').scrollIntoView({ block: 'nearest' })
}

// Status

async function loadStatus() {
  const status = await call('GET', '/v1/status', undefined, TILL_MS)
  service.status = status.code === 200 ? status : null
  if (service.status) {
    if (status.notice?.at !== read('notice')?.at) loadNotices()
    write('notice', status.notice)
    if (Date.now() > termsDueAt) loadTerms().then(draw)
  }
  draw()
}

/** Loads the history of notices, and stores it, so that it outlasts an outage. */
async function loadNotices() {
  const { notices } = await call('GET', '/v1/notices', undefined, TILL_MS)
  if (notices) write('notices', notices)
  draw()
}

function showNotices() {
  find('archive').open = true
  find('archive').scrollIntoView()
}

const noticeText = ({ ko, en }) => h('p.notice', t(ko || en, en || ko))

function drawNotices() {
  const lines = (read('notices') ?? []).map((notice) => {
    const heading = h('small', moment(notice.at), notice.resolved && t(' · 해결됨', ' · resolved'))
    return h('li', h('div', heading, noticeText(notice)))
  })
  fill('notices', lines.length > 0 ? lines : remark(t('받은 공지가 없습니다', 'No notices received')))
  find('feed').href = `/v1/notices.atom?lang=${language}`
}

/** Shows the operator's notice, and which functions of the service are disrupted, with advice. */
function drawStatus() {
  const { status } = service
  const names = {
    payment: t('결제', 'Payments'),
    paper: t('지류 상품권', 'Paper vouchers'),
    purchase: t('구매·환불', 'Purchases and refunds'),
    inquiry: t('조회', 'Inquiries'),
  }
  const troubled = status ? Object.keys(names).filter((name) => status[name] !== 'ok') : []
  const working = Object.keys(names)
    .filter((name) => !troubled.includes(name))
    .map((name) => names[name])
  const advice = page.advice()
  const line = (name) =>
    status[name] === 'down'
      ? h('p', h('b', t(`${names[name]} 중단. `, `${names[name]}: down. `)), advice[name])
      : h(
          'p',
          h('b', t(`${names[name]} 지연. `, `${names[name]}: disrupted. `)),
          t('평소보다 오래 걸릴 수 있습니다.', 'Requests may take longer than usual.'),
        )

  const notice = read('notice')
  const noticeBox =
    notice &&
    message(
      '',
      status ? t('공지', 'Notice') : t('마지막으로 받은 공지', 'Last notice received'),
      h('small', moment(notice.at)),
      noticeText(notice),
      button(t('공지 전체 보기', 'All notices'), showNotices, { className: 'plain' }),
    )
  const unreachableBox =
    status === null &&
    !user.isDenied &&
    message('held', t('서비스에 연결할 수 없습니다', 'The service can’t be reached'), advice.unreachable)
  const disruptionBox =
    troubled.length > 0 &&
    message(
      'held',
      t('서비스 장애', 'Service disruption'),
      ...troubled.map(line),
      working.length > 0 && `${t('정상', 'Working')}: ${working.join(', ')}`,
    )
  fill('status', noticeBox, unreachableBox, disruptionBox)
  find('working').hidden = !status || troubled.length > 0
}

// The page

export const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms))

export async function poll(load, intervalMs) {
  while (true) {
    await load().catch(reportError)
    await pause(intervalMs)
  }
}

/** Shows the whole state, in the chosen language. Call it after each change. */
export function draw() {
  document.documentElement.lang = language
  for (const element of document.querySelectorAll('[data-en]')) {
    // The HTML has the Korean text, which is saved before it is first replaced.
    element.dataset.ko ??= element.textContent
    const text = t(element.dataset.ko, element.dataset.en)
    if (element.textContent !== text) element.textContent = text
  }

  find('language').lang = t('en', 'ko')
  find('enter').hidden = !isDev || Boolean(user.number)
  find('leave').hidden = !isDev || !user.number
  find('home').hidden = !user.number || user.isDenied
  fill('stranger', user.isDenied && message('bad', signedOut()))
  drawStatus()
  drawNotices()
  if (!user.number) return
  fill('age', account.age())
  fill('outcome', page.progress?.() || outcome())
  page.draw()
}

/**
 * Runs a page. Its definition has:
 * - `role`: `person` or `merchant`.
 * - `paths(number)`: returns the paths of the user's balance and history.
 * - `noAccount()`, `advice()`: return the texts for a missing account, and for each function that is down.
 * - `draw()`: shows the page's own state.
 * - `entered()`, `refreshed()`: are called when the user is known, and after each refresh of the account.
 * - `progress()`, if the page has it: returns a message that is shown instead of the last one from `tell`.
 */
export function start(definition) {
  page = definition
  user.role = page.role

  find('language').onclick = () => {
    language = language === 'ko' ? 'en' : 'ko'
    localStorage.language = language
    draw()
  }
  find('leave').onclick = () => {
    localStorage.removeItem(user.role)
    location.reload()
  }
  onSubmit('enter', ({ number }) => {
    enter(number)
    refresh()
  })
  find('archive').ontoggle = () => {
    if (find('archive').open) loadNotices()
  }
  addEventListener('click', ({ target }) => {
    if (target.closest('button')) suspendTaps()
  })
  addEventListener('pointerdown', () => {
    if (document.body.classList.contains('taps-suspended')) suspendTaps()
  })
  addEventListener('storage', ({ key, newValue }) => {
    // Another user has signed in, in another tab.
    if (!isDev && key === user.role && newValue && newValue !== user.number) location.reload()
    else draw()
  })
  document.addEventListener('visibilitychange', () => {
    if (!document.hidden) refresh()
  })

  // A person's page first asks who has signed in, so that it doesn't show the previous person's payments.
  if (localStorage[user.role] && (isDev || user.role === 'merchant')) enter(localStorage[user.role])
  draw()
  poll(refresh, REFRESH_MS)
  poll(loadStatus, STATUS_MS)
  // Browsers have service workers only on HTTPS and on loopback.
  navigator.serviceWorker?.register('/worker.js').catch(() => {})
}
