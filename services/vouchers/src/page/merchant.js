// The page of a shop: shows its figures and its history, and captures and cancels payments.
//
// From `common.js`: `t(ko, en)` chooses a text, `h` creates an element, and `fill` replaces an element's children.
//
// Not here: requests for digital payments (`sales.js`), and paper notes (`notes.js`).

import {
  REPEAT_MS,
  account,
  button,
  confirm,
  day,
  drawHistory,
  facts,
  fill,
  h,
  message,
  paymentNumber,
  poll,
  start,
  t,
  time,
  user,
  won,
} from '/common.js'
import { drawNotes, noAccount, presentWaitingNote, sendQueue } from '/notes.js'
import { drawSales, lookUpSale, watchSales, watchShownSale } from '/sales.js'
import { finishRequest, isBusy, submit } from '/shop-requests.js'

/**
 * The payments that are known to be cancelled, as `wallet id`: a return may be on a newer page of the history than its
 * payment.
 */
const cancelled = new Set()

/** Lets the user confirm, and then submits the cancel of a payment. */
async function cancel({ id, wallet, amount, at }) {
  const isConfirmed = await confirm(
    t('이 결제를 취소할까요?', 'Cancel this payment?'),
    t('결제 취소', 'Cancel the payment'),
    h('small', `${time(at)} · ${paymentNumber({ id, wallet })}`),
    h('p.sum', won(amount)),
    h(
      'p',
      t(
        '금액이 고객의 지갑으로 돌아갑니다. 되돌릴 수 없습니다.',
        'The amount will be returned to the customer’s wallet. This can’t be undone.',
      ),
    ),
  )
  if (isConfirmed) submit(request({ id, wallet, amount }, 'cancel'), outcome)
}

const capture = (payment) => submit({ ...request(payment, 'capture'), isCapture: true }, outcome)

/** Returns the request that performs `action` on a payment, with the fields that `outcome` needs. */
function request({ id, wallet, amount }, action) {
  const body = { wallet, merchant: user.number }
  return { id, amount, payment: `${wallet} ${id}`, path: `/v1/payments/${id}/${action}`, body }
}

const progress = () =>
  isBusy() &&
  message(
    'held',
    t('결과를 확인하고 있습니다', 'Waiting for the outcome'),
    t('다시 하지 않아도 됩니다. 한 번만 처리됩니다.', 'No need to try again. It will only be processed once.'),
  )

function outcome(operation, response) {
  lookUpSale(operation.id)
  return () => outcomeMessage(operation, response)
}

/** Returns the message about a finished capture or cancel, and remembers a payment that is cancelled. */
function outcomeMessage({ amount, payment, isCapture }, { status, reason }) {
  if (status === 'cancelled') cancelled.add(payment)
  if (isCapture && status === 'paid') {
    if (cancelled.has(payment)) return message('bad', `${t('결제 취소됨', 'Payment cancelled')}: ${won(amount)}`)
    return message('well', `${t('매입했습니다', 'Captured and paid')}: ${won(amount)}`)
  }
  if (isCapture) {
    return message(
      'bad',
      `${t('매입되지 않았습니다', 'Not captured')}: ${won(amount)}`,
      status === 'cancelled' && t('취소되었거나 기한이 지난 결제입니다.', 'It was cancelled or has expired.'),
    )
  }
  if (status === 'cancelled') return message('well', `${t('취소했습니다', 'Cancelled')}: ${won(amount)}`)

  const cause = {
    merchant_balance: t(
      '정산 전 디지털 매출보다 큰 금액이거나, 미수금이 있고 정산일이 된 결제입니다.',
      'The amount exceeds your digital sales awaiting payout, or you have a debt and the sale is due for payout.',
    ),
    account_frozen: t('가맹점 계좌가 동결되었습니다.', 'Your account is frozen.'),
    holding_cap: t('고객의 지갑이 보유 한도를 넘게 됩니다.', 'The customer’s wallet would exceed its balance limit.'),
    refunded_since: t(
      '이 결제 뒤에 고객이 상품권 잔액을 환불받았습니다.',
      'Since this sale, the customer has received a refund for the rest of a voucher.',
    ),
    cancel_period_over: t('취소 가능 기간이 지난 결제입니다.', 'The cancellation period has ended.'),
  }[reason]
  return message(
    'bad',
    `${t('취소되지 않았습니다', 'Not cancelled')}: ${won(amount)}`,
    cause,
    cause &&
      t(
        '운영기관에 취소를 요청하세요. 그 금액은 이후 정산에서 차감됩니다.',
        'Ask the operator to cancel it. The amount will then be deducted from later payouts.',
      ),
  )
}

