// The page of a person: balance, history, buying, and paying by a merchant's code.
//
// An operation is stored with its id before it is sent, and repeated until its outcome is known, also after the page was closed.
// So it is done once, whatever fails in between. If every attempt was definitely not done, only the page on which it was submitted
// repeats it, for a short time; then it is forgotten.
//
// The code that a merchant shows is this page's address with `?merchant=12&amount=3000`. Who a person is, the gateway in front of
// the service knows; only in development mode is a wallet opened by its number.
'use strict'

const TEXTS = {
  ko: {
    title: '디지털 상품권', wallet: '지갑 번호', open: '열기', pay: '결제', buy: '구매', merchant: '가맹점 번호', amount: '금액 (원)',
    history: '이용 내역', language: 'English', held: '카드 결제 대기', arriving: '구매 처리 중', now: '최신 잔액',
    ago: (seconds) => `${seconds}초 전 잔액`, old: '잔액이 최신이 아닐 수 있습니다', wait: '확인 중입니다. 다시 누르지 않아도 됩니다.',
    no_wallet: '아직 구매한 상품권이 없습니다', offline: '연결할 수 없습니다', more: '이전 내역은 표시되지 않습니다',
    any: '개발 모드입니다. 아무 번호나 입력하세요. 첫 구매 때 지갑이 만들어집니다.',
    signed_out: '다시 로그인한 뒤 페이지를 새로 고쳐 주세요',
    done: { pay: '결제했습니다', buy: '구매했습니다' },
    kinds: {
      correction: '정정',
      purchase: '구매', payment: '결제', held: '카드 결제 대기', refund: '환불', discount_returned: '할인 반환', return: '결제 취소',
      compensation: '지원금', opening_balance: '이전 잔액',
    },
    reasons: {
      account_frozen: '지갑이 동결되었습니다',
      insufficient_balance: '잔액이 부족합니다', no_such_merchant: '없는 가맹점입니다', no_such_wallet: '아직 구매한 상품권이 없습니다',
      holding_cap: '보유 한도를 넘습니다', purchase_limit: '이번 달 구매 한도를 넘습니다', budget_used_up: '할인 예산이 모두 소진되었습니다',
      purchase_minimum: '최소 구매 금액보다 적습니다',
      bank_refused: '은행에서 출금되지 않았습니다', cancelled: '결제가 취소되었습니다', refunded: '환불되었습니다', other: '처리되지 않았습니다',
    },
  },
  en: {
    title: 'Digital vouchers', wallet: 'Wallet number', open: 'Open', pay: 'Pay', buy: 'Buy', merchant: 'Merchant number', amount: 'Amount (won)',
    history: 'History', language: '한국어', held: 'Held for card payments', arriving: 'Purchases in progress', now: 'Up to date',
    ago: (seconds) => `As of ${seconds} s ago`, old: 'This balance may be out of date', wait: 'Waiting for the outcome. No need to try again.',
    no_wallet: 'No vouchers bought yet', offline: 'No connection', more: 'Older transactions aren’t shown',
    any: 'Development mode: any number will do. The first purchase opens the wallet.',
    signed_out: 'Sign in again, then reload this page',
    done: { pay: 'Paid', buy: 'Bought' },
    kinds: {
      correction: 'Correction',
      purchase: 'Purchase', payment: 'Payment', held: 'Held for a card payment', refund: 'Refund', discount_returned: 'Discount returned',
      return: 'Payment returned', compensation: 'Compensation', opening_balance: 'Opening balance',
    },
    reasons: {
      account_frozen: 'Your wallet is frozen',
      insufficient_balance: 'Your balance is too low', no_such_merchant: 'There is no such merchant', no_such_wallet: 'No vouchers bought yet',
      holding_cap: 'You would hold more than is allowed', purchase_limit: 'You would buy more than is allowed this month',
      budget_used_up: 'The budget for discounts is used up', bank_refused: 'Your bank hasn’t paid', purchase_minimum: 'The amount is below the smallest purchase',
      cancelled: 'The payment was cancelled', refunded: 'The purchase was refunded', other: 'It was refused',
    },
  },
}

