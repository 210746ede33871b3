// Paper notes on a shop's page: checks and redeems them, and accepts them provisionally during an outage.
//
// A note's QR code is this page's address with `#CODE`. Opening it only checks the note: it takes a tap to redeem.
//
//   "Redeem" ──► sent ── response ──► paid, or refused        each is shown until the shop has seen it
//                 │ ╰─ definitely not done ──► forgotten
//   "Accept provisionally" ──► provisional ── response ──► paid, or refused
//
// From `common.js`: `t(ko, en)` chooses a text, `h` creates an element, and `fill` replaces an element's children.
// `read` and `write` access local storage.
//
// Invariants
// * A redemption is stored with its id before it is sent, under a key of its own, so that tabs don't overwrite each
//   other's.
// * The status never keeps a shop from trying a redemption: a flood of requests can turn it to `down`.
// * A redemption that is provisional, or may have been done, is repeated until its outcome is known.
// * Only a note with a valid signature, of which nothing bad is known, is accepted provisionally, and only up to
//   `offline_cap`. The signature proves the print, not that the note is sold or unspent: a photocopy passes.

import {
  TILL_MS,
  button,
  call,
  change,
  day,
  draw,
  fill,
  find,
  h,
  isDisrupted,
  isFinal,
  isUnreachable,
  message,
  newId,
  notDone,
  onSubmit,
  read,
  refresh,
  service,
  storageKey,
  stored,
  sum,
  t,
  time,
  user,
  won,
  write,
} from '/common.js'
import { allowance, limitObstacle } from '/allowance.js'

/** How many finished redemptions are remembered, to recognise a copy of their notes without a network. */
const REMEMBERED_MAX = 1_000

/**
 * The note on the screen. `parse` gives it `code`, `serial`, `amount` and `proof`, and `present` adds:
 * - `key`: where its redemption is stored, if it has one.
 * - `isRepeated`: whether that redemption was already open when the note was presented.
 * - `failure`: the response to an attempt to redeem it that told no outcome.
 * - `check`: the service's response to its check.
 * - `signature`: the result of `verify`.
 *
 * Until the user is known, a note from the page's address has only its `fragment`.
 */
let note
/** The keys of the redemptions that this tab is sending. */
const sending = new Set()
let isSendingQueue = false

export const noAccount = () => t('등록되지 않은 가맹점입니다.', 'Your shop isn’t registered.')

// Notes

/** Reads a code, a short code, or a QR code's address. Returns `{}` if the text is not one of these. */
function parse(text) {
  const code = text.split('#').at(-1).trim()
  // SERIES-AMOUNT-NUMBER, a separator, and 8 digits or a signature in base64url.
  const match = code.match(/^([a-z\d-]{1,8}-([1-9]\d*)-\d{7})[.\s]+(\d{8}|[\w-]{86})$/i)
  if (!match) return {}
  const [, typedSerial, amount, proof] = match
  const serial = typedSerial.toUpperCase()
  return { code: `${serial}.${proof}`, serial, amount, proof }
}

/**
 * Checks a note's signature without a network. Returns `genuine`, `forged`, `short` (only the service can verify it),
 * or `unknown` (no keys, or no Ed25519 in this browser).
 */
async function verify({ serial, proof }) {
  if (proof.length === 8) return 'short'
  // The last character has four spare bits, which `atob` ignores and the service doesn't.
  if (!/[AQgw]$/.test(proof)) return 'forged'
  const decodeBase64Url = (text) =>
    Uint8Array.from(atob(text.replaceAll('-', '+').replaceAll('_', '/')), (char) => char.charCodeAt(0))
  try {
    const { ledger, paper_keys } = service.terms
    const signed = new TextEncoder().encode(`jangbu-vouchers note\n${ledger}\n${serial}`)
    for (const text of paper_keys) {
      const key = await crypto.subtle.importKey('raw', decodeBase64Url(text), 'Ed25519', false, ['verify'])
      if (await crypto.subtle.verify('Ed25519', key, decodeBase64Url(proof), signed)) return 'genuine'
    }
    return paper_keys.length > 0 ? 'forged' : 'unknown'
  } catch {
    return 'unknown'
  }
}