/**
 * Returns the title, the detail and the buttons of a line of the history. Call it with the newest line first: it
 * remembers each return, so that the returned payment gets no button.
 */
function describe(line) {
  const { kind, id, wallet } = line
  const titles = {
    payment: t('디지털 결제', 'Payment'),
    held: t('카드 승인, 아직 미결제', 'Card hold, not paid yet'),
    return: t('결제 취소', 'Payment returned'),
    paper: t('지류 상품권', 'Paper voucher'),
    payout: t('정산', 'Payout'),
    payout_rejected: t('은행이 정산을 반려함', 'Payout rejected by the bank'),
    debt_repaid: t('미수금 상환', 'Debt repaid'),
    compensation: t('지원금', 'Compensation'),
    opening_balance: t('이전 잔액', 'Opening balance'),
    correction: t('정정', 'Correction'),
  }
  const title = titles[kind] ?? kind

  if (kind === 'return') cancelled.add(`${wallet} ${id}`)
  if (kind !== 'payment' && kind !== 'held') return { title }
  if (cancelled.has(`${wallet} ${id}`)) return { title, detail: t('취소됨', 'Cancelled') }
  const act = (label, action) => button(label, () => action(line), { value: `${wallet} ${id}`, disabled: isBusy() })
  if (kind === 'payment') return { title, action: act(t('취소', 'Cancel'), cancel) }
  const warning = t(
    '7일 안에 매입하지 않으면 고객에게 돌아갑니다.',
    'Capture it within 7 days, or the amount will be returned to the customer.',
  )
  return {
    title,
    detail: warning,
    action: h('div.stack', act(t('매입', 'Capture'), capture), act(t('취소', 'Cancel'), cancel)),
  }
}

/** Shows the sales, the notes, the shop's figures and its history. */
function drawPage() {
  const { name, unpaid, paper_unpaid, held, debt, paper_cap_left, frozen, next_payout } = account.balance ?? {}
  drawSales(cancel)
  drawNotes()

  fill('number', [name, t(`가맹점 ${user.number}`, `Shop ${user.number}`)].filter(Boolean).join(' · '))
  fill('balance', unpaid && won(BigInt(unpaid) + BigInt(paper_unpaid)))
  fill(
    'figures',
    unpaid &&
      facts(
        [t('그중 지류', 'Of which paper'), won(paper_unpaid)],
        [
          t('다음 정산', 'Next payout'),
          next_payout ? `${won(next_payout.amount)} · ${day(next_payout.day)}` : t('없음', 'None'),
        ],
        [t('이번 달 남은 지류 정산 한도', 'Paper cap left this month'), won(paper_cap_left)],
        held > 0 && [t('매입해야 할 카드 승인', 'Card holds to capture'), won(held)],
        debt !== '0' && [t('정산에서 차감될 미수금', 'Debt, deducted from payouts'), won(debt)],
      ),
  )
  fill(
    'frozen',
    frozen &&
      message(
        'bad',
        t('가맹점 계좌가 동결되었습니다', 'Your account is frozen'),
        t(
          '판매는 계속할 수 있지만 정산과 결제 취소는 되지 않습니다. 운영기관에 문의하세요.',
          'You can still make sales, but you can’t receive payouts or cancel payments. Contact the operator.',
        ),
      ),
  )
  drawHistory(describe)
}

const advice = () => ({
  payment: t(
    '현금으로 받거나, QR 코드를 보여 주고 판매를 임시 접수하세요.',
    'Ask for cash, or show a QR code and accept the sale provisionally.',
  ),
  paper: t(
    'QR 코드를 찍어 사용 처리를 시도하거나 임시 접수하세요.',
    'Scan the QR code, then try to redeem the voucher or accept it provisionally.',
  ),
  purchase: t('고객이 상품권을 살 수 없습니다.', 'Customers can’t buy vouchers.'),
  inquiry: t('매출과 내역이 최신이 아닐 수 있습니다.', 'Your figures may be out of date.'),
  unreachable: t(
    '현금으로 받으세요. 디지털 결제와 지류 상품권은 가맹점의 책임으로 임시 접수만 할 수 있습니다.',
    'Ask for cash. You can accept digital payments and paper vouchers only provisionally, at your own risk.',
  ),
})

start({
  role: 'merchant',
  paths: (number) => ({
    balance: `/v1/merchants/${number}/balance`,
    history: `/v1/merchants/${number}/transactions?limit=20`,
  }),
  entered: presentWaitingNote,
  refreshed: () => {
    finishRequest(outcome)
    sendQueue()
    watchSales()
  },
  draw: drawPage,
  noAccount,
  advice,
  progress,
})
poll(watchShownSale, REPEAT_MS)
