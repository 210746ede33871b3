// The limit on what a shop's phone accepts without confirmation. Paper notes and digital sales share `offline_cap`.

import { service, stored, sum, t, won } from '/common.js'

const unconfirmed = () =>
  [...stored('redemption'), ...stored('sale')].filter(({ isProvisional, result }) => isProvisional && !result)

/** Returns why the limit forbids accepting this note or sale provisionally, if it does. */
export function limitObstacle(item) {
  const cap = service.terms?.offline_cap ?? 0
  if (sum([...unconfirmed(), item]) <= BigInt(cap)) return
  return t(
    `임시 접수 한도 ${won(cap)}을 넘습니다.`,
    `This would exceed the ${won(cap)} limit for provisional acceptance.`,
  )
}

/** Returns the text that says how much of the limit is used. */
export function allowance() {
  const used = won(sum(unconfirmed()))
  const cap = service.terms?.offline_cap
  return cap && t(`임시 접수 ${used} / 한도 ${won(cap)}`, `Accepted provisionally: ${used} of ${won(cap)}`)
}
