// A person's payments: stores each one, sends it, and shows its state until the person has seen its outcome.
//
//   confirmed ──► sending ── 30 s ──► undecided ── "Pay when the service is back" ──► queued
//                    ╰────────────────────┴───────────── "Withdraw" ────────────────────┴──► withdrawing
//
// During an outage, the person can confirm a payment as `queued` from the start: a temporary payment.
// A response that tells the outcome makes a payment `finished`, in any state.
//
// Invariants
// * A payment is stored with its id before it is sent.
// * After `RESEND_MS` or a reload, a payment is sent only if the person has queued it. By then they may have paid in
//   cash. No change of the phone's clock restarts the resending.
// * A payment's record is never rewritten. Each later fact is stored under a key of its own, so that no tab can
//   overwrite what another tab has stored. A withdrawal overrules the choice to pay, whichever is stored first.
// * A request is sent only after the gateway has named the payment's person.
// * A payment is shown as withdrawn only after the service has confirmed that it can never be booked.

import {
  REPEAT_MS,
  button,
  call,
  confirm,
  draw,
  fill,
  find,
  h,
  isFinal,
  isPaymentDown,
  message,
  moment,
  notDone,
  pause,
  read,
  refresh,
  storageKey,
  storedKeys,
  t,
  tell,
  user,
  won,
  write,
} from '/common.js'
import { shopName, why } from '/reasons.js'

/** How long a payment is resent without asking: about as long as a customer waits at the till. */
const RESEND_MS = 30_000
/** How many payments are remembered after the person has seen their outcomes. */
const REMEMBERED_MAX = 200
/** The facts that can be added to a payment. `result` is the response that has told its outcome. */
const FACTS = ['isOverdue', 'isQueued', 'isWithdrawn', 'result', 'isSeen']

/** The key of the payment that was last confirmed in this tab. It stays on the screen after its outcome was seen. */
let currentKey
/** The requests that this tab is waiting for, each as a payment's state and key. */
const inFlight = new Set()
/** The keys of the payments that were confirmed in this tab. No other tab resends them. */
const confirmedHere = new Set()
let isSendingAll = false

// Storage

/** Returns the payment that is stored under `key`, with its facts and its state. */
function load(key) {
  const payment = { ...read(key), key }
  for (const fact of FACTS) payment[fact] = read(`${fact} ${key}`)
  return { ...payment, state: stateOf(payment) }
}

function stateOf({ key, result, isWithdrawn, isQueued, isOverdue, at }) {
  if (result) return 'finished'
  if (isWithdrawn) return 'withdrawing'
  if (isQueued) return 'queued'
  // The age is negative if the phone's clock was set back.
  const ageMs = Date.now() - at
  if (!isOverdue && ageMs >= 0 && ageMs < RESEND_MS) return 'sending'
  record(key, 'isOverdue')
  return 'undecided'
}

/** Adds a fact to a payment, unless the payment has that fact already. */
function record(key, fact, value = true) {
  if (!read(`${fact} ${key}`)) write(`${fact} ${key}`, value)
}

/** Returns the user's payments, oldest first. */
function payments() {
  const all = storedKeys('payment').map(load)
  return all.sort((one, other) => one.at - other.at)
}

const keyOf = (merchant, id) => storageKey('payment', `${merchant} ${id}`)
export const isUsed = (merchant, id) => Boolean(read(keyOf(merchant, id)))
export const openPayments = () => payments().filter(({ state }) => state !== 'finished')

function forgetOldPayments() {
  const seen = payments().filter(({ isSeen }) => isSeen)
  for (const { key } of seen.slice(0, -REMEMBERED_MAX)) {
    localStorage.removeItem(key)
    for (const fact of FACTS) localStorage.removeItem(`${fact} ${key}`)
  }
}

// Sending

/**
 * Stores a payment that the person has confirmed, and sends it while they wait at the till. Resolves to the response
 * that has told its outcome in that time, if there is one.
 */
