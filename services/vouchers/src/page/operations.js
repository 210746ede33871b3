// A person's payments, purchases and refunds: stores each one, and sends it only while the person's approval is valid.
//
//   approve ──► sending ── 30 s ──► undecided ── "Pay when the service is back" ──► queued
//                  ▲                 │   ▲                                            │
//                  ╰──── "… now" ────╯   ╰────────────── another sign-in ─────────────╯
//
// An open payment can be withdrawn (`withdrawing`). A purchase or a refund can't, so the person can only stop the
// questions about it (`abandoned`). A response that tells the outcome makes an operation `finished`, in any state.
//
// Invariants
// * An operation is stored with its id before it is sent.
// * An approval is valid only in the sign-in in which it was given. The service checks that too (`call` in
//   `common.js`). If the gateway supplies no tag for the sign-in, an approval is valid for one immediate attempt.
// * After `RESEND_MS` or a reload, an operation is sent only if the person has queued it. By then they may have paid in
//   cash. No change of the phone's clock restarts the resending.
// * A queued payment isn't sent while payments are down. The request could be booked much later, ahead of a withdrawal.
// * An operation is `sending` only in the tab that sends it. Other tabs can't know whether that tab is still open.
// * Without a valid approval, the page only looks the operation up or withdraws it.
// * An operation's record is never rewritten. Each later fact is stored under a key of its own, so that no tab can
//   overwrite what another tab has stored. A withdrawal overrules an approval, whichever is stored first.
//
// Not here: what the person sees and can choose in each state (`outcomes.js`).

import {
  REPEAT_MS,
  call,
  draw,
  historyLines,
  isFinal,
  isMalformed,
  isUnreachable,
  pause,
  read,
  refresh,
  service,
  storageKey,
  storedKeys,
  user,
  write,
} from '/common.js'

/** How long an operation is resent without asking: about as long as a customer waits at the till. */
const RESEND_MS = 30_000
/** How many operations are remembered after the person has seen their outcomes. */
const REMEMBERED_MAX = 200
/**
 * The facts that can be added to an operation. `result` is the response that has told its outcome, and `refusal` is the
 * reason in a response that hasn't. `isReported` says that the shop can see that the payment was refused.
 */
const FACTS = ['approval', 'wasSent', 'isWithdrawn', 'isAbandoned', 'refusal', 'result', 'isReported', 'isSeen']

/** The requests that this tab is waiting for, each as an operation's state and key. */
const inFlight = new Set()
/** The keys of the operations that were approved in this tab. No other tab sends them, unless they are queued. */
const approvedHere = new Set()
let isSendingAll = false

// Requests

/** For each kind of operation, the request that books it, and the path at which it can be looked up. */
const REQUESTS = {
  payment: ({ id, wallet, merchant, amount }) => ({
    booking: ['PUT', `/v1/payments/${id}`, { wallet, merchant, amount }],
    lookup: `/v1/payments/${id}?wallet=${wallet}&merchant=${merchant}`,
  }),
  purchase: ({ id, wallet, amount, price }) => ({
    booking: ['PUT', `/v1/purchases/${id}`, { wallet, amount, price }],
    lookup: `/v1/purchases/${id}`,
  }),
  refund: ({ purchase, rest }) => ({
    booking: ['POST', `/v1/purchases/${purchase}/refund`, { rest }],
    lookup: `/v1/purchases/${purchase}/refund`,
  }),
}

// Each of the next three functions returns the service's response if it tells the operation's outcome.

async function book(operation) {
  const { key, kind, purchase } = operation
  const isInDoubt = (other) => other.kind === 'refund' && other.purchase === purchase && other.wasSent && !other.result
  const mayBeRefunded = kind === 'refund' && operations().some(isInDoubt)
  record(key, 'wasSent')
  draw()
  const response = await call(...REQUESTS[kind](operation).booking)
  // The refusal of a refund isn't final, so an earlier attempt that is still on its way can yet be booked.
  if (mayBeRefunded && response.code === 422) {
    write(`refusal ${key}`, response.reason)
    dropApproval(key)
    return
  }
  return isFinal(response) && response
}

/** Finds an operation that was booked, and whose response was lost. Books nothing. */
async function lookUp(operation) {
  const response = await call('GET', REQUESTS[operation.kind](operation).lookup)
  if (response.code !== 200 || response.status === 'pending') return
  // A shop can show the id of an earlier payment with another amount.
  if (operation.kind === 'payment' && response.amount !== operation.amount) return
  return { ...response, isFoundLate: operation.state === 'undecided' }
}

async function withdraw({ id, wallet, merchant }) {
  const response = await call('POST', `/v1/payments/${id}/withdraw`, { wallet, merchant })
  // If the id or a number is malformed, the payment can't be booked either.
  return (response.code === 200 || isMalformed(response)) && response
}

/** Withdraws a payment that was refused, which tells the shop that it will never arrive. */
async function reportRefusal(payment) {
  if (await withdraw(payment)) record(payment.key, 'isReported')
}

// Storage

/** Returns the operation that is stored under `key`, with its facts and its state. */
function load(key) {
  const operation = { ...read(key), key }
  for (const fact of FACTS) operation[fact] = read(`${fact} ${key}`)
  return { ...operation, state: stateOf(operation) }
}