const check = (code) => call('POST', '/v1/notes/check', { code }, TILL_MS)

/**
 * Shows a note, and redeems it if `action` is `redeem`. Unless that gives an outcome, checks the note with the service
 * and by its signature.
 */
async function present(text, action) {
  // Another note may replace `note` while this function waits.
  const shown = parse(text)
  note = shown
  const show = () => {
    draw()
    find('verdict').scrollIntoView({ block: 'nearest' })
  }
  if (!shown.code) return show()
  shown.key = unfinished().find(({ serial }) => serial === shown.serial)?.key
  shown.isRepeated = Boolean(shown.key)
  show()

  if (action === 'redeem' && !shown.key) {
    shown.key = store(shown)
    draw()
    shown.failure = await send(shown.key, TILL_MS)
    // Its outcome is on the screen, and needs no second message.
    if (read(shown.key)?.result && note === shown && !document.hidden) change(shown.key, { isSeen: true })
    if (read(shown.key)?.result) return show()
  }

  shown.check = await check(shown.code)
  shown.signature = await verify(shown)
  if (note === shown) show()
}

/** Takes a note's code from the page's address. A signed code is checked; a short code is only put into the form. */
function presentFragment() {
  if (!location.hash) return
  // A code is money: it stays out of the address bar, and of what is shared from it.
  const fragment = location.hash
  history.replaceState(null, '', location.pathname)

  // Any site can open a link, and wrong short codes use up the shop's attempts.
  const { code, proof } = parse(fragment)
  const isShort = proof?.length === 8
  if (isShort) {
    note = undefined
    find('note').elements.code.value = code
    if (user.number) draw()
  } else {
    note = { fragment }
    if (user.number) present(fragment)
  }
}

/** Presents a note that was taken from the page's address before the user was known. */
export function presentWaitingNote() {
  if (note?.fragment) present(note.fragment)
}

// Redemptions

/**
 * Returns this shop's stored redemptions, oldest first. A finished one has a `result`: `paid` or a refusal's reason.
 */
const redemptions = () => stored('redemption')
const unfinished = () => redemptions().filter(({ result }) => !result)

/** Stores a new redemption, and returns its key. Forgets the oldest finished ones beyond `REMEMBERED_MAX`. */
function store({ code, serial, amount }) {
  const id = newId()
  write(storageKey('redemption', id), {
    path: `/v1/redemptions/${id}`,
    body: { merchant: user.number, code },
    serial,
    amount,
    at: `${Date.now()}000000`,
    inDoubt: 0,
  })
  const seen = redemptions().filter(({ isSeen }) => isSeen)
  for (const { key } of seen.slice(0, -REMEMBERED_MAX)) localStorage.removeItem(key)
  return storageKey('redemption', id)
}

/**
 * Sends a stored redemption once, and returns the response. The stored `inDoubt` counts the attempts that may have been
 * done. It is raised before the call, because the page may be closed during the call.
 */
async function attempt(key, { path, body }, timeoutMs) {
  const count = (difference) => change(key, { inDoubt: read(key)?.inDoubt + difference })
  count(1)
  const response = await call('PUT', path, body, timeoutMs)
  if (response.done === 'no') count(-1)
  return response
}

/** Makes one attempt of a stored redemption, and stores its outcome. Returns the response if it tells no outcome. */
async function send(key, timeoutMs) {
  const redemption = read(key)
  if (!redemption || redemption.result || sending.has(key)) return
  sending.add(key)
  const response = await attempt(key, redemption, timeoutMs)
  sending.delete(key)

  // The user or another tab may have changed the redemption during the call.
  const latest = read(key)
  if (!isFinal(response)) {
    // A redemption that is definitely not done is forgotten, unless the shop has accepted the note provisionally.
    if (latest?.inDoubt === 0 && !latest.isProvisional && !latest.result) localStorage.removeItem(key)
    return response
  }
  // The refusal is of a code that was replaced meanwhile.
  if (response.status !== 'paid' && latest && latest.body.code !== redemption.body.code) return response
  write(key, { ...redemption, ...latest, result: response.status === 'paid' ? 'paid' : response.reason })
  draw()
  await findUse(key)
  refresh()
}