const REFRESH_MS = 5_000
/** A balance is called up to date while it is no older than this, and while its refresh takes no longer. */
const FRESH_MS = 2_000
const REPEAT_MS = 1_000
const GIVE_UP_MS = 120_000

const find = (id) => document.getElementById(id)
const address = new URLSearchParams(location.search)
let language = localStorage.language ?? (navigator.language.startsWith('ko') ? 'ko' : 'en')
const isDev = 'dev' in document.querySelector('main').dataset
let wallet = isDev ? localStorage.wallet : undefined
/** Until when an operation that is definitely not done is sent again. Not stored, so it ends with the page. */
let giveUpAt = 0
/** Where the open operation is stored; people may share a device. */
const stored = () => `operation ${wallet}`
const load = () => JSON.parse(localStorage.getItem(stored()))
const isDenied = (code) => code === 401 || code === 403
const text = () => TEXTS[language]
const won = (amount) => new Intl.NumberFormat(language, { style: 'currency', currency: 'KRW' }).format(BigInt(amount))

function translate() {
  document.documentElement.lang = language
  document.title = text().title
  for (const element of document.querySelectorAll('[data-text]')) element.textContent = text()[element.dataset.text]
  find('language').textContent = text().language
}

/** 48 bits of time, 79 random ones. */
function newId() {
  const random = crypto.getRandomValues(new BigUint64Array(2))
  return ((BigInt(Date.now()) << 80n) | (((random[0] << 64n) | random[1]) & ((1n << 79n) - 1n))).toString()
}

async function call(method, path, body) {
  const headers = body ? { 'content-type': 'application/json' } : {}
  if (isDev) headers['voucher-actor'] = `person:${wallet}`
  const answer = await fetch(path, { method, headers, body: body && JSON.stringify(body), signal: AbortSignal.timeout(15_000) })
  // A gateway's own denial may not be JSON.
  const fields = await answer.json().catch((error) => (isDenied(answer.status) ? {} : Promise.reject(error)))
  return { ...fields, code: answer.status }
}

/** Asks whom the gateway has authenticated. */
async function signIn() {
  const { actor } = await call('GET', '/v1/actor').catch(() => ({}))
  if (wallet || !actor?.startsWith('person:')) return
  wallet = actor.slice('person:'.length)
  find('home').hidden = false
  settle()
}

async function refresh() {
  if (!wallet && !isDev) await signIn()
  if (!wallet) return
  find('number').textContent = `${text().wallet} ${wallet}`
  const askedAt = Date.now()
  const overdue = setTimeout(() => (find('age').textContent = text().old), FRESH_MS)
  try {
    const found = await call('GET', `/v1/wallets/${wallet}`).finally(() => clearTimeout(overdue))
    if (found.code === 200) {
      find('balance').textContent = won(found.balance)
      const seconds = Math.ceil((found.age_ms + Date.now() - askedAt) / 1_000)
      find('age').textContent = seconds * 1_000 <= FRESH_MS ? text().now : seconds > 86_400 ? text().old : text().ago(seconds)
      const open = ['held', 'arriving'].filter((what) => found[what] !== '0').map((what) => `${text()[what]} ${won(found[what])}`)
      find('open').textContent = open.join(' · ')
      const history = await call('GET', `/v1/wallets/${wallet}/transactions?limit=50`)
      if (isDenied(history.code)) clearWallet('', text().signed_out)
      if (history.code !== 200) return
      find('history').replaceChildren(...history.transactions.map(line))
      find('more').hidden = !history.has_more
    } else if (found.code === 404) {
      clearWallet(won(0), text().no_wallet)
    } else if (isDenied(found.code)) {
      clearWallet('', text().signed_out)
    } else {
      find('age').textContent = text().old
    }
  } catch {
    find('age').textContent = text().offline
  }
}

