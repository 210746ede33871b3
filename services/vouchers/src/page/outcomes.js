// Shows the state of a person's payments, purchases and refunds, and offers the choices that each state allows.
//
// Invariants
// * Only a payment is ever shown as withdrawn, and only after the service has confirmed that it can never be booked.
// * An operation that was ever sent isn't shown as unsent. One that was never sent isn't shown as in doubt.
// * A button that approves an operation is in the same message as the amount that the person will be charged.
//
// Not here: the states themselves (`operations.js`).

import {
  button,
  confirm,
  day,
  draw,
  fill,
  find,
  h,
  isDisrupted,
  message,
  moment,
  notDone,
  paymentNumber,
  t,
  tell,
  user,
  won,
} from '/common.js'
import { approve, canQueue, decline, operations, record, store } from '/operations.js'
import { shopName, why } from '/reasons.js'

/** The key of the operation that was last started in this tab. It stays on the screen after its outcome was seen. */
let currentKey

// Choices

export const payLaterLabel = () => t('복구되면 결제', 'Pay when the service is back')
export const isPayLaterOffered = () => isDisrupted('payment') && canQueue()

/**
 * Starts an operation that the person has just confirmed. Resolves to the response that has told its outcome while they
 * waited, if there is one.
 */
export async function startOperation(operation, isQueued = false) {
  const key = store(operation)
  currentKey = key
  const sending = approve(key, isQueued)
  tell(() => '')
  find('payments').firstElementChild?.scrollIntoView({ block: 'nearest' })

  const { result, isWithdrawn } = await sending
  // An outcome that the person has waited for needn't be dismissed.
  if (result && !isQueued && !isWithdrawn && !document.hidden) record(key, 'isSeen')
  draw()
  return result
}

async function withdraw(payment) {
  const text = t(
    '아직 결제되지 않았다면 앞으로도 결제되지 않습니다. 물건을 받았다면 다른 방법으로 값을 치러야 합니다.',
    'This stops the payment unless it has already gone through. If you have the goods, pay the shop another way.',
  )
  const isConfirmed = await confirm(
    t('이 결제를 철회할까요?', 'Withdraw this payment?'),
    t('결제 철회', 'Withdraw the payment'),
    h('small', subject(payment)),
    h('p.sum', won(payment.amount)),
    h('p', text),
  )
  if (isConfirmed) decline(payment)
}

const abandonLabel = () => t('다시 보내지 않기', 'Don’t send again')

async function abandon(operation) {
  const text = t(
    '앞서 보낸 요청이 이미 처리되었거나 아직 처리될 수 있습니다. 그러면 이용 내역에 표시됩니다.',
    'An earlier attempt may have gone through, or may still go through. It will then appear in your history.',
  )
  const question = t('이 요청을 다시 보내지 않을까요?', 'Stop asking about this request?')
  const details = [h('small', subject(operation)), h('p.sum', won(operation.amount)), operation.wasSent && h('p', text)]
  if (await confirm(question, abandonLabel(), ...details)) decline(operation)
}

function dismiss({ key }) {
  record(key, 'isSeen')
  if (key === currentKey) currentKey = undefined
  draw()
}

const choice = (operation, label, choose) => button(label, () => choose(operation), { value: operation.key })
const withdrawButton = (operation) => operation.kind === 'payment' && choice(operation, t('철회', 'Withdraw'), withdraw)

function approveButton(operation) {
  if (operation.kind === 'payment' && isPayLaterOffered()) {
    return choice(operation, payLaterLabel(), ({ key }) => approve(key, true))
  }
  const labels = {
    payment: t('지금 결제', 'Pay now'),
    purchase: t('지금 구매', 'Buy now'),
    refund: t('지금 환불', 'Refund now'),
  }
  return choice(operation, labels[operation.kind], ({ key }) => approve(key))
}

// Messages

/** Returns what an operation is for, with the amount that it takes if that differs from its `amount`. */
function subject({ kind, merchant, name, price, rest }) {
  if (kind === 'purchase') return t(`구매 · 계좌에서 ${won(price)} 출금`, `Purchase for ${won(price)} from your bank`)
  if (kind === 'refund' && rest) return t(`상품권 ${won(rest)} 환불`, `Refund of ${won(rest)} in vouchers`)
  if (kind === 'refund') return t('환불', 'Refund')
  return shopName(merchant, name)
}

const mayBeBooked = () => t('이미 처리되었을 수도 있습니다.', 'It may have gone through.')