/** Asks when the note of a refused redemption was used. */
async function findUse(key) {
  const { result, body, use } = read(key) ?? {}
  if (result !== 'note_redeemed' || use) return
  const { redeemed_at, redeemed_here } = await check(body.code)
  if (redeemed_at) change(key, { use: { redeemed_at, redeemed_here } })
}

/** Sends each unfinished redemption once, and completes the details of refusals that the shop hasn't seen. */
export async function sendQueue() {
  if (isSendingQueue) return
  isSendingQueue = true
  try {
    const unseen = redemptions().filter(({ isSeen }) => !isSeen)
    for (const { key, result } of unseen) {
      if (result) await findUse(key)
      else await send(key)
    }
  } finally {
    isSendingQueue = false
    draw()
  }
}

/** Returns why the note on the screen can't be accepted provisionally, if it can't. */
function obstacle() {
  const earlier = redemptions().filter(({ serial, key }) => serial === note.serial && key !== note.key)
  if (refusal(note.check)) return why(refusal(note.check), note.check)
  if (note.signature === 'forged') return why('note_not_genuine')
  if (earlier.some(({ result }) => !result)) {
    return t('이미 이 휴대전화에서 접수한 상품권입니다.', 'This voucher is already queued on this phone.')
  }
  if (earlier.some(({ result }) => result === 'paid')) {
    return t('이 가맹점에서 이미 사용된 상품권입니다.', 'This voucher has already been redeemed at this shop.')
  }
  const ended = earlier.find(({ result }) => ['note_redeemed', 'note_cancelled', 'note_expired'].includes(result))
  if (ended) return why(ended.result, ended.use)
  if (note.signature === 'short') {
    return t(
      '숫자 8자리 코드는 서비스 없이 확인할 수 없습니다. QR 코드를 찍으세요.',
      'Short codes can’t be verified while the service is unavailable. Scan the QR code.',
    )
  }
  if (note.signature !== 'genuine') {
    return t(
      '이 휴대전화에서는 서비스 없이 진위를 확인할 수 없습니다.',
      'This phone can’t verify the voucher while the service is unavailable.',
    )
  }
  return limitObstacle(note)
}

/** Queues the redemption of the note on the screen, to be sent until the service tells its outcome. */
function acceptProvisionally() {
  // Another tab may have changed the queue since the button was drawn.
  if (!obstacle()) {
    // A redemption of this serial that is in doubt may have a wrong code, and may just have been refused for it.
    if (!read(note.key) || read(note.key).result === 'note_not_genuine') note.key = store(note)
    change(note.key, { isProvisional: true, body: { merchant: user.number, code: note.code } })
    note.isRepeated = false
    navigator.storage?.persist?.()
    sendQueue()
  }
  draw()
}

/** Returns the reason against a note in the response to its check, or false if there is none. */
function refusal(response) {
  if (response.code !== 200) return isFinal(response) && response.reason
  return response.status !== 'valid' && `note_${response.status}`
}

/** Returns the text for the reason why a note is refused. */
function why(reason, { redeemed_at: at, redeemed_here: isHere } = {}) {
  const where = isHere ? t('이 가맹점', 'this shop') : t('다른 가맹점', 'another shop')
  const texts = {
    note_redeemed: at
      ? t(`${time(at)}에 ${where}에서 이미 사용되었습니다.`, `This voucher was already used at ${where} on ${time(at)}.`)
      : t('이미 사용된 상품권입니다.', 'This voucher has already been used.'),
    note_unsold: t('판매되지 않은 상품권입니다.', 'This voucher hasn’t been sold.'),
    note_cancelled: t('분실·도난 등으로 취소된 상품권입니다.', 'This voucher was cancelled. It may be lost or stolen.'),
    note_expired: t('유효기간이 지났습니다.', 'This voucher has expired.'),
    note_not_genuine: t('진품이 아니거나 코드가 틀립니다.', 'This voucher isn’t genuine, or the code is wrong.'),
    no_such_merchant: noAccount(),
    account_closed: t('가맹점 계좌가 해지되었습니다.', 'Your shop’s account is closed.'),
  }
  return texts[reason] ?? notDone()
}

