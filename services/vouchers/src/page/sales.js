// A shop's digital sales: shows a sale's QR code, and watches for its payment, also across an outage.
//
// The code names the shop, the amount and a new sale id, and needs no network. The customer's page pays under that id.
//
//   "Show QR code" ──► open ── "Accept provisionally" ──► open, within `offline_cap`
//
// An open sale ends with a `result`: `paid`, `failed`, `cash` or `discarded`. It is still watched after that, because a
// payment that waits on a customer's phone can arrive at any time.
//
// Invariants
// * A sale is paid only if the service reports one payment under its id that has the status `paid` and covers the whole
//   amount. The customer can change the amount and the method, so nothing else counts.
// * Any other payment under a sale's id is shown, and can be cancelled.
// * A payment that was typed in has an id of its own, and may be another customer's. It is shown with each open sale of
//   its amount, and never closes one.

import {
  account,
  button,
  call,
  change,
  confirm,
  draw,
  fill,
  find,
  h,
  historyLines,
  isDisrupted,
  message,
  moment,
  newId,
  onSubmit,
  paymentNumber,
  read,
  refresh,
  service,
  storageKey,
  stored,
  t,
  time,
  user,
  won,
  write,
} from '/common.js'
import { allowance, limitObstacle } from '/allowance.js'
import { generate } from '/lean-qr.js'
import { isBusy } from '/shop-requests.js'

/** How many closed sales are remembered, to recognise a late or a second payment. */
const REMEMBERED_MAX = 500
/** The least time between two lookups of a sale whose payment isn't expected. Each lookup needs a quorum. */
const RECHECK_MS = 60_000

/** The key of the sale whose code is on the screen. */
let shownKey
/** The keys of the sales that this tab is looking up. */
const lookingUp = new Set()
/** The lines of the shop's history that have caused a lookup, each as `kind wallet id`. */
const noticedLines = new Set()
let isWatching = false

// Sales

/** Returns the payments under a sale's id that haven't been cancelled. */
const standing = ({ payments }) => payments.filter(({ status }) => status !== 'cancelled')
const covers = (payment, sale) => payment.status === 'paid' && BigInt(payment.amount) >= BigInt(sale.amount)

/** Returns the payment that has paid the sale, which is the earliest that covers it. */
function settlement(sale) {
  if (sale.result !== 'paid') return
  const full = sale.payments.filter((payment) => covers(payment, sale))
  return full.sort((one, other) => Number(BigInt(one.at) - BigInt(other.at)))[0]
}

function surplus(sale) {
  const settling = settlement(sale)
  return standing(sale).filter((payment) => payment !== settling)
}

/** Returns the payments of a sale's amount that have arrived since the sale began, without a code of this phone. */
function paymentsWithoutCode(sale) {
  const isReturned = ({ id, wallet }) => historyLines('return').some((line) => line.id === id && line.wallet === wallet)
  return historyLines('payment')
    .filter(({ amount, at }) => amount === sale.amount && BigInt(at) >= BigInt(sale.at) * 1_000_000n)
    .filter((payment) => !read(storageKey('sale', payment.id)) && !isReturned(payment))
}

/** Returns whether a sale is open, or has a failure or a payment that the shop hasn't seen. */
function needsAttention(sale) {
  if (!sale.result || (sale.result === 'failed' && !sale.isDismissed)) return true
  return standing(sale).some(({ wallet }) => !sale.seenWallets.includes(wallet))
}

function createSale(amount) {
  // An ordinary sale that was paid on the screen needn't be dismissed.
  const previous = shownKey && read(shownKey)
  if (previous?.result && !previous.isProvisional && surplus(previous).length === 0) {
    dismiss({ ...previous, key: shownKey })
  }
  const closed = stored('sale').filter((sale) => !needsAttention(sale))
  for (const { key } of closed.slice(0, -REMEMBERED_MAX)) localStorage.removeItem(key)

  const id = newId()
  const key = storageKey('sale', id)
  write(key, { id, merchant: user.number, amount, at: Date.now(), checkedAt: 0, payments: [], seenWallets: [] })
  find('ask').reset()
  showCode({ key })
}

// Watching for payments

/** Loads and stores the payments under a sale's id. Resolves to whether the service has responded with them. */
export async function lookUpSale(id) {
  const key = storageKey('sale', id)
  if (!read(key) || lookingUp.has(key)) return false
  lookingUp.add(key)
  const found = await call('GET', `/v1/merchants/${user.number}/sales/${id}`)
  lookingUp.delete(key)

  // The shop or another tab may have closed the sale during the call.
  const sale = read(key)
  if (!found.payments || !sale) return false
  change(key, { payments: found.payments, hasMore: found.has_more, checkedAt: Date.now(), result: resultOf(sale, found) })
  draw()
  return true
}

