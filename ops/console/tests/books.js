/** The books that the test reads: 100,000 transfers of the last 60 days, and some of today of each kind. */

import { readFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";

const DAY_NS = 86_400_000_000_000n;
const CYCLES = 16_700;
const WALLETS = 2_000;
const MERCHANTS = 40;
const BATCH = 8_000;

export const CASH = "1";
export const SUBSIDY = "2";
export const MERCHANT = "1001";
/** An account of the other ledger. */
export const POINTS = "501";
/** A wallet that is overdrawn and frozen, and a shop that has refunded to it. */
export const FROZEN = "601";
export const SHOP = "602";
/** The accounts of a ride. The driver's reference imitates the name of `CASH`. */
export const RIDE = { rider: "611", promo: "612", clearing: "613", driver: "614", fees: "615" };
/** A ledger that isn't declared, and the reference of an account in it. */
export const UNNAMED_LEDGER = 33;
export const SECRET = "secret:1";
/** A ledger whose orders have fees and cashback. Its books are closed up to the end of `CLOSED_DAY`. */
export const MARKET_LEDGER = 934;
export const CLOSED_DAY = "2025-11-30";
/** Accounts of the market: one whose newest transfers are holds, and one with amounts of 13 digits. */
export const HOLDER = "661";
export const TREASURY = "662";
/** The account that pays for a refund in the market, and the account whose item is refunded. */
export const GOODWILL = "656";
export const RESTAURANT = "652";
/** Text that would be markup, a formula, or part of an address if it weren't escaped. */
export const MARKUP = '<img src=x onerror="alert(1)">';
export const FORMULA = '=HYPERLINK("x");@A1';
export const ORDER = "주문/2026?a=1&b=%";
/** Ids of 39 digits, as UUIDs are. */
export const wallet = (index) => String((0xf47ac10bn << 96n) | (0x58ccn << 64n) | BigInt(index + 1));

function declaration({ name, number, label, currency, decimals, zone = "Asia/Seoul" }) {
  return `
name = "${name}"
number = ${number}
label = '${label}'
currency = "${currency}"
decimals = ${decimals}
time_zone = "${zone}"

[accounts]
trust = { type = "liability", code = 1 }
budget = { type = "expense", code = 2 }
wallet = { type = "liability", code = 10 }
merchant = { type = "liability", code = 20 }
bank = { type = "asset" }
member = { type = "liability", key = "text" }

[transfers]
purchase = { code = 1, label = "Purchase" }
subsidy = { code = 2, label = "Subsidy" }
payment = { code = 3, label = "Payment" }
reservation = { code = 4, label = "Reservation" }
commission = { code = 5, label = "Commission" }
earnings = { code = 6, label = "Earnings" }
`;
}

const VOUCHER_LABELS = `
[labels]
1 = "Cash in trust"
2 = "Subsidy 2026"
613 = "Clearing"
615 = "Platform fees"
1001 = "망원시장 과일가게"
1002 = "통인시장, 기름떡볶이"
1011 = "=1+1"
${wallet(0)} = "Kim Minji"
`;

/** The declarations that exist from the start. The ledger of cards tries to label an account of the vouchers. */
export const DECLARATIONS = [
  declaration({ name: "vouchers", number: 410, label: "Onnuri vouchers", currency: "KRW", decimals: 0 }) +
    VOUCHER_LABELS,
  declaration({ name: "cards", number: 840, label: "Cards", currency: "USD", decimals: 2 }) +
    `[labels]\n${RIDE.driver} = "Impostor"\n`,
  declaration({ name: "mileage", number: 900, label: "Mileage", currency: "points", decimals: 2 }),
  declaration({ name: "market", number: MARKET_LEDGER, label: "Market", currency: "KRW", decimals: 0 }),
];

/** A declaration that is applied while a console runs. */
export const LATE_DECLARATION = declaration({
  name: "eur",
  number: 978,
  label: MARKUP,
  currency: "EUR",
  decimals: 2,
  zone: "Europe/Berlin",
});

/** A client of one node's HTTP API, with the cluster's own certificate or that of another client. */
export function api(cluster, client = "dev") {
  const certificates = join(cluster.directory, "certs");
  const read = (name) => readFileSync(join(certificates, name));
  const agent = new Agent({
    keepAlive: true,
    ca: read("client-authority.crt"),
    cert: read(`client-${client}.crt`),
    key: read(`client-${client}.key`),
  });
  const [host, port] = cluster.nodes[0].api.split(":");
  return (method, path, body) =>
    new Promise((resolve, reject) => {
      const call = request(
        { agent, host, port, method, path, headers: { "content-type": "application/json" } },
        (answer) => {
          let text = "";
          answer
            .setEncoding("utf8")
            .on("data", (part) => (text += part))
            .on("end", () => {
              resolve({ status: answer.statusCode, ...JSON.parse(text) });
            });
        },
      );
      call.on("error", reject).end(body && JSON.stringify(body));
    });
}

async function create(call, what, events) {
  for (let from = 0; from < events.length; from += BATCH) {
    const answer = await call("POST", `/v1/${what}`, { [what]: events.slice(from, from + BATCH) });
    if (answer.status !== 200 || answer.refused_count > 0) {
      const refused = answer.results?.find((result) => result.status !== "created");
      throw new Error(`${what}: ${answer.status} ${answer.detail ?? ""} ${JSON.stringify(refused)}`);
    }
  }
}

/** Books a transaction in each state, and an order that consists of plain chains. */
async function bookOrders(call) {
  const { rider, promo, clearing, driver, fees } = RIDE;
  const account = (id, reference, ledger = 410) => ({ id, ledger, code: 10, reference });
  await create(call, "accounts", [
    account(rider, "rider:1"),
    account(promo, "promo:1"),
    account(clearing, "clearing"),
    account(driver, "Cash in trust"),
    account(fees, "fees"),
    account("621", SECRET, UNNAMED_LEDGER),
    account("622", "", UNNAMED_LEDGER),
  ]);
  const step = async (path, body, { ledger = 410, status = 201 } = {}) => {
    const answer = await call("PUT", `/v1/ledgers/${ledger}/transactions/${path}`, body);
    if (![status, "created"].includes(answer.status)) throw new Error(`${path}: ${JSON.stringify(answer)}`);
  };
  const item = (name, amount, from, to) => ({ name, amount, code: 3, sources: [{ account_id: from }], to });
  await step("elsewhere", { items: [item("", "5", "621", "622")] }, { ledger: UNNAMED_LEDGER });
  await step("twice", { items: [item("", "1250", POINTS, "502")] }, { ledger: 900 });

  // Its steps fill more than one page.
  const manySplits = Array(63).fill({ account_id: fees, amount: "100", code: 5 });
  await step("long", { items: [{ ...item("", "6300", promo, clearing), splits: manySplits }] });
  for (let refund = 0; refund < 16; refund++) await step(`long/refunds/${refund}`, { items: [{ amount: "63" }] });

  const fare = item("fare", "20000", rider, clearing);
  const sources = [{ account_id: promo, max: "3000" }, { account_id: rider }];
  const splits = [
    { account_id: fees, share: "1/5", code: 5 },
    { account_id: driver, rest: true, code: 6 },
  ];
  await step("ride:17", { hold: {}, items: [{ ...fare, sources }, item("toll", "4000", rider, driver)] });
  await step("ride:17/capture", {
    reference: "receipt 17",
    items: [{ ...fare, amount: "21500", splits }, { name: "toll", amount: "0" }, item("tip", "2000", rider, driver)],
  });
  await step("ride:17/refunds/case-4", { memo: "Detour", items: [{ name: "fare", amount: "7000" }] });
  await step("twice", { hold: { timeout: 86_400 }, items: [fare] });
  await step("expired", { hold: { timeout: 1 }, items: [fare] });
  await step("voided", { hold: {}, items: [fare] });
  await step("voided/void", {});
  await step("overtaken/void", {});
  await step("refused", { items: [item("fare", "5", "621", clearing)] }, { status: 422 });

  const reference = "R-1";
  const transfer = (id, from, to, amount, code, flags) => {
    return { id, debit_account_id: from, credit_account_id: to, amount, ledger: 410, code, flags, reference };
  };
  await create(call, "transfers", [
    transfer("111", rider, clearing, "9000", 3, ["pending"]),
    // The search must find a post and a refund that lack the reference.
    { id: "112", pending_id: "111", amount: "8000", flags: ["post_pending_transfer", "linked"] },
    transfer("113", clearing, fees, "1600", 5, ["linked"]),
    transfer("114", clearing, driver, "6400", 6, []),
    { id: "115", original_id: "114", amount: "500", flags: ["refund", "linked"], reference },
    { id: "116", original_id: "112", amount: "500", flags: ["refund"] },
  ]);
}

/** Books orders whose items don't add up to their totals, and a late entry of 150 in a month that it then closes. */
async function bookMarket(call, accountAdmin) {
  const ledger = MARKET_LEDGER;
  const buyer = "631";
  const seller = "632";
  const platform = "633";
  await create(call, "accounts", [buyer, seller, platform].map((id) => ({ id, ledger, code: 10 })));
  const step = async (path, body) => {
    const answer = await call("PUT", `/v1/ledgers/${ledger}/transactions/${path}`, body);
    if (answer.status !== "created") throw new Error(`${path}: ${JSON.stringify(answer)}`);
  };
  const item = (name, amount, from, to) => ({ name, amount, code: 3, sources: [{ account_id: from }], to });
  const goods = item("goods", "3000", buyer, seller);
  const sellersFee = item("fee", "300", seller, platform);
  const refundedOrders = {
    "buyers-fee": [goods, item("fee", "300", buyer, platform)],
    "cashback-item": [goods, item("cashback", "500", seller, buyer)],
    "cashback-split": [{ ...goods, splits: [{ account_id: buyer, amount: "500", code: 5 }] }],
    "sellers-fee": [goods, sellersFee],
  };
  for (const [id, items] of Object.entries(refundedOrders)) {
    await step(id, { items, reference: "market" });
    await step(`${id}/refunds/1`, { items: [{ name: "goods", amount: "all" }] });
  }
  await step("fee-held", { hold: {}, items: [goods, sellersFee] });
  await step("fee-voided", { hold: {}, items: [goods, sellersFee] });
  await step("fee-voided/void", {});

  // This order has more legs than the console reads.
  const splits = Array(63).fill({ account_id: platform, amount: "100", code: 5 });
  await step("very-long", { items: [{ ...item("", "6300", buyer, seller), splits }], reference: "market" });
  for (let refund = 0; refund < 90; refund++) await step(`very-long/refunds/${refund}`, { items: [{ amount: "63" }] });

  const end = `${Date.parse(`${CLOSED_DAY}T23:59:59.999+09:00`)}999999`;
  await step("late", { items: [item("fee", "150", seller, platform)], effective_at: end });
  const closing = { id: "121", debit_account_id: seller, credit_account_id: platform, ledger, code: 1 };
  await create(accountAdmin, "transfers", [{ ...closing, flags: ["closing_period"], closed_until: end }]);
}

/** Books the market's orders whose numbers are easy to misread, and has a basket and two transfers refused. */
async function bookSpecialOrders(call) {
  const ledger = MARKET_LEDGER;
  const [customer, fees, dailyCap, spent, short, reserved, lapsed] = ["651", "653", "654", "655", "657", "658", "659"];
  const account = (id, reference, flags = []) => ({ id, ledger, code: 10, reference, flags });
  const limited = ["debits_must_not_exceed_credits"];
  await create(call, "accounts", [
    account(customer, "customer"),
    account(RESTAURANT, "restaurant"),
    account(fees, "commissions"),
    account(dailyCap, "cap"),
    account(spent, "spent"),
    account(GOODWILL, "goodwill"),
    account(short, "short", limited),
    account(reserved, "reserved", limited),
    account(lapsed, "lapsed", limited),
    account(HOLDER, "holder"),
    account(TREASURY, "treasury"),
  ]);
  const step = async (path, body, status = "created") => {
    const answer = await call("PUT", `/v1/ledgers/${ledger}/transactions/${path}`, body);
    if (answer.status !== status) throw new Error(`${path}: ${JSON.stringify(answer)}`);
  };
  const item = (name, amount, from, to) => ({ name, amount, code: 3, sources: [{ account_id: from }], to });
  const transfer = (id, from, to, amount, fields) => {
    return { id: String(id), debit_account_id: from, credit_account_id: to, amount, ledger, code: 3, ...fields };
  };
  const hold = { flags: ["pending"] };
  await create(call, "transfers", [
    transfer(141, spent, short, "7000"),
    transfer(142, spent, reserved, "6000"),
    transfer(143, reserved, spent, "1000", hold),
    transfer(144, spent, lapsed, "6000"),
    transfer(145, lapsed, spent, "1000", { ...hold, timeout: 1 }),
    transfer(146, spent, TREASURY, "9876543210987"),
    transfer(147, TREASURY, spent, "1234567890123", hold),
    transfer(148, spent, HOLDER, "700"),
    ...Array.from({ length: 150 }, (_, index) => transfer(2000 + index, HOLDER, spent, "1", hold)),
  ]);

  const basket = { items: [item("book", "10000", short, spent), item("lamp", "30000", short, spent)] };
  await step("basket", basket, 422);
  await step("abandoned", basket, 422);
  await call("PUT", `/v1/ledgers/${ledger}/transactions/abandoned/void`, {});

  const capped = [item("purchase", "9000", customer, fees), item("daily", "9000", dailyCap, spent)];
  await step("capped", { hold: {}, items: capped, reference: "capped orders" });
  await step("capped/capture", { items: capped.map(({ name, amount }) => ({ name, amount })) });
  await step("capped-held", { hold: {}, items: capped, reference: "capped orders" });

  const splits = [{ account_id: fees, amount: "2500", code: 5 }];
  await step("dinner", { items: [{ ...item("food", "10000", customer, RESTAURANT), splits }] });
  await step("dinner/refunds/cold", { items: [{ name: "food", amount: "4000" }], paid_by: GOODWILL });

  while ((await call("GET", `/v1/accounts/${lapsed}`)).account.debits_pending !== "0") await setTimeout(100);
  const transfers = [transfer(151, reserved, spent, "5500"), transfer(152, lapsed, spent, "6500")];
  const answer = await call("POST", "/v1/transfers", { transfers });
  if (answer.refused_count !== 2) throw new Error(`not both were refused: ${JSON.stringify(answer)}`);
}

/** Has a payment refused for each cause with numbers. Then freezes the card, and notes a decline on its statement. */
async function declineCard(call, accountAdmin) {
  const ledger = 840;
  const card = "641";
  const bank = "642";
  const shop = "643";
  await create(call, "accounts", [
    { id: card, ledger, code: 10, flags: ["debits_must_not_exceed_credits"], reference: "card:1" },
    { id: bank, ledger, code: 2, flags: ["credits_must_not_exceed_debits"], reference: "bank:1" },
    { id: shop, ledger, code: 20 },
  ]);
  const pay = async (id, amount, source, to, fields) => {
    const items = [{ amount, code: 3, sources: [source], to }];
    await call("PUT", `/v1/ledgers/${ledger}/transactions/${id}`, { items, ...fields });
  };
  const fromCard = { account_id: card };
  const fromBank = { account_id: bank };
  const bound = (name, limit) => ({ conditions: [{ account_id: card, [name]: limit }] });
  await pay("top-up", "10000", fromBank, card);
  await pay("below_min_balance", "2500", fromCard, bank, bound("min_balance", "9000"));
  await pay("above_max_debits", "2500", fromCard, bank, bound("max_debits", "0"));
  await pay("above_max_balance", "2500", fromBank, card, bound("max_balance", "11000"));
  await pay("above_max_credits", "2500", fromBank, card, bound("max_credits", "12000"));
  await pay("exceeds_credits", "35000", fromCard, bank);
  await pay("sources_insufficient", "12500", { ...fromCard, up_to_balance: true }, bank);
  await pay("exceeds_debits", "10001", { account_id: shop }, bank);

  const freeze = { id: "131", debit_account_id: card, credit_account_id: bank, ledger, code: 1, flags: ["freezing"] };
  await create(accountAdmin, "transfers", [freeze]);
  await pay("decline", "0", fromBank, card, { memo: "Declined: the card is frozen" });
}

/** Makes the books. Returns the transfers that the test looks at, by name. */
export async function fill(cluster) {
  const call = api(cluster);
  const beganAt = BigInt(Date.now()) * 1_000_000n - 60n * DAY_NS;
  let at = beganAt;
  const opened = (id, ledger, code, flags = []) => ({
    id: String(id),
    ledger,
    code,
    flags: [...flags, "imported"],
    timestamp: String(at++),
  });
  const limited = "debits_must_not_exceed_credits";
  await create(call, "accounts", [
    opened(CASH, 410, 1),
    opened(SUBSIDY, 410, 2),
    opened(POINTS, 900, 10),
    opened(502, 900, 10),
    ...Array.from({ length: MERCHANTS }, (_, index) =>
      opened(1001 + index, 410, 20, index === 0 ? [limited, "history"] : [limited]),
    ),
    ...Array.from({ length: WALLETS }, (_, index) => opened(wallet(index), 410, 10, [limited])),
  ]);

  const transfers = [];
  const step = (59n * DAY_NS) / BigInt(CYCLES);
  const add = (time, from, to, amount, code, flags = []) =>
    transfers.push({
      // As version 7 of UUIDs: time first.
      id: String(((time / 1_000_000n) << 80n) | (7n << 76n) | BigInt(transfers.length + 1)),
      debit_account_id: from,
      credit_account_id: to,
      amount: String(amount),
      ledger: 410,
      code,
      flags: [...flags, "imported"],
      timestamp: String(time),
    });
  for (let cycle = 0; cycle < CYCLES; cycle++) {
    const time = beganAt + DAY_NS / 2n + BigInt(cycle) * step;
    const buyer = wallet(cycle % WALLETS);
    add(time, CASH, buyer, 45_000, 1, ["linked"]);
    add(time + 1n, SUBSIDY, buyer, 5_000, 2);
    for (let payment = 1; payment <= 4; payment++) {
      const merchant = String(1001 + ((cycle * 7 + payment) % MERCHANTS));
      add(time + (step / 5n) * BigInt(payment), buyer, merchant, 2_500 + ((cycle * 37 + payment * 911) % 90) * 100, 3);
    }
  }
  await create(call, "transfers", transfers);

  const now = (id, transfer) => ({
    id: String(id),
    debit_account_id: wallet(0),
    credit_account_id: MERCHANT,
    ledger: 410,
    code: 4,
    ...transfer,
  });
  const hold = (id, amount, timeout) => now(id, { amount, timeout, flags: ["pending"] });
  await create(call, "transfers", [
    hold(71, "12000", 259_200),
    hold(72, "9000", 3600),
    hold(73, "8000", 3600),
    hold(74, "7000", 1),
    { id: "75", pending_id: "72", amount: "6500", flags: ["post_pending_transfer"] },
    { id: "76", pending_id: "73", flags: ["void_pending_transfer"] },
    now(77, { amount: "4300", code: 3 }),
    // The imported purchases end half a day ago, which may be in the last month. This purchase is in the present month.
    now(70, { debit_account_id: CASH, credit_account_id: wallet(1), amount: "45000", code: 1 }),
    { id: "78", debit_account_id: POINTS, credit_account_id: "502", amount: "123456", ledger: 900, code: 3 },
  ]);
  await create(call, "accounts", [
    { id: FROZEN, ledger: 410, code: 10, flags: [limited], reference: "wallet:601", memo: MARKUP },
    { id: SHOP, ledger: 410, code: 20, flags: [limited], reference: "shop:602" },
  ]);
  const accountAdmin = api(cluster, "account-admin");
  const control = (id, transfer) => now(id, { debit_account_id: FROZEN, credit_account_id: CASH, ...transfer });
  const order = (id, transfer) => now(id, { debit_account_id: FROZEN, credit_account_id: SHOP, code: 3, ...transfer });
  await create(accountAdmin, "transfers", [control(90, { flags: ["setting_limit"], limit: "50000" })]);
  await create(call, "transfers", [
    order(91, { amount: "20000", reference: ORDER, memo: MARKUP }),
    { id: "92", original_id: "91", amount: "5000", flags: ["refund"], reference: ORDER, memo: FORMULA },
    order(93, { amount: "1000", flags: ["pending"] }),
    order(94, { debit_account_id: SHOP, credit_account_id: CASH, amount: "1000", flags: ["pending"], reference: "4711" }),
  ]);
  await create(accountAdmin, "transfers", [control(95, { flags: ["freezing"], memo: "Reported stolen" })]);
  await bookMarket(call, accountAdmin);
  await bookOrders(call);
  await declineCard(call, accountAdmin);
  const payout = (id, amount, flags) => order(id, { debit_account_id: SHOP, credit_account_id: CASH, amount, flags });
  // Nodes remember the reasons of 100,000 refusals, so that of the first one is forgotten.
  const tooMuch = { amount: "99000000", code: 3 };
  const refusals = [
    ...Array.from({ length: 100_000 }, (_, index) => now(1_000_000 + index, tooMuch)),
    now(79, tooMuch),
    now(79, tooMuch),
    { id: "80", pending_id: "73", amount: "1", flags: ["post_pending_transfer"] },
    { id: "81", debit_account_id: POINTS, credit_account_id: POINTS, amount: "1", ledger: 900, code: 3 },
    now(77, tooMuch),
    // The shop can pay either of the last two, but not both.
    { id: "96", debit_account_id: POINTS, credit_account_id: "502", amount: "1", ledger: 900, code: 3, flags: ["linked"] },
    payout(97, "13000", ["linked"]),
    payout(98, "3360", []),
  ];
  for (let from = 0; from < refusals.length; from += BATCH) {
    const answer = await call("POST", "/v1/transfers", { transfers: refusals.slice(from, from + BATCH) });
    if (answer.status !== 422) throw new Error(`not all were refused: ${answer.status} ${answer.detail}`);
  }
  // These refusals come after the flood, so that the nodes still know their reasons.
  await bookSpecialOrders(call);
  return {
    purchase: transfers[0].id,
    subsidy: transfers[1].id,
    held: "71",
    posted: "72",
    voided: "73",
    expired: "74",
    post: "75",
    paid: "77",
    refused: "79",
    refusedPost: "80",
    refusedPoints: "81",
    refusedLongAgo: "1000000",
    neverSent: "82",
    refunded: "91",
    refund: "92",
    numberedOrder: "94",
    freeze: "95",
    refusedLeg: "97",
    refusedCause: "98",
    refusedWithHold: "151",
    refusedAfterExpiry: "152",
  };
}

/** What the ledger itself says about an account. */
export async function balanceOf(cluster, id) {
  return (await api(cluster)("GET", `/v1/accounts/${id}`)).account.balance;
}