function clearWallet(balance, why) {
  find('balance').textContent = balance
  find('age').textContent = why
  for (const id of ['open', 'history']) find(id).replaceChildren()
  find('more').hidden = true
}

function line({ kind, amount, at }) {
  const item = document.createElement('li')
  const when = new Date(Number(BigInt(at) / 1_000_000n)).toLocaleString(language, { dateStyle: 'short', timeStyle: 'short' })
  for (const part of [`${when} ${text().kinds[kind]}`, won(amount)]) item.append(Object.assign(document.createElement('span'), { textContent: part }))
  return item
}

/** Counts the attempts that may have been done. Another tab may have stored another operation meanwhile. */
function countInDoubt(path, change) {
  const operation = load()
  if (operation?.path === path) localStorage[stored()] = JSON.stringify({ ...operation, inDoubt: operation.inDoubt + change })
}

/** Repeats the stored operation until its outcome is known. */
async function settle() {
  const operation = load()
  for (const button of document.querySelectorAll('#home button')) button.disabled = Boolean(operation)
  if (!operation) {
    if (find('outcome').textContent === text().wait) find('outcome').textContent = '' // another tab has finished it
    return
  }
  if (operation.inDoubt === 0 && Date.now() > giveUpAt) return finish(operation, {})
  find('outcome').textContent = text().wait
  find('outcome').classList.remove('refused')
  const { path, body } = operation
  countInDoubt(path, 1)
  const answer = await call('PUT', path, body).catch(() => ({}))
  if ([200, 201, 400].includes(answer.code) || answer.done === 'not_by_this_call') return finish(operation, answer)
  if (answer.done === 'no') countInDoubt(path, -1)
  setTimeout(settle, REPEAT_MS)
}

/** Forgets an operation, and shows its outcome. */
async function finish({ what, path, body }, answer) {
  if (load()?.path === path) localStorage.removeItem(stored())
  // A repetition reports the present state, which may be `cancelled` or `refunded`.
  const isDone = answer.status === 'paid' || answer.status === 'done'
  const reasons = text().reasons
  const outcome = isDone ? `${text().done[what]}: ${won(body.amount)}` : (reasons[answer.reason ?? answer.status] ?? reasons.other)
  find('outcome').textContent = body.merchant ? `${outcome} · ${text().merchant} ${body.merchant}` : outcome
  find('outcome').classList.toggle('refused', !isDone)
  // A refused operation can be corrected without typing all of it again.
  if (answer.reason) for (const input of find(what).querySelectorAll('input')) input.value ||= body[input.name]
  await Promise.all([settle(), refresh()])
}

function submit(form, path) {
  find(form).addEventListener('submit', (event) => {
    event.preventDefault()
    if (localStorage[stored()]) return
    const body = { wallet, ...Object.fromEntries(new FormData(event.target)) }
    localStorage[stored()] = JSON.stringify({ what: form, path: `${path}/${newId()}`, body, inDoubt: 0 })
    giveUpAt = Date.now() + GIVE_UP_MS
    event.target.reset()
    settle()
  })
}

function show() {
  translate()
  find('enter').hidden = !isDev || Boolean(wallet)
  find('home').hidden = !wallet
  refresh()
}

find('language').addEventListener('click', () => {
  localStorage.language = language = language === 'ko' ? 'en' : 'ko'
  show()
})
find('enter').addEventListener('submit', (event) => {
  event.preventDefault()
  localStorage.wallet = wallet = new FormData(event.target).get('wallet')
  show()
})
submit('pay', '/v1/payments')
submit('buy', '/v1/purchases')
for (const field of ['merchant', 'amount']) find('pay').elements[field].value = address.get(field) ?? ''
show()
settle()
setInterval(refresh, REFRESH_MS)