/** Returns a sale's result after a lookup. A failure isn't final, because another wallet can still pay. */
function resultOf(sale, found) {
  if (sale.result && sale.result !== 'failed') return sale.result
  if (found.payments.some((payment) => covers(payment, sale))) return 'paid'
  return found.has_withdrawal ? 'failed' : undefined
}

/**
 * Looks up each sale that has a new line in the shop's history. A payment may have left the newest page of the history
 * unseen, so this also looks up one provisional sale and one other sale, in rotation.
 */
export async function watchSales() {
  if (isWatching) return
  isWatching = true
  try {
    for (const { kind, wallet, id } of account.history?.transactions ?? []) {
      const line = `${kind} ${wallet} ${id}`
      if (!noticedLines.has(line) && (await lookUpSale(id))) noticedLines.add(line)
    }
    const sales = stored('sale').sort((one, other) => one.checkedAt - other.checkedAt)
    const provisional = sales.find(({ isProvisional, result }) => isProvisional && !result)
    const other = sales.find((sale) => sale !== provisional && Date.now() - sale.checkedAt > RECHECK_MS)
    for (const sale of [provisional, other].filter(Boolean)) await lookUpSale(sale.id)
  } finally {
    isWatching = false
  }
}

/** Looks up the sale whose code is on the screen, while its customer waits at the till. */
export async function watchShownSale() {
  const sale = shownKey && read(shownKey)
  if (!sale || sale.result || document.hidden) return
  await lookUpSale(sale.id)
  if (shownKey && read(shownKey)?.result) refresh()
}

// Choices

function showCode({ key }) {
  shownKey = key
  draw()
  find('sale').scrollIntoView({ block: 'nearest' })
}

function accept(sale) {
  // Another tab may have used up the limit since the button was drawn.
  if (!limitObstacle(sale)) change(sale.key, { isProvisional: true })
  navigator.storage?.persist?.()
  draw()
}

const cashLabel = () => t('현금으로 정산', 'Settled in cash')
const discardLabel = () => t('판매 취소', 'Discard')

/** Lets the user confirm, and then closes a sale that isn't paid by voucher. `result` is `cash` or `discarded`. */
async function close({ key, amount }, result) {
  const question =
    result === 'cash'
      ? t('보증금이 아닌 대금으로 현금을 받았나요?', 'Did you take the cash as payment rather than as a deposit?')
      : t('이 판매를 취소할까요?', 'Discard this sale?')
  const text = t(
    '고객에게 대기 중인 결제를 철회하도록 안내하세요. 그래도 결제가 들어오면 이 페이지에서 취소할 수 있습니다.',
    'Ask the customer to withdraw any pending payment. If it arrives anyway, you can cancel it on this page.',
  )
  const label = result === 'cash' ? cashLabel() : discardLabel()
  if (!(await confirm(question, label, h('p.sum', won(amount)), h('p', text)))) return
  change(key, { result, seenWallets: [] })
  if (key === shownKey) shownKey = undefined
  draw()
}

function dismiss(sale) {
  change(sale.key, { isDismissed: true, seenWallets: standing(sale).map(({ wallet }) => wallet) })
  if (sale.key === shownKey) shownKey = undefined
  draw()
}

// Messages

/** Creates a sale's QR code, and a link to the same address for a customer who can't scan it. */
function qrCode({ merchant, amount, id }) {
  const href = `${location.origin}/?${new URLSearchParams({ merchant, amount, sale: id })}`
  const canvas = h('canvas')
  canvas.setAttribute('role', 'img')
  canvas.setAttribute('aria-label', t('결제 QR 코드', 'QR code for the payment'))
  generate(href).toCanvas(canvas, { on: [0, 0, 0], off: [255, 255, 255] })
  return h('div.code', canvas, Object.assign(h('a', t('결제 링크', 'Payment link')), { href, target: '_blank' }))
}

/** Returns the tone, the title and the text of the message about an open sale. */
function describeOpen(sale) {
  const numbers = paymentsWithoutCode(sale).map((payment) => h('p', h('b', paymentNumber(payment))))
  if (numbers.length > 0) {
    const advice = t(
      '고객의 화면에 같은 결제 번호가 있으면 이미 결제된 것입니다. 다시 받지 말고 ‘판매 취소’로 이 코드를 닫으세요. 결제는 유지됩니다.',
      'If your customer’s page shows the same number, they have paid. Then discard this sale: you keep the payment.',
    )
    return ['held', t('코드 없이 들어온 결제 있음', 'Payment received without this code'), ...numbers, advice]
  }
  const risk = t(
    '금액이 확보되지 않으므로 결제가 들어오지 않으면 가맹점의 손실입니다. 현금을 보증금으로 받아 둘 수 있습니다.',
    'Nothing is reserved, so you bear the loss if the payment never arrives. You can take a cash deposit.',
  )
  if (sale.isProvisional) return ['held', t('미확정', 'Not confirmed'), risk]
  if (isDisrupted('payment')) {
    return ['held', t('지금은 확인할 수 없음', 'Can’t be confirmed right now'), limitObstacle(sale) ?? risk]
  }
  const warning = t('고객의 화면이 아니라 이 화면에서 결제를 확인하세요.', 'Trust this screen, not the customer’s.')
  return ['', t('결제 대기', 'Waiting for payment'), warning]
}

