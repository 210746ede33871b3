// The page of a person: balance, paying, buying, vouchers with their refunds, and history.
//
// The code that a merchant shows is this page's address with `?merchant=12&amount=3000&sale=ID`. The sale's id
// becomes the payment's id, by which the shop recognises the payment.
//
// From `common.js`: `t(ko, en)` chooses a text, `h` creates an element, and `fill` replaces an element's children. Both
// leave out children that are false.

import {
  TILL_MS,
  account,
  asOf,
  button,
  call,
  confirm,
  day,
  draw,
  drawHistory,
  facts,
  fill,
  find,
  h,
  loadTerms,
  message,
  newId,
  onSubmit,
  read,
  remark,
  service,
  start,
  storageKey,
  sum,
  t,
  tell,
  user,
  won,
  write,
} from '/common.js'
import { isUsed, openOperations, operations, recordReversals, sendOperations } from '/operations.js'
import { drawOperations, isPayLaterOffered, payLaterLabel, startOperation } from '/outcomes.js'
import { noAccount, refundRule, shopName, why } from '/reasons.js'

let tab = 'pay'
/** The response about the merchant whose number is in the form. */
let shop = {}
/** The `merchant` and the `id` of the sale whose code has filled the form. */
let scanned
/** The response with the wallet's vouchers. */
let vouchers = {}
/** The balance for which the vouchers were last requested. */
let vouchersAskedFor

// Paying

/** Looks up a shop, and shows its name if its number is still in the form. Returns the response. */
async function lookUpShop(number) {
  const found = /^\d+$/.test(number) ? await call('GET', `/v1/merchants/${number}`, undefined, TILL_MS) : {}
  if (find('pay').elements.merchant.value === number) shop = found
  draw()
  return found
}

/** Fills the form from a shop's code in the page's address. Paying still takes a tap and a confirmation. */
function readCode() {
  const { merchant = '', amount = '', sale } = Object.fromEntries(new URLSearchParams(location.search))
  // The id becomes part of a request's path, so only a plain number is accepted.
  if (sale !== undefined && !/^[1-9]\d{0,37}$/.test(sale)) return
  refill('pay', { merchant, amount })
  if (sale) scanned = { merchant, id: sale }
  // Waiting payments must not push the form off the screen.
  if (merchant) find('forms').after(find('payments'))
}

/** Returns what the user must know before they agree to a temporary payment. */
function temporaryTerms(amount) {
  const { balance } = account
  const waiting = openOperations('payment').filter(({ state }) => state !== 'withdrawing')
  const isShort = balance && sum([...waiting, { amount }]) > BigInt(balance.balance)
  const lastKnown = balance ? [won(balance.balance), h('small', asOf(balance.at))] : t('알 수 없음', 'Unknown')
  const figures = facts(
    [t('마지막으로 확인한 잔액', 'Last known balance'), lastKnown],
    waiting.length > 0 && [t('대기 중인 결제', 'Pending payments'), won(sum(waiting))],
  )
  const terms = t(
    '결제가 원활하지 않습니다. 로그인 상태를 유지한 채 복구된 뒤 이 페이지를 열면 다시 묻지 않고 결제합니다. ' +
      '금액이 확보되지 않아 위험은 가맹점이 부담하므로, 가맹점이 거절하거나 보증금을 요청할 수 있습니다.',
    'Payments are disrupted. Stay signed in, and open this page when the service is back: the payment will be sent ' +
      'automatically. Nothing is reserved, so the shop bears the risk and may decline or ask for a deposit.',
  )
  return [
    h('dl', figures),
    isShort && h('p.warning', t('잔액이 부족해 거절될 수 있습니다.', 'Your balance may be too low for this payment.')),
    h('p', terms),
  ]
}

