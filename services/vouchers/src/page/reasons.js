// The texts that the modules of a person's page share, such as the reasons for refusals.

import { service, t } from '/common.js'

export const noAccount = () => t('아직 구매한 상품권이 없습니다', 'You haven’t bought any vouchers yet')
export const shopName = (number, name) => name || t(`가맹점 ${number}`, `Shop ${number}`)

/** Returns the text for the reason of a refusal, or undefined for an unknown reason. */
export const why = (reason) =>
  ({
    account_frozen: t('지갑이 동결되었습니다', 'Your wallet is frozen'),
    insufficient_balance: t('잔액이 부족합니다', 'Your balance is too low'),
    no_such_merchant: t('없는 가맹점입니다', 'Shop not found'),
    no_such_wallet: noAccount(),
    holding_cap: t('보유 한도를 넘습니다', 'This would exceed your wallet’s balance limit'),
    purchase_limit: t('이번 달 구매 한도를 넘습니다', 'This would exceed your monthly purchase limit'),
    purchase_minimum: t('최소 구매 금액보다 적습니다', 'The amount is below the minimum purchase'),
    payment_minimum: t('최소 결제 금액보다 적습니다', 'The amount is below the minimum payment'),
    budget_used_up: t('할인 예산이 모두 소진되었습니다', 'The discount budget has run out'),
    price_increased: t(
      '확인한 뒤 가격이 올랐습니다. 새 가격을 확인하고 다시 구매하세요',
      'The price has gone up since you confirmed it. Check the new price, and buy again',
    ),
    rest_increased: t(
      '확인한 뒤 남은 금액이 늘었습니다. 새 금액을 확인하고 다시 환불하세요',
      'More is left on the voucher than you confirmed. Check the new amount, and try again',
    ),
    bank_refused: t('은행에서 출금되지 않았습니다', 'The payment from your bank didn’t go through'),
    cancelled: t('결제가 취소되었습니다', 'The payment was cancelled'),
    sale_used: t(
      '이미 사용한 결제 코드입니다. 새로 결제하려면 가맹점에 새 코드를 요청하세요',
      'This code has already been used. To make another payment, ask the shop for a new code',
    ),
    refunded: t('이미 환불된 구매입니다', 'This purchase has already been refunded'),
    in_progress: t(
      '진행 중인 구매나 카드 결제가 끝난 뒤 환불할 수 있습니다',
      'You can’t get a refund until your pending purchase or card payment is complete',
    ),
    overdraft_limit: t(
      '마이너스 한도가 있는 지갑은 환불할 수 없습니다',
      'Refunds aren’t available for wallets with an overdraft limit',
    ),
    not_refundable: refundRule(),
  })[reason]

export function refundRule() {
  if (!service.terms) return t('지금은 환불할 수 없습니다', 'Not currently refundable')
  const { full_refund_days: days, refund_used_percent: percent } = service.terms
  return t(
    `구매 후 ${days}일 안에 쓰지 않았거나 ${percent}% 이상(소액권은 그 이상) 쓴 경우에 환불됩니다`,
    `Refundable within ${days} days if unused, or once ${percent}% is used (more for small vouchers)`,
  )
}
