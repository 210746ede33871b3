// The page of a person: balance, paying, buying, vouchers with their refunds, and history.
//
// The code that a merchant shows is this page's address with `?merchant=12&amount=3000`.
//
// From `common.js`: `t(ko, en)` chooses a text, `h` creates an element, and `fill` replaces an element's children. Both
// leave out children that are false. `submit` stores an operation, and sends it until its outcome is known.

import {
  TILL_MS,
  account,
  button,
  call,
  confirm,
  day,
  deny,
  draw,
  drawHistory,
  facts,
  fill,
  find,
  h,
  isBusy,
  isDenied,
  loadTerms,
  message,
  newId,
  notDone,
  onSubmit,
  remark,
  service,
  start,
  submit,
  t,
  tell,
  user,
  won,
} from '/common.js'
import { drawPayments, openPayments, sendPayments, startPayment } from '/payments.js'
import { noAccount, refundRule, shopName, why } from '/reasons.js'

let tab = 'pay'
/** The response about the merchant whose number is in the form. */
let shop = {}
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

/** Lets the user confirm the shop and the amount, and then submits the payment. */
async function pay({ merchant, amount }) {
  const { code, name } = await lookUpShop(merchant)
  if (code === 404) return tell(() => message('bad', why('no_such_merchant'), shopName(merchant)))
  const isConfirmed = await confirm(
    shopName(merchant, name),
    t(`${won(amount)} 결제`, `Pay ${won(amount)}`),
    h('small', t(`가맹점 번호 ${merchant}`, `Shop number ${merchant}`)),
    h('p.sum', won(amount)),
    code !== 200 &&
      h(
        'p',
        t(
          '지금은 가맹점 이름을 확인할 수 없습니다. 번호가 맞는지 확인하세요.',
          'The shop’s name can’t be looked up now. Make sure of its number.',
        ),
      ),
  )
  if (!isConfirmed) return

  // A reload doesn't offer the same payment again.
  history.replaceState(null, '', '/')
  find('pay').reset()
  shop = {}
  const result = await startPayment({ id: newId(), merchant, amount, name })
  if (result?.reason) refill('pay', { merchant, amount })
}

/** Puts the values of a refused operation back into its form, so that the user can correct them. */
function refill(form, values) {
  for (const input of find(form).querySelectorAll('input')) input.value ||= values[input.name]
}

// Buying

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
  const discount = (BigInt(amount) * BigInt(percent)) / 100n
  return h(
    'dl',
    facts(
      [t(`할인 ${percent}%`, `Discount, ${percent}%`), won(-discount)],
      [t('계좌에서 출금', 'From your bank account'), won(BigInt(amount) - discount)],
      [t('유효기간', 'Valid until'), day(valid_until)],
    ),
  )
}

/** Lets the user confirm the price under the newest terms, and then submits the purchase. */
async function buy({ amount }) {
  await loadTerms()
  if (!service.terms) {
    return tell(() => message('bad', t('지금은 가격을 확인할 수 없습니다', 'The price can’t be looked up now')))
  }
  if (BigInt(amount) < BigInt(service.terms.purchase_minimum)) {
    return tell(() => message('bad', why('purchase_minimum')))
  }
  const isConfirmed = await confirm(
    t(`상품권 ${won(amount)}을 구매할까요?`, `Buy ${won(amount)} in vouchers?`),
    t('구매', 'Buy'),
    quote(amount),
  )
  if (isConfirmed) {
    const isSubmitted = submit({ what: 'buy', path: `/v1/purchases/${newId()}`, body: { wallet: user.number, amount } })
    if (isSubmitted) find('buy').reset()
  }
  draw()
}

// Vouchers

/** Loads the wallet's vouchers. The call is costly, so it is made only if the balance has changed. */
async function loadVouchers() {
  const balance = account.balance && ['balance', 'held', 'arriving'].map((field) => account.balance[field]).join()
  if (balance === vouchersAskedFor) return
  vouchersAskedFor = balance
  const found = balance ? await call('GET', `/v1/wallets/${user.number}/vouchers`) : {}
  if (isDenied(found)) deny()
  if (balance === vouchersAskedFor) vouchers = { ...found, hasFailed: Boolean(balance) && found.code !== 200 }
  draw()
}

function reloadVouchers() {
  vouchersAskedFor = undefined
  loadVouchers()
}

/** Lets the user confirm what a voucher's refund pays, and then submits the refund. */
async function refund({ purchase, rest, refund: amount }) {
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
  if (isConfirmed) submit({ what: 'refund', method: 'POST', path: `/v1/purchases/${purchase}/refund` })
}