// The verdict on the note on the screen

function noteMessage(tone, title, text, buttons) {
  const actions = buttons && h('div.actions', buttons)
  return message(tone, title, h('p.sum', won(note.amount)), h('small', note.serial), text, actions)
}

const refusalMessage = (text, buttons) => noteMessage('bad', t('받지 마세요', 'Don’t accept it'), text, buttons)
const noteButton = (label, onclick, className = 'primary') => button(label, onclick, { className, value: note.code })
const acceptButton = () => noteButton(t('임시 접수', 'Accept provisionally'), acceptProvisionally)
const genuineText = () => t('진품, 미확정', 'Genuine, not confirmed')
const riskText = () =>
  t('복사본이거나 이미 쓴 상품권이면 대금을 받지 못합니다.', 'If it is a copy or has already been used, you won’t be paid.')

function redeemButton(className) {
  const label = t(`${won(note.amount)} 사용 처리`, `Redeem ${won(note.amount)}`)
  return noteButton(label, () => present(note.code, 'redeem'), className)
}

/** Returns the message that tells the shop what to do with the note on the screen. */
function verdict() {
  if (!note || note.fragment) return ''
  if (!note.code) {
    return message(
      'bad',
      t('코드 형식이 맞지 않습니다', 'This is not a voucher code'),
      t('일련번호, 마침표, 숫자 8자리를 입력하세요.', 'Enter the serial number, a full stop and the 8 digits.'),
    )
  }

  const redemption = note.key && read(note.key)
  if (redemption?.result || redemption?.isProvisional) return verdictOfRedemption(redemption)
  if (!note.signature) return noteMessage('', t('확인 중…', 'One moment…'))
  return redemption ? verdictInDoubt() : verdictOfCheck()
}

/** Returns the verdict on a note whose redemption is finished or provisional. */
function verdictOfRedemption({ result, use }) {
  // The note may be another customer's copy: the first result is not a reason to hand over goods again.
  if (note.isRepeated) {
    return noteMessage(
      'bad',
      t('이미 접수한 상품권입니다', 'Already accepted on this phone'),
      t('다시 받지 마세요.', 'Don’t accept it a second time.'),
    )
  }
  if (result === 'paid') {
    return noteMessage(
      'well',
      t('사용 처리되었습니다', 'Redeemed'),
      t('상품권은 가맹점에서 보관하세요.', 'The amount has been credited to you. Keep the voucher.'),
    )
  }
  if (result) return noteMessage('bad', t('거절되었습니다', 'Refused'), why(result, use))
  return noteMessage(
    'held',
    t('임시 접수했습니다', 'Accepted provisionally'),
    t(
      '아직 확정되지 않았습니다. 복구되면 자동으로 전송합니다.',
      'Not confirmed yet. It will be sent when the service is back.',
    ),
  )
}

/** Returns the verdict on a note whose redemption was sent, and has no known outcome. */
function verdictInDoubt() {
  const title = t('아직 결과를 알 수 없습니다', 'Outcome not known yet')
  const text = t(
    '사용 처리되었을 수 있으니 상품권을 돌려주지 마세요. 결과를 계속 확인합니다.',
    'It may have been redeemed, so don’t hand it back. This page will keep checking.',
  )
  if (obstacle()) return noteMessage('held', title, text)
  return noteMessage('held', title, `${text} ${genuineText()}. ${riskText()}`, acceptButton())
}