/** Lets the user confirm the shop and the amount, and then starts the payment. */
async function pay({ merchant, amount }) {
  const wallet = user.number
  const { code, name } = await lookUpShop(merchant)
  if (code === 404) return tell(() => message('bad', why('no_such_merchant'), shopName(merchant)))
  const isScanned = scanned?.merchant === merchant
  const id = isScanned ? scanned.id : newId()
  const isTemporary = isPayLaterOffered()
  const noName = t(
    '지금은 가맹점 이름을 확인할 수 없습니다. 번호가 맞는지 확인하세요.',
    'The shop’s name can’t be loaded right now. Double-check the shop number.',
  )
  const duplicate = t(
    '이 가맹점에 아직 끝나지 않은 결제가 있습니다. 같은 물건값을 두 번 내지 않도록 확인하세요.',
    'Another payment to this shop is still pending. Make sure you don’t pay for the same goods twice.',
  )
  const isConfirmed = await confirm(
    shopName(merchant, name),
    isTemporary ? payLaterLabel() : t(`${won(amount)} 결제`, `Pay ${won(amount)}`),
    h('small', t(`가맹점 번호 ${merchant}`, `Shop number ${merchant}`)),
    h('p.sum', won(amount)),
    code !== 200 && h('p', noName),
    openOperations('payment').some((payment) => payment.merchant === merchant) && h('p.warning', duplicate),
    ...(isTemporary ? temporaryTerms(amount) : []),
  )
  if (!isConfirmed || wallet !== user.number) return

  // A reload doesn't offer the same payment again.
  history.replaceState(null, '', '/')
  find('pay').reset()
  shop = {}
  scanned = undefined
  // A shop can show an old id with another amount, and a code can be open in two tabs.
  if (isUsed(merchant, id)) return tell(() => message('bad', t('다시 결제하지 않았습니다', 'Not sent'), why('sale_used')))
  startOperation({ kind: 'payment', id, merchant, amount, name, isScanned }, isTemporary).then((result) => {
    // A refusal is final for its id, so a sale needs a new code.
    if (result?.reason && !isScanned) refill('pay', { merchant, amount })
  })
}

/** Puts the values of a refused operation back into its form, so that the user can correct them. */
function refill(form, values) {
  for (const input of find(form).querySelectorAll('input')) input.value ||= values[input.name]
}

// Buying

const discountOf = (amount) => (BigInt(amount) * BigInt(service.terms.discount_percent)) / 100n

/** Returns an element with the discount and the price of a purchase, or with the terms while the amount is invalid. */
function quote(amount) {
  if (!service.terms) return ''
  const { discount_percent: percent, purchase_minimum: minimum, purchase_limit: limit, valid_until } = service.terms
  if (!/^\d+$/.test(amount) || BigInt(amount) < BigInt(minimum)) {
    return h(
      'small',
      t(
        `${percent}% 할인 · ${won(minimum)}부터, 월 ${won(limit)}까지`,
        `${percent}% off · from ${won(minimum)}, up to ${won(limit)} a month`,
      ),
    )
  }
  const discount = discountOf(amount)
  return h(
    'dl',
    facts(
      [t(`할인 ${percent}%`, `Discount, ${percent}%`), won(-discount)],
      [t('계좌에서 출금', 'From your bank account'), won(BigInt(amount) - discount)],
      [t('유효기간', 'Valid until'), day(valid_until)],
    ),
  )
}

/** Lets the user confirm the price under the newest terms, and then starts the purchase. */
async function buy({ amount }) {
  const wallet = user.number
  await loadTerms()
  if (!service.terms) {
    return tell(() => message('bad', t('지금은 가격을 확인할 수 없습니다', 'The price can’t be loaded right now')))
  }
  if (BigInt(amount) < BigInt(service.terms.purchase_minimum)) {
    return tell(() => message('bad', why('purchase_minimum')))
  }
  // The terms can be reloaded while the dialog is open, so the price is fixed now.
  const price = String(BigInt(amount) - discountOf(amount))
  const duplicate = t(
    '아직 결과를 모르는 구매가 있습니다. 두 번 구매하지 않도록 확인하세요.',
    'The outcome of another purchase isn’t known yet. Make sure you don’t buy twice.',
  )
  const isConfirmed = await confirm(
    t(`상품권 ${won(amount)}을 구매할까요?`, `Buy ${won(amount)} in vouchers?`),
    t('구매', 'Buy'),
    quote(amount),
    openOperations('purchase').length > 0 && h('p.warning', duplicate),
  )
  if (!isConfirmed || wallet !== user.number) return draw()

  find('buy').reset()
  startOperation({ kind: 'purchase', id: newId(), amount, price }).then(async (result) => {
    if (result?.reason) refill('buy', { amount })
    if (result?.reason === 'price_increased') await loadTerms()
    draw()
  })
}