/** Creates a voucher's line, with a button for its refund or the reason why there is none. */
function voucherLine(voucher) {
  const { purchase, amount, rest, valid_until, refund: refundable, refund_refusal } = voucher
  const refusal = purchase
    ? (why(refund_refusal) ?? refundRule())
    : t('구매한 상품권이 아니어서 환불되지 않습니다', 'Not refundable, as it isn’t a purchase')
  return h(
    'li',
    h(
      'div',
      h('strong', won(rest)),
      rest !== amount && ` / ${won(amount)}`,
      valid_until && h('small', t(`${day(valid_until)}까지`, `Valid until ${day(valid_until)}`)),
      !refundable && h('small', refusal),
    ),
    refundable &&
      button(t(`${won(refundable)} 환불`, `Refund ${won(refundable)}`), () => refund(voucher), {
        value: purchase,
        disabled: isBusy(),
      }),
  )
}

// The page

/** Reacts to a finished operation, and returns the function that creates its message. */
function outcome({ what, body }, response) {
  if (what === 'refund') {
    if (response.code !== 200) reloadVouchers()
    return () => refundMessage(response)
  }
  if (response.reason) refill('buy', body)
  return () => {
    if (response.status === 'done') {
      return message(
        'well',
        `${t('구매했습니다', 'Bought')}: ${won(body.amount)}`,
        t(
          `${won(response.price)} 출금 · ${day(response.valid_until)}까지`,
          `For ${won(response.price)} · valid until ${day(response.valid_until)}`,
        ),
      )
    }
    // A repetition reports the present state, which may be `refunded`.
    return message('bad', why(response.reason ?? response.status) ?? notDone())
  }
}

function refundMessage({ code, reason, status, amount }) {
  if (code !== 200) return message('bad', t('환불되지 않았습니다', 'Not refunded'), why(reason))
  if (status === 'owed') {
    return message(
      'well',
      `${t('환불이 접수되었습니다', 'Refund accepted')}: ${won(amount)}`,
      t('은행 처리가 끝나면 입금됩니다.', 'It is paid as soon as your bank responds.'),
    )
  }
  return message('well', `${t('환불했습니다', 'Refunded')}: ${won(amount)}`)
}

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
  find('buy').querySelector('button').disabled = isBusy()
  find('pay').querySelector('button').disabled = openPayments().some(({ state }) => state === 'sending')
  drawPayments()
  fill('shop', shop.code === 404 ? why('no_such_merchant') : shop.name && h('strong', shop.name))
  fill('quote', quote(find('buy').elements.amount.value))

  const isEmpty = hasNoWallet || (balance && vouchers.vouchers?.length === 0)
  fill(
    'vouchers',
    balance && vouchers.vouchers?.map(voucherLine),
    isEmpty && remark(t('남은 상품권이 없습니다', 'You hold no vouchers')),
    balance &&
      vouchers.hasFailed &&
      h(
        'li',
        h('small', t('지금은 목록을 불러올 수 없습니다', 'The list can’t be loaded now')),
        button(t('다시 시도', 'Try again'), reloadVouchers),
      ),
  )
  drawHistory(describe)
}

const advice = () => ({
  payment: t(
    '지류 상품권이나 다른 수단으로 결제하세요. 잔액은 그대로 있습니다.',
    'Pay with paper vouchers or by other means. Your balance is kept.',
  ),
  paper: t(
    '가맹점이 QR 코드로 임시 접수할 수 있습니다.',
    'Shops can still accept them provisionally, by their QR code.',
  ),
  purchase: t('나중에 다시 시도하세요.', 'Try again later.'),
  inquiry: t('잔액과 내역이 최신이 아닐 수 있습니다.', 'Balance and history may be out of date.'),
  unreachable: t(
    '인터넷 연결을 확인하세요. 그동안 지류 상품권이나 다른 수단으로 결제하세요. 잔액은 그대로 있습니다.',
    'Check your connection. Meanwhile, pay with paper vouchers or by other means. Your balance is kept.',
  ),
})

const { merchant, amount } = find('pay').elements
for (const input of [merchant, amount]) input.value = new URLSearchParams(location.search).get(input.name) ?? ''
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
  entered: () => lookUpShop(merchant.value),
  refreshed: () => {
    sendPayments()
    loadVouchers()
  },
  draw: drawPage,
  noAccount,
  advice,
  outcome,
})