/** Returns the verdict on a note that has no redemption, from the service's response to its check. */
function verdictOfCheck() {
  if (refusal(note.check)) return refusalMessage(why(refusal(note.check), note.check))
  if ([note.check, note.failure].some((response) => response?.reason === 'TOO_MANY_ATTEMPTS')) {
    return refusalMessage(
      t(
        '틀린 코드가 너무 많아 한동안 숫자 코드를 쓸 수 없습니다. QR 코드를 찍으세요.',
        'Short codes are temporarily blocked after too many incorrect attempts. Scan the QR code.',
      ),
    )
  }
  if (note.check.code !== 200 || note.failure || isDisrupted('paper')) return verdictInOutage()

  const text = t(
    `${day(note.check.valid_until)}까지 유효합니다. 조회만으로는 대금을 받지 못합니다.`,
    `Valid until ${day(note.check.valid_until)}. Checking doesn’t reserve the voucher. Redeem it to get paid.`,
  )
  return noteMessage('', t('유효, 아직 사용 처리 전', 'Valid, not redeemed yet'), text, redeemButton())
}

/** Returns the verdict on a note while a redemption will probably fail. It offers provisional acceptance if it can. */
function verdictInOutage() {
  const mayRedeem = note.check.code || !isUnreachable()
  const retry = mayRedeem ? redeemButton('') : noteButton(t('다시 조회', 'Check again'), () => present(note.code), '')
  if (!obstacle()) return noteMessage('held', genuineText(), riskText(), [acceptButton(), retry])

  // The service may know a key that this page lacks, so its check overrules the signature.
  const isForged = note.signature === 'forged' && note.check.code !== 200
  if (!mayRedeem || isForged) return refusalMessage(obstacle(), retry)
  return noteMessage(
    'held',
    t('사용 처리된 뒤에만 받으세요', 'Don’t accept it until it is redeemed'),
    obstacle(),
    redeemButton(),
  )
}

// The lists of redemptions

/** Creates the button that marks these redemptions as seen. */
function dismissButton(items) {
  const keys = items.map(({ key }) => key)
  const dismiss = () => {
    for (const key of keys) change(key, { isSeen: true })
    draw()
  }
  return h('div.actions', button(t('확인', 'Dismiss'), dismiss, { value: keys.join() }))
}

function notPaidMessage(item) {
  const title = t(`대금을 받지 못했습니다: ${won(item.amount)}`, `Not paid: ${won(item.amount)}`)
  const taken = h('small', t(`접수 ${time(item.at)}`, `Submitted from this phone on ${time(item.at)}`))
  return message('bad', title, why(item.result, item.use), h('small', item.serial), taken, dismissButton([item]))
}

function paidMessage(items) {
  const title = t(`확정되었습니다: ${won(sum(items))}`, `Confirmed and paid: ${won(sum(items))}`)
  return message('well', title, ...items.map(({ serial }) => h('small', serial)), dismissButton(items))
}

/** Shows the outcomes that the shop hasn't seen: each refusal by itself, and all paid notes together. */
function drawResults() {
  const isInVerdict = (key) => key === note?.key && !note.signature
  const results = redemptions().filter(({ result, isSeen, key }) => result && !isSeen && !isInVerdict(key))
  const refused = results.filter(({ result }) => result !== 'paid')
  const paid = results.filter(({ result }) => result === 'paid')
  fill('results', refused.map(notPaidMessage), paid.length > 0 && paidMessage(paid))
}

/** Shows the unfinished redemptions, and how much of the limit for provisional acceptance they use. */
function drawQueue() {
  const queue = unfinished()
  find('waiting').hidden = queue.length === 0
  fill('allowance', allowance())
  fill(
    'queue',
    queue.map(({ serial, amount, at, isProvisional }) =>
      h(
        'li',
        h('div', serial, h('small', time(at), !isProvisional && t(' · 결과 확인 중', ' · outcome not known yet'))),
        h('span.amount', won(amount)),
      ),
    ),
  )
}

export function drawNotes() {
  fill('verdict', verdict())
  drawResults()
  drawQueue()
}

onSubmit('note', ({ code }, action) => {
  if (parse(code).code) find('note').reset()
  present(code, isUnreachable() ? 'check' : action)
})
addEventListener('hashchange', presentFragment)
addEventListener('online', sendQueue)
presentFragment()