/** Returns the tone, the title, the text and the buttons of the message about an operation. */
function describe(operation) {
  switch (operation.state) {
    case 'sending':
      return {
        title: t('결과 확인 중', 'Waiting for the outcome'),
        text: t('다시 하지 않아도 됩니다. 한 번만 처리됩니다.', 'No need to try again. It will only be processed once.'),
        buttons: withdrawButton(operation),
      }
    case 'undecided':
      return {
        title: operation.wasSent ? t('처리 여부 미확인', 'Outcome not known') : t('전송되지 않음', 'Not sent'),
        text: question(operation),
        buttons: [approveButton(operation), withdrawButton(operation) || choice(operation, abandonLabel(), abandon)],
      }
    case 'queued': {
      const plan = t(
        '복구된 뒤 이 페이지가 열려 있을 때 결제됩니다. 다른 방법으로 냈다면 철회하세요.',
        'It will be completed when the service is back and this page is open. Withdraw it if you paid another way.',
      )
      const buttons = withdrawButton(operation)
      if (!operation.wasSent) return { title: t('전송 대기', 'Waiting to be sent'), text: plan, buttons }
      return { title: t('전송됨, 결과 미확인', 'Sent, not confirmed'), text: `${mayBeBooked()} ${plan}`, buttons }
    }
    case 'withdrawing':
      return {
        title: t('철회 확인 중', 'Withdrawal not confirmed yet'),
        text: operation.wasSent
          ? t(
              '이 결제는 다시 보내지 않습니다. 이미 결제되었는지는 복구된 뒤 여기에 표시됩니다.',
              'It won’t be sent again. When the service is back, this page will show whether it had gone through.',
            )
          : t('이 결제는 보내지 않았고, 앞으로도 보내지 않습니다.', 'It hasn’t been sent, and won’t be.'),
      }
    case 'finished': {
      const outcome = { payment: paymentOutcome, purchase: purchaseOutcome, refund: refundOutcome }[operation.kind]
      return { ...outcome(operation), buttons: !operation.isSeen && choice(operation, t('확인', 'Dismiss'), dismiss) }
    }
  }
}

/** Returns the text that asks the person whether to send an operation again. */
function question({ kind, session, refusal, wasSent, approval }) {
  const mayBeSentByOtherTab = approval?.session === user.session
  const sentences = [
    refusal && `${t('마지막 요청은 거절되었습니다', 'The last attempt was refused')}: ${why(refusal) ?? refusal}.`,
    wasSent && mayBeBooked(),
    !mayBeSentByOtherTab && t('선택하기 전에는 보내지 않습니다.', 'Nothing will be sent until you choose.'),
    (!session || session !== user.session) &&
      t('본인이 한 요청이 아니라면 승인하지 마세요.', 'Don’t approve it unless you made it yourself.'),
    kind === 'payment' && t('다른 방법으로 냈다면 철회하세요.', 'Withdraw it if you paid another way.'),
  ]
  return sentences.filter(Boolean).join(' ')
}

function paymentOutcome({ result, isWithdrawn, approval }) {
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
  const isOwed = approval?.isQueued && !isWithdrawn && result.status !== 'cancelled'
  const debt = t('가맹점에 다른 방법으로 값을 치러 주세요.', 'Pay the shop another way.')
  const text = `${why(reason) ?? notDone()}. ${isOwed ? debt : ''}`
  return { tone: 'bad', title: t('결제되지 않았습니다', 'Not paid'), text }
}

function purchaseOutcome({ result }) {
  const title = t('구매했습니다', 'Bought')
  if (result.status === 'refunded') return { tone: '', title, text: why('refunded') }
  if (result.status === 'done') {
    return { tone: 'well', title, text: t(`${day(result.valid_until)}까지`, `Valid until ${day(result.valid_until)}`) }
  }
  const reason = result.status === 'failed' ? 'bank_refused' : result.reason
  return { tone: 'bad', title: t('구매되지 않았습니다', 'Not bought'), text: why(reason) ?? notDone() }
}

function refundOutcome({ result }) {
  if (result.code !== 200) {
    return { tone: 'bad', title: t('환불되지 않았습니다', 'Not refunded'), text: why(result.reason) }
  }
  if (result.status === 'refunded') return { tone: 'well', title: t('환불했습니다', 'Refunded') }
  const text = t('은행 처리가 끝나면 입금됩니다.', 'It will be paid as soon as your bank responds.')
  return { tone: 'well', title: t('환불이 접수되었습니다', 'Refund accepted'), text }
}

function operationMessage(operation) {
  // The service reports what it has booked: a price or a rest can have fallen, and a shop can have reused an id.
  const { amount = operation.amount, price = operation.price } = operation.result ?? {}
  const rest = amount === operation.amount && operation.rest
  const { tone = 'held', title, text, buttons } = describe(operation)
  const details = h('small', `${subject({ ...operation, price, rest })} · ${moment(operation.at)}`)
  const number = operation.kind === 'payment' && h('small', paymentNumber(operation))
  return message(tone, `${title}: ${won(amount)}`, details, number, text, buttons && h('div.actions', buttons))
}

/** Shows the open operations and the outcomes that the person hasn't seen, newest first. */
export function drawOperations() {
  const isShown = ({ state, isSeen, key }) => state !== 'abandoned' && (!isSeen || key === currentKey)
  const shown = operations().filter(isShown)
  fill('payments', !user.isDenied && shown.reverse().map(operationMessage))
}