export async function startPayment({ id, merchant, amount, name, isTemporary }) {
  const key = keyOf(merchant, id)
  confirmedHere.add(key)
  write(key, { id, wallet: user.number, merchant, amount, name, at: Date.now() })
  if (isTemporary) queue({ key })
  forgetOldPayments()
  currentKey = key
  tell(() => '')
  find('payments').firstElementChild?.scrollIntoView({ block: 'nearest' })

  await send(key)
  while (load(key).state === 'sending') {
    await pause(REPEAT_MS)
    await send(key)
  }
  const { result, isQueued, isWithdrawn } = load(key)
  // An outcome that the person has waited for needn't be dismissed.
  if (result && !isQueued && !isWithdrawn && !document.hidden) record(key, 'isSeen')
  draw()
  return result
}

/** Makes one request for each open payment, oldest first. */
export async function sendPayments() {
  if (isSendingAll) return
  isSendingAll = true
  try {
    for (const { key } of openPayments()) await send(key)
  } finally {
    isSendingAll = false
  }
}

/** Makes the request that the payment's state calls for, and stores the outcome if the response tells it. */
async function send(key) {
  const payment = load(key)
  const request = `${payment.state} ${key}`
  if (payment.state === 'finished' || inFlight.has(request)) return
  if (!user.isConfirmed || user.isDenied || payment.wallet !== user.number) return

  inFlight.add(request)
  const result = await requestOutcome(payment)
  inFlight.delete(request)
  if (!result) return
  record(key, 'result', result)
  draw()
  refresh()
}

/** Returns the service's response if it tells the payment's outcome. */
async function requestOutcome({ key, state, id, wallet, merchant, amount }) {
  const path = `/v1/payments/${id}`
  if (state === 'withdrawing') {
    const response = await call('POST', `${path}/withdraw`, { wallet, merchant })
    // A 400 means that the id or a number is malformed, so the payment can't be booked either.
    return [200, 400].includes(response.code) && response
  }
  if (state === 'undecided' || (state === 'sending' && !confirmedHere.has(key))) {
    // A lookup books nothing. It finds a payment that was booked, and whose response was lost.
    const response = await call('GET', `${path}?wallet=${wallet}&merchant=${merchant}`)
    return response.code === 200 && response.amount === amount && { ...response, isFoundLate: state === 'undecided' }
  }
  const response = await call('PUT', path, { wallet, merchant, amount })
  return isFinal(response) && response
}

// Choices

export const payLaterLabel = () => t('복구되면 결제', 'Pay when the service is back')

/** Stores the person's choice, which is `isQueued` or `isWithdrawn`, and acts on it. */
function decide(key, choice) {
  record(key, choice)
  navigator.storage?.persist?.()
  draw()
  send(key)
}

const queue = ({ key }) => decide(key, 'isQueued')

async function withdraw({ key, merchant, name, amount }) {
  const text = t(
    '아직 결제되지 않았다면 앞으로도 결제되지 않습니다. 물건을 받았다면 다른 방법으로 값을 치러야 합니다.',
    'This stops the payment unless it has already gone through. If you have the goods, pay the shop another way.',
  )
  const isConfirmed = await confirm(
    t('이 결제를 철회할까요?', 'Withdraw this payment?'),
    t('결제 철회', 'Withdraw the payment'),
    h('small', shopName(merchant, name)),
    h('p.sum', won(amount)),
    h('p', text),
  )
  if (isConfirmed) decide(key, 'isWithdrawn')
}

function dismiss({ key }) {
  record(key, 'isSeen')
  if (key === currentKey) currentKey = undefined
  draw()
}

// Messages