// Vouchers

/** Loads the wallet's vouchers. The call is costly, so it is made only if the balance has changed. */
async function loadVouchers() {
  const balance = account.balance && ['balance', 'held', 'arriving'].map((field) => account.balance[field]).join()
  if (balance === vouchersAskedFor || account.isRestored) return
  const key = storageKey('vouchers')
  vouchersAskedFor = balance
  const found = balance ? await call('GET', `/v1/wallets/${user.number}/vouchers`) : {}
  if (balance !== vouchersAskedFor || key !== storageKey('vouchers')) return
  vouchers = { ...found, hasFailed: Boolean(balance) && found.code !== 200 }
  if (found.code === 200) write(key, { vouchers: found.vouchers, at: Date.now() - found.age_ms })
  draw()
}

function reloadVouchers() {
  vouchersAskedFor = undefined
  loadVouchers()
}

/** Lets the user confirm what a voucher's refund pays, and then starts the refund. */
async function refund({ purchase, rest, refund: amount }) {
  const wallet = user.number
  const isConfirmed = await confirm(
    t('이 상품권을 환불할까요?', 'Refund this voucher?'),
    t(`${won(amount)} 환불`, `Refund ${won(amount)}`),
    h(
      'dl',
      facts(
        [t('남은 금액', 'Left on the voucher'), won(rest)],
        [t('할인받은 금액 반환', 'Discount returned'), won(BigInt(amount) - BigInt(rest))],
        [t('계좌로 입금', 'To your bank account'), won(amount)],
      ),
    ),
    h(
      'p.quiet',
      t('환불해도 이번 달 구매 한도는 돌아오지 않습니다.', 'A refund doesn’t restore your monthly purchase limit.'),
    ),
  )
  if (!isConfirmed || wallet !== user.number) return

  // The service knows a refund by its purchase. This id only tells the page's attempts apart.
  const result = await startOperation({ kind: 'refund', id: newId(), purchase, rest, amount })
  if (result?.reason) reloadVouchers()
}

const voucherFacts = ({ amount, rest, valid_until }) => [
  h('strong', won(rest)),
  rest !== amount && ` / ${won(amount)}`,
  valid_until && h('small', t(`${day(valid_until)}까지`, `Valid until ${day(valid_until)}`)),
]

/** Creates the lines of the vouchers as they were last loaded, with that time and without refunds. */
function lastKnownVouchers() {
  const last = read(storageKey('vouchers'))
  return last && [...last.vouchers.map((voucher) => h('li', h('div', voucherFacts(voucher)))), remark(asOf(last.at))]
}

/** Creates a voucher's line, with a button for its refund or the reason why there is none. */
function voucherLine(voucher) {
  const { purchase, refund: refundable, refund_refusal } = voucher
  const refusal = purchase
    ? (why(refund_refusal) ?? refundRule())
    : t('구매한 상품권이 아니어서 환불되지 않습니다', 'Not refundable, as it wasn’t purchased')
  return h(
    'li',
    h('div', voucherFacts(voucher), !refundable && h('small', refusal)),
    refundable &&
      button(t(`${won(refundable)} 환불`, `Refund ${won(refundable)}`), () => refund(voucher), {
        value: purchase,
        disabled: openOperations('refund').some((open) => open.purchase === purchase),
      }),
  )
}

// The page

/** Returns the title and the detail of a line of the history. */
function describe({ kind, merchant, subsidy }) {
  const names = {
    purchase: t('구매', 'Purchase'),
    payment: t('결제', 'Payment'),
    held: t('카드 결제 대기', 'Held for a card payment'),
    return: t('결제 취소', 'Payment returned'),
    refund: t('환불', 'Refund'),
    discount_returned: t('할인 반환', 'Discount returned'),
    compensation: t('지원금', 'Compensation'),
    expiry: t('유효기간 만료', 'Expired'),
    opening_balance: t('이전 잔액', 'Opening balance'),
    correction: t('정정', 'Correction'),
  }
  const name = names[kind] ?? kind
  if (merchant) return { title: shopName(merchant.number, merchant.name), detail: kind !== 'payment' && name }
  return { title: name, detail: subsidy && t(`${won(subsidy)} 할인`, `${won(subsidy)} discount`) }
}

