// A shop's captures and cancels, which are resent until their outcome is known.
//
// A request is stored before it is sent, and is resent whenever that shop is signed in, also after the page was closed.
// If every attempt was definitely not done, only the page on which it was submitted resends it, for a short time; then
// it is forgotten. A shop has one open request, in all tabs.
//
// Not here: anything that spends a customer's money, which must not be resent without asking (`operations.js`).

import { REPEAT_MS, call, change, draw, isFinal, pause, read, refresh, tell, user, write } from '/common.js'

const GIVE_UP_MS = 120_000

const requestKey = () => `request ${user.number}`
export const isBusy = () => Boolean(read(requestKey()))
/** The time until which a request that is definitely not done is sent again. A reload resets it. */
let giveUpAt = 0
let isSending = false

/**
 * Starts `{method, path, body}`, unless another request is open. Its other fields are for `describe`, which is as in
 * `finishRequest`.
 */
export function submit(request, describe) {
  if (isBusy()) return
  write(requestKey(), { ...request, inDoubt: 0 })
  giveUpAt = Date.now() + GIVE_UP_MS
  tell(() => '')
  finishRequest(describe)
}

/**
 * Sends the request that is stored under `key` once, and returns the response. The stored `inDoubt` counts the attempts
 * that may have been done. It is raised before the call, because the page may be closed during the call.
 */
export async function attempt(key, { method = 'PUT', path, body }, timeoutMs) {
  const count = (difference) => {
    const latest = read(key)
    // Another tab may have replaced the request meanwhile.
    if (latest?.path === path) change(key, { inDoubt: latest.inDoubt + difference })
  }
  count(1)
  const response = await call(method, path, body, timeoutMs)
  if (response.done === 'no') count(-1)
  return response
}

/** Returns whether the open request may have been done. A tab that was closed may have left it so. */
export const isInDoubt = () => read(requestKey())?.inDoubt > 0

/**
 * Sends the shop's open request until its outcome is known or it is given up. `describe(request, response)` then
 * returns the function that creates the message about it.
 */
export async function finishRequest(describe) {
  if (isSending) return
  isSending = true
  while (true) {
    const key = requestKey()
    const request = read(key)
    if (!request) break

    const isGivenUp = request.inDoubt === 0 && Date.now() > giveUpAt
    const response = isGivenUp || !user.isConfirmed ? {} : await attempt(key, request)
    if (isGivenUp || isFinal(response)) {
      if (read(key)?.path === request.path) localStorage.removeItem(key)
      tell(describe(request, response))
      refresh()
    } else {
      await pause(REPEAT_MS)
    }
  }
  isSending = false
  draw()
}