/** Returns the tone, the title, the text and the buttons of the message about a payment. */
function describe(payment) {
  const choice = (label, choose) => button(label, () => choose(payment), { value: payment.key })
  const withdrawal = choice(t('철회', 'Withdraw'), withdraw)
  switch (payment.state) {
    case 'sending':
      return {
        title: t('결과 확인 중', 'Waiting for the outcome'),
        text: t('다시 하지 않아도 됩니다. 한 번만 처리됩니다.', 'No need to try again. It will only be processed once.'),
        buttons: withdrawal,
      }
    case 'undecided':
      return {
        title: t('결제 여부 미확인', 'Outcome not known'),
        text: t(
          '이미 결제되었을 수도 있습니다. 선택하기 전에는 다시 보내지 않습니다. 다른 방법으로 냈다면 철회하세요.',
          'It may have gone through. It won’t be resent unless you choose to pay. Withdraw it if you paid another way.',
        ),
        buttons: [choice(isPaymentDown() ? payLaterLabel() : t('지금 결제', 'Pay now'), queue), withdrawal],
      }
    case 'queued':
      return {
        title: t('전송 대기', 'Waiting to be sent'),
        text: t(
          '복구된 뒤 이 페이지가 열려 있을 때 결제됩니다. 다른 방법으로 냈다면 철회하세요.',
          'It will be sent when the service is back and this page is open. Withdraw it if you paid another way.',
        ),
        buttons: withdrawal,
      }
    case 'withdrawing':
      return {
        title: t('철회 확인 중', 'Withdrawal not confirmed yet'),
        text: t(
          '이 결제는 다시 보내지 않습니다. 이미 결제되었는지는 복구된 뒤 여기에 표시됩니다.',
          'It won’t be sent again. When the service is back, this page will show whether it had already gone through.',
        ),
      }
    case 'finished':
      return { ...describeOutcome(payment), buttons: !payment.isSeen && choice(t('확인', 'Dismiss'), dismiss) }
  }
}

function describeOutcome({ result, isWithdrawn, isQueued }) {
  const isBooked = result.status === 'paid' || result.status === 'held'
  const advice = t(
    '다른 방법으로도 냈다면 가맹점에 취소를 요청하세요.',
    'If you also paid another way, ask the shop to cancel this payment.',
  )
  if (isWithdrawn && isBooked) {
    return { tone: 'bad', title: t('이미 결제되어 철회되지 않았습니다', 'Already paid, not withdrawn'), text: advice }
  }
  if (isWithdrawn && result.status === 'cancelled') {
    const text = t('이 금액은 지갑에서 빠져나가지 않습니다.', 'Your wallet won’t be charged.')
    return { tone: '', title: t('철회했습니다', 'Withdrawn'), text }
  }
  if (isBooked) return { tone: 'well', title: t('결제했습니다', 'Paid'), text: result.isFoundLate && advice }
  // A repetition reports the present state, which may be `cancelled`.
  const reason = result.code === 409 ? 'sale_used' : (result.reason ?? result.status)
  const isOwed = isQueued && !isWithdrawn && result.status !== 'cancelled'
  const debt = t('가맹점에 다른 방법으로 값을 치러 주세요.', 'Pay the shop another way.')
  const text = `${why(reason) ?? notDone()}. ${isOwed ? debt : ''}`
  return { tone: 'bad', title: t('결제되지 않았습니다', 'Not paid'), text }
}

function paymentMessage(payment) {
  const { merchant, name, at, result } = payment
  // If the id was used before, the service reports the amount that was booked under it.
  const amount = result?.amount ?? payment.amount
  const { tone = 'held', title, text, buttons } = describe(payment)
  const details = h('small', `${shopName(merchant, name)} · ${moment(at)}`)
  return message(tone, `${title}: ${won(amount)}`, details, text, buttons && h('div.actions', buttons))
}

/** Shows the open payments and the outcomes that the person hasn't seen, newest first. */
export function drawPayments() {
  const shown = payments().filter(({ isSeen, key }) => !isSeen || key === currentKey)
  fill('payments', !user.isDenied && shown.reverse().map(paymentMessage))
}