/** Shows the balance, the chosen form, the payments, the vouchers and the history. */
function drawPage() {
  const { balance } = account
  const hasNoWallet = account.age === noAccount
  const open = [
    ['held', t('카드 결제 대기', 'Held for card payments')],
    ['arriving', t('구매 처리 중', 'Purchases in progress')],
  ]
  fill('number', t(`지갑 ${user.number}`, `Wallet ${user.number}`))
  fill('balance', balance ? won(balance.balance) : hasNoWallet && won(0))
  fill(
    'open',
    balance &&
      open
        .filter(([field]) => balance[field] !== '0')
        .map(([field, name]) => `${name} ${won(balance[field])}`)
        .join(' · '),
  )

  for (const choice of document.querySelectorAll('.tabs button')) {
    choice.setAttribute('aria-pressed', choice.value === tab)
    find(choice.value).hidden = choice.value !== tab
  }
  const sending = operations().filter(({ state }) => state === 'sending')
  find('buy').querySelector('button').disabled = sending.some(({ kind }) => kind === 'purchase')
  find('pay').querySelector('button').disabled = sending.some(({ kind }) => kind === 'payment')
  drawOperations()
  fill('shop', shop.code === 404 ? why('no_such_merchant') : shop.name && h('strong', shop.name))
  fill('quote', quote(find('buy').elements.amount.value))

  const isEmpty = hasNoWallet || (balance && vouchers.vouchers?.length === 0)
  fill(
    'vouchers',
    balance && vouchers.vouchers?.map(voucherLine),
    balance && (account.isRestored || vouchers.hasFailed) && lastKnownVouchers(),
    isEmpty && remark(t('남은 상품권이 없습니다', 'You have no vouchers')),
    balance &&
      vouchers.hasFailed &&
      h(
        'li',
        h('small', t('지금은 목록을 불러올 수 없습니다', 'The list can’t be loaded right now')),
        button(t('다시 시도', 'Try again'), reloadVouchers),
      ),
  )
  drawHistory(describe)
}

/** Returns the advice for an outage of payments. It names paper only while paper works. */
function otherWaysToPay() {
  const now =
    service.status?.paper === 'ok'
      ? t('지류 상품권이나 현금으로 결제하세요.', 'Pay with paper vouchers or in cash.')
      : t('현금으로 결제하세요.', 'Pay in cash.')
  const later = t(
    '가맹점이 동의하면 가맹점의 QR 코드를 찍고 복구된 뒤에 결제할 수도 있습니다.',
    'If the shop agrees, you can also scan its QR code now and pay when the service is back.',
  )
  return `${now} ${later}`
}

const advice = () => ({
  payment: otherWaysToPay(),
  paper: t('임시 접수 여부는 가맹점이 정합니다.', 'Each shop decides whether to accept them provisionally.'),
  purchase: t('나중에 다시 시도하세요.', 'Try again later.'),
  inquiry: t('잔액과 내역이 최신이 아닐 수 있습니다.', 'Balance and history may be out of date.'),
  unreachable: `${t('인터넷 연결을 확인하세요.', 'Check your connection.')} ${otherWaysToPay()}`,
})

const { merchant } = find('pay').elements
readCode()
for (const choice of document.querySelectorAll('.tabs button')) {
  choice.onclick = () => {
    tab = choice.value
    draw()
  }
}
merchant.oninput = () => {
  shop = {}
  draw()
}
merchant.onchange = () => lookUpShop(merchant.value)
find('buy').oninput = draw
onSubmit('pay', pay)
onSubmit('buy', buy)
start({
  role: 'person',
  paths: (number) => ({ balance: `/v1/wallets/${number}`, history: `/v1/wallets/${number}/transactions?limit=50` }),
  entered: () => {
    vouchers = {}
    vouchersAskedFor = undefined
    lookUpShop(merchant.value)
  },
  refreshed: () => {
    recordReversals()
    sendOperations()
    loadVouchers()
  },
  draw: drawPage,
  noAccount,
  advice,
})