/** Returns the tone, the title and the text of the message about a closed sale. */
function describeClosed(sale) {
  const advice = t('아래 결제를 취소해 고객에게 돌려주세요.', 'Cancel the payment below to return it to the customer.')
  if (sale.result === 'cash') return ['bad', t('현금 정산 후 결제도 들어옴', 'Settled in cash, but also paid'), advice]
  if (sale.result === 'discarded') return ['bad', t('취소한 판매에 결제가 들어옴', 'Discarded, but paid'), advice]
  if (sale.result === 'failed') {
    const text = t(
      '이 코드의 결제가 거절되었거나 철회되었습니다. 고객에게 확인한 뒤 보증금으로 정산하거나 새 코드를 보여 주세요.',
      'A payment for this code was refused or withdrawn. Check with the customer. Keep the deposit, or show a new code.',
    )
    return ['bad', t('결제 실패', 'Payment failed'), text]
  }
  const payment = settlement(sale)
  if (!payment) return ['bad', t('결제 취소됨', 'Payment cancelled')]

  const deposit = sale.isProvisional && t('보증금을 받았다면 돌려주세요.', 'Return the deposit, if you took one.')
  if (surplus(sale).length > 0) return ['bad', t('중복 결제', 'Paid more than once'), advice, deposit]
  const excess = t(`고객이 ${won(payment.amount)}을 결제했습니다.`, `The customer has paid ${won(payment.amount)}.`)
  const number = h('small', paymentNumber({ ...payment, id: sale.id }))
  return ['well', t('결제 완료', 'Paid'), number, payment.amount !== sale.amount && excess, deposit]
}

/** Creates the line of a payment that doesn't settle its sale, with the button that cancels it. */
function surplusLine(sale, payment, cancel) {
  const { wallet, status, amount, at } = payment
  const isPartial = status === 'paid' && !covers(payment, sale)
  const onclick = () => cancel({ ...payment, id: sale.id })
  return h(
    'li',
    h(
      'div',
      h('strong', won(amount)),
      status === 'held' && h('small', t('카드 승인, 아직 미결제', 'Card hold, not paid yet')),
      isPartial && h('small', t('판매 금액보다 적음', 'Less than the sale amount')),
      h('small', time(at)),
      h('small', paymentNumber({ id: sale.id, wallet })),
    ),
    button(t('취소', 'Cancel'), onclick, { value: `${wallet} ${sale.id}`, disabled: isBusy() }),
  )
}

function saleButtons(sale) {
  const choice = (label, choose, className = '') => button(label, () => choose(sale), { className, value: sale.key })
  if (sale.result) return [choice(t('확인', 'Dismiss'), dismiss)]
  const mayAccept = isDisrupted('payment') && !sale.isProvisional && !limitObstacle(sale)
  return [
    mayAccept && choice(t('임시 접수', 'Accept provisionally'), accept, 'primary'),
    sale.key !== shownKey && choice(t('QR 코드', 'QR code'), showCode),
    choice(cashLabel(), () => close(sale, 'cash')),
    choice(discardLabel(), () => close(sale, 'discarded')),
  ]
}

function saleMessage(sale, cancel) {
  const [tone, title, ...texts] = sale.result ? describeClosed(sale) : describeOpen(sale)
  const lines = surplus(sale).map((payment) => surplusLine(sale, payment, cancel))
  return message(
    tone,
    `${title}: ${won(sale.amount)}`,
    h('small', moment(sale.at)),
    sale.key === shownKey && !sale.result && qrCode(sale),
    ...texts,
    lines.length > 0 && h('ul.lines', lines),
    sale.hasMore && t('나머지 결제는 최근 거래에서 확인하세요.', 'See your recent sales for more payments.'),
    h('div.actions', saleButtons(sale)),
  )
}

/** Shows the sale at the till, and the other sales that need attention. `cancel` starts the cancel of a payment. */
export function drawSales(cancel) {
  const sales = stored('sale')
  // Another tab may have closed the sale without a payment.
  const shown = sales.find((sale) => sale.key === shownKey && (sale.result === 'paid' || needsAttention(sale)))
  const listed = sales.filter((sale) => sale !== shown && needsAttention(sale))
  const messages = listed.reverse().map((sale) => saleMessage(sale, cancel))
  const hasProvisional = sales.some(({ isProvisional, result }) => isProvisional && !result)
  fill('sale', shown && saleMessage(shown, cancel))
  fill('sales', messages, hasProvisional && h('small.hint', allowance()))
  find('ask').elements.amount.min = service.terms?.payment_minimum ?? 1
}

// A number field also accepts spellings such as `03000` and `3e3`.
onSubmit('ask', ({ amount }) => createSale(String(Number(amount))))
