// A shop's captures and cancels, which are resent until their outcome is known.
//
// A request is stored before it is sent, and is resent whenever that shop is signed in, also after the page was closed.
// A shop has one open request, in all tabs.
//
// Not here: anything that spends a customer's money, which must not be resent without asking (`operations.js`).

import { REPEAT_MS, call, draw, isFinal, pause, read, refresh, tell, user, write } from '/common.js'

const requestKey = () => `request ${user.number}`
export const isBusy = () => Boolean(read(requestKey()))
let isSending = false

/** Starts `{path, body}`, unless another request is open. Its other fields are for `describe`: see `finishRequest`. */
export function submit(request, describe) {
  if (isBusy()) return
  write(requestKey(), request)
  tell(() => '')
  finishRequest(describe)
}

/**
 * Sends the shop's open request, if it has one, until its outcome is known. `describe(request, response)` then returns
 * the function that creates the message about it.
 */
export async function finishRequest(describe) {
  if (isSending) return
  isSending = true
  while (isBusy()) {
    const key = requestKey()
    const request = read(key)
    const response = user.isConfirmed ? await call('POST', request.path, request.body) : {}
    if (isFinal(response) || response.reason === 'NOT_FOUND') {
      if (read(key)?.path === request.path) localStorage.removeItem(key)
      tell(describe(request, response))
      refresh()
    } else {
      await pause(REPEAT_MS)
    }
  }
  isSending = false
}