function stateOf({ key, result, isWithdrawn, isAbandoned, approval }) {
  if (result) return 'finished'
  if (isWithdrawn) return 'withdrawing'
  if (isAbandoned) return 'abandoned'
  if (approval?.session !== user.session) return 'undecided'
  if (approval.isQueued) return 'queued'
  // The age is negative if the phone's clock was set back.
  const ageMs = Date.now() - approval.at
  if (ageMs >= 0 && ageMs < RESEND_MS) return approvedHere.has(key) ? 'sending' : 'undecided'
  dropApproval(key)
  return 'undecided'
}

const dropApproval = (key) => localStorage.removeItem(`approval ${key}`)

/** Adds a fact to an operation, unless the operation has that fact already. */
export function record(key, fact, value = true) {
  if (!read(`${fact} ${key}`)) write(`${fact} ${key}`, value)
}

/** Returns the user's operations, oldest first. */
export function operations() {
  const all = storedKeys('operation').map(load)
  return all.sort((one, other) => one.at - other.at)
}

const isOpen = ({ state }) => state !== 'finished' && state !== 'abandoned'
export const openOperations = (kind) => operations().filter((each) => each.kind === kind && isOpen(each))

const keyOf = ({ kind, merchant = '', id }) => storageKey('operation', `${kind} ${merchant} ${id}`)
export const isUsed = (merchant, id) => Boolean(read(keyOf({ kind: 'payment', merchant, id })))

/** Updates the outcomes of the payments that the history shows as returned, and of the purchases that were refunded. */
export function recordReversals() {
  for (const { key, kind, id, merchant, result } of operations()) {
    const isReturned = historyLines('return').some((line) => line.id === id && line.merchant?.number === merchant)
    if (result?.status === 'paid' && isReturned) write(`result ${key}`, { ...result, status: 'cancelled' })
    const isRefunded = kind === 'purchase' && historyLines('refund').some((line) => line.id === id)
    if (result?.status === 'done' && isRefunded) write(`result ${key}`, { ...result, status: 'refunded' })
  }
}

/** Stores a new operation of the user, without an approval. Returns its key. */
export function store(operation) {
  const closed = operations().filter(({ isSeen, state }) => isSeen || state === 'abandoned')
  for (const { key } of closed.slice(0, -REMEMBERED_MAX)) {
    localStorage.removeItem(key)
    for (const fact of FACTS) localStorage.removeItem(`${fact} ${key}`)
  }
  write(keyOf(operation), { ...operation, wallet: user.number, session: user.session, at: Date.now() })
  return keyOf(operation)
}

// Sending

/** Returns whether the person can approve a payment for later. Without a tag, a later sign-in would go unnoticed. */
export const canQueue = () => Boolean(user.session)

/**
 * Records that the person has just approved an operation, and sends it while they wait. With `isQueued`, the approval
 * lasts for the rest of the sign-in. Resolves to the operation as it is then.
 */
export async function approve(key, isQueued = false) {
  write(`approval ${key}`, { session: user.session, at: Date.now(), isQueued: isQueued && canQueue() })
  if (isQueued) navigator.storage?.persist?.()
  approvedHere.add(key)
  draw()

  await send(key)
  if (!user.session) dropApproval(key)
  while (load(key).state === 'sending') {
    await pause(REPEAT_MS)
    await send(key)
  }
  approvedHere.delete(key)
  draw()
  return load(key)
}

/** Records that the person doesn't want an operation to be sent again. Only a payment can be withdrawn. */
export function decline({ key, kind }) {
  record(key, kind === 'payment' ? 'isWithdrawn' : 'isAbandoned')
  navigator.storage?.persist?.()
  draw()
  send(key)
}

/** Makes one request for each open operation, oldest first. */
export async function sendOperations() {
  if (isSendingAll) return
  isSendingAll = true
  try {
    for (const { key } of operations().filter(nextRequest)) await send(key)
  } finally {
    isSendingAll = false
  }
}

/** Makes the request that the operation's state calls for, and stores the outcome if the response tells it. */
async function send(key) {
  const operation = load(key)
  const request = `${operation.state} ${key}`
  if (!nextRequest(operation) || inFlight.has(request)) return
  if (!user.isConfirmed || user.isDenied || operation.wallet !== user.number) return

  inFlight.add(request)
  const result = await nextRequest(operation)(operation)
  inFlight.delete(request)
  if (!result) return
  record(key, 'result', result)
  draw()
  refresh()
}

/** Returns whether the service has reported that payments work, at least in part. */
const acceptsPayments = () => !isUnreachable() && ['ok', 'degraded'].includes(service.status?.payment)

/** Returns the function that makes an operation's next request, if it needs one. */
function nextRequest({ state, isScanned, result, isReported }) {
  if (state === 'finished') return isScanned && result.code === 422 && !isReported && reportRefusal
  if (state === 'abandoned') return
  if (state === 'withdrawing') return withdraw
  if (state === 'queued') return acceptsPayments() && book
  return state === 'sending' ? book : lookUp
}
