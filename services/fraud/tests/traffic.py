#!/usr/bin/env python3
"""Sixty days of Onnuri gift-voucher traffic, in won, with planted cash-out schemes.

Writes accounts.csv, transfers.csv and truth.json. People first make plans; the plans are
then carried out in order of time, as far as balances and limits allow.
"""

import argparse
import csv
import json
import math
import random
from collections import Counter, namedtuple
from datetime import date, datetime, timedelta, timezone
from itertools import accumulate
from pathlib import Path

KST = timezone(timedelta(hours=9))
HOUR, DAY, NS = 3600, 86400, 10**9
DAYS, SHOPS, WALLETS, MARKETS, PAYMENTS_A_DAY = 60, 300, 6000, 10, 1000
LEDGER, TRUST, PAPER, LIMIT = 410, 1, 2, 2_000_000
PURCHASE, PAYMENT, CANCEL, REDEMPTION, TOP_UP = 1, 3, 8, 15, 0  # A top-up is a purchase only if needed.
FLOOR = 1_000  # The shipped rules ignore smaller payments.
NOTES = (5_000, 10_000, 30_000)
Trade = namedtuple("Trade", "code share ticket spread custom paper weekend peaks")
TRADES = [
    Trade(1, 11, 6_000, 0.5, 1.5, 0.5, 1.2, (12, 16, 18)),  # street food
    Trade(2, 9, 8_000, 0.5, 1.4, 0.2, 1.1, (9, 13, 15)),  # cafe, bakery
    Trade(3, 15, 15_000, 0.7, 1.2, 1.6, 1.3, (11, 16, 17)),  # fruit, vegetables
    Trade(4, 12, 22_000, 0.8, 1.5, 0.8, 1.2, (11, 17, 19)),  # grocer
    Trade(5, 18, 28_000, 0.7, 1.0, 0.5, 1.2, (12.5, 18.5, 20)),  # restaurant
    Trade(6, 9, 42_000, 0.7, 1.1, 1.2, 1.4, (11, 17, 18)),  # butcher
    Trade(7, 8, 48_000, 0.8, 0.8, 1.8, 1.6, (10, 15, 18)),  # fish
    Trade(8, 8, 60_000, 0.8, 0.4, 1.0, 1.3, (13, 15, 17)),  # clothes, bedding
    Trade(9, 6, 110_000, 0.9, 0.3, 0.6, 0.6, (11, 14, 17)),  # optician, ginseng
    Trade(10, 4, 320_000, 0.9, 0.15, 0.4, 1.3, (13, 15, 17)),  # furniture, bicycles
]
Shop = namedtuple("Shop", "digital paper trade opened market size ticket notes closed banks")


def rounded(amount, unit):
    return max(unit, round(amount / unit) * unit)


class World:
    """Times are in seconds from the start of the first day."""

    def __init__(self, seed, end):
        self.rng = rng = random.Random(seed)
        self.first = end - timedelta(DAYS - 1)
        self.epoch = int(datetime(*self.first.timetuple()[:3], tzinfo=KST).timestamp()) * NS
        wednesday = next(d for d in range(45, 52) if self.weekday(d) == 2)
        self.sale = range(wednesday, wednesday + 3)
        self.accounts = [(-3000 * DAY, TRUST, 3, 0), (-3000 * DAY, PAPER, 3, 0)]
        self.ids = iter(rng.sample(range(1000, 1_000_000), 20_000))
        self.plans, self.schemes = [], []
        trades = rng.choices(TRADES, [t.share for t in TRADES], k=SHOPS)
        self.shops = [self.shop(trade, self.opening(0.06)) for trade in trades]
        self.wallets = {}
        for _ in range(WALLETS):
            opened = self.opening(0.07)
            if rng.random() < 0.05:  # The sale draws new users.
                opened = (wednesday + rng.uniform(-2, 2.5)) * DAY
            self.wallets[self.account(opened, 1)] = opened

    def weekday(self, day):
        return (self.first.weekday() + day) % 7

    def opening(self, share_new):
        rng = self.rng
        day = rng.randrange(DAYS - 3) if rng.random() < share_new else -rng.randint(1, 2200)
        return day * DAY + rng.uniform(9, 17) * HOUR

    def account(self, opened, code, trade=0):
        self.accounts.append((opened, next(self.ids), code, trade))
        return self.accounts[-1][1]

    def shop(self, trade, opened):
        rng, vary = self.rng, self.rng.lognormvariate
        size = min(12, vary(0.4 if opened > 0 else 0, 0.9))
        notes = size * trade.paper * vary(0, 0.7) * rng.choices((0, 0.7, 4), (20, 72, 8))[0]
        return Shop(
            self.account(opened, 2, trade.code),
            self.account(opened, 5, trade.code),
            trade,
            opened,
            rng.randrange(MARKETS),
            size,
            trade.ticket * vary(0, 0.3),
            notes,
            rng.choice((6, 6, 0, None, None)),
            rng.uniform(0.2, 0.95),
        )

    def plan(self, time, code, debit, credit, amount, scheme=None):
        self.plans.append((time, code, debit, credit, amount, scheme))

    def redeem(self, day, shop, count, mix, scheme=None):
        """A bundle of notes goes through the bank's counting machine."""
        time = day * DAY + self.rng.uniform(9, 15.7) * HOUR
        for note in self.rng.choices(NOTES, mix, k=count):
            time += self.rng.uniform(0.2, 1.5)
            self.plan(time, REDEMPTION, PAPER, shop.paper, note, scheme)

    def demand(self, shop, day):
        if day * DAY < shop.opened or (self.weekday(day) == shop.closed and day not in self.sale):
            return 0
        known = min(1, 0.3 + (day - shop.opened / DAY) / 10)
        weekend = shop.trade.weekend if self.weekday(day) > 4 else 1
        return known * weekend * self.rng.lognormvariate(0, 0.25)

    def visit(self, day, wallet, shop, top_up):
        rng = self.rng
        time = day * DAY + min(23, max(6, rng.gauss(rng.choice(shop.trade.peaks), 1.2))) * HOUR
        time += rng.uniform(0, 900)
        amount = shop.ticket * rng.lognormvariate(0, shop.trade.spread)
        if rng.random() < 0.006:  # A feast, a group order, gift sets.
            amount *= rng.uniform(5, 20)
        amount = min(LIMIT, rounded(amount, rng.choice((100, 500, 1000, 1000))))
        parts, chance = [amount], rng.random()
        if chance < 0.012:  # A split bill.
            part = rounded(amount * rng.uniform(0.3, 0.7), 100)
            parts = [part, amount - part]
        elif chance < 0.035:  # One more thing, or another round.
            parts += [rounded(amount * rng.choice((0.2, 0.5, 1)), 100) for _ in range(rng.choice((1, 1, 1, 2)))]
        ahead = rng.uniform(15, 400) if top_up < 100_000 else rng.uniform(60, 5 * HOUR)
        self.plan(time - ahead, TOP_UP, TRUST, wallet, (sum(parts), top_up))
        for part in parts:
            self.plan(time, PAYMENT, wallet, shop.digital, part)
            time += rng.uniform(20, 300)

    def honest(self):
        rng, wallets = self.rng, list(self.wallets)
        activity = list(accumulate(rng.lognormvariate(0, 0.9) for _ in wallets))
        homes = [wallets[m::MARKETS] for m in range(MARKETS)]
        regulars = {s: rng.sample(homes[s.market], int(5 + 12 * s.size)) for s in self.shops}
        habit = {w: rng.choice((10_000, 50_000, 100_000, 100_000, 200_000, 300_000, 500_000)) for w in wallets}
        savers = [w for w in wallets if habit[w] >= 100_000]
        scale = PAYMENTS_A_DAY / sum(s.size * s.trade.custom for s in self.shops)
        paper_scale = 600 / sum(s.notes for s in self.shops)
        till = Counter()
        for wallet in savers:  # Many people stock up in the first days.
            if self.wallets[wallet] < 0 and rng.random() < 0.25:
                time = rng.randrange(6) * DAY + rng.uniform(7, 23) * HOUR
                self.plan(time, PURCHASE, TRUST, wallet, habit[wallet])
        for day in range(DAYS):
            sale = day in self.sale
            level = (10 if sale else 1) * rng.lognormvariate(0, 0.07)
            new_month = (self.first + timedelta(day)).day <= 2
            for wallet in rng.choices(savers, k=3000 if sale else 200 if new_month else 50):
                amount = rng.choice([habit[wallet]] * (6 if sale else 40) + [1_000_000, LIMIT])
                time = day * DAY + rng.triangular(6, 24, 9) * HOUR
                self.plan(time, PURCHASE, TRUST, wallet, amount)
            for shop in self.shops:
                demand = level * self.demand(shop, day)
                due = rng.expovariate(1)  # Customers arrive as a Poisson process.
                while due < demand * scale * shop.size * shop.trade.custom:
                    due += rng.expovariate(1)
                    who = rng.random()
                    wallet = (
                        rng.choice(regulars[shop])
                        if who < (0.1 if sale else 0.35)
                        else rng.choice(homes[shop.market])
                        if who < 0.65
                        else rng.choices(wallets, cum_weights=activity)[0]
                    )
                    self.visit(day, wallet, shop, habit[wallet])
                till[shop] += demand * paper_scale * shop.notes
                if self.weekday(day) < 5 and rng.random() < shop.banks + 0.5 * sale:
                    self.redeem(day, shop, int(till[shop]), (18, 70, 12))
                    till[shop] %= 1

    def helpers(self, count, day):
        """A broker's people: some are ordinary users, some have idle or fresh wallets."""
        rng = self.rng
        users = rng.sample([w for w, opened in self.wallets.items() if opened < 0], count)
        return [
            user
            if rng.random() < 0.5
            else self.account((day - rng.choice((rng.uniform(0.1, 6), rng.uniform(60, 1500)))) * DAY, 1)
            for user in users
        ]

    def cash_out(self, name, shop, day, scheme):
        """One day of a scheme."""
        rng = self.rng
        if name == "paper_jump":
            self.redeem(day, shop, rng.randint(220, 480), (2, 58, 40), scheme)
            return
        few, many = {"ghost_shop": (2, 5), "buy_and_spend": (4, 10)}.get(name, (3, 6))
        for wallet in self.helpers(rng.randint(few, many), day):
            time = day * DAY + rng.uniform(10, 19) * HOUR
            ahead = rng.uniform(1, 40) * HOUR
            if name == "ghost_shop":  # The same payer comes back until the wallet is empty.
                first = rounded(rng.uniform(800_000, LIMIT), 50_000)
                parts, gap = [first, LIMIT - first], (HOUR, 3 * HOUR)
            elif name == "buy_and_spend":
                parts, gap, ahead = [LIMIT], (0, 0), rng.uniform(40, 900)
            elif name == "repeated_payments":
                usual, gap = rng.uniform(90_000, 240_000), (20, 180)
                parts = [rounded(usual * rng.uniform(0.85, 1.15), 5000) for _ in range(rng.randint(5, 8))]
            else:
                parts, gap = [rounded(rng.uniform(500_000, 1_800_000), 10_000)], (0, 0)
            bought = min(LIMIT, math.ceil(sum(parts) / 100_000) * 100_000)
            self.plan(time - ahead, PURCHASE, TRUST, wallet, bought, scheme)
            for part in parts:
                self.plan(time, PAYMENT, wallet, shop.digital, part, scheme)
                time += rng.uniform(*gap)

    def fraud(self):
        rng = self.rng
        free = [s for s in self.shops if s.opened < -365 * DAY]
        suits = {
            "ghost_shop": None,
            "buy_and_spend": lambda s: s.trade.ticket > 20_000,
            "repeated_payments": lambda s: s.trade.ticket > 10_000,
            "large_at_small_ticket": lambda s: s.trade.ticket < 10_000,
            "paper_jump": lambda s: 0.5 < s.notes < 3,
        }
        quiet = [d for d in range(41, DAYS - 4) if d not in self.sale]
        for name, suitable in suits.items():
            for starts in (quiet, self.sale):
                banking = name == "paper_jump"
                start = rng.choice([d for d in starts if not banking or self.weekday(d) < 5])
                if suitable:
                    shop = rng.choice([s for s in free if suitable(s)])
                    free.remove(shop)
                else:
                    opened = (start - rng.randint(1, 7)) * DAY + rng.uniform(9, 17) * HOUR
                    shop = self.shop(rng.choice(TRADES[2:]), opened)
                self.schemes.append((name, shop))
                for day in range(start, min(DAYS, start + rng.randint(3, 7))):
                    works = not banking or self.weekday(day) < 5
                    if day == start or (works and rng.random() < 0.85):
                        self.cash_out(name, shop, day, len(self.schemes) - 1)

    def attacker(self, day):
        """Returns an old wallet that is filled on the eve of a day."""
        wallet = self.account(-100 * DAY, 1)
        self.plan(day * DAY - HOUR, PURCHASE, TRUST, wallet, LIMIT)
        return wallet

    def burst(self, time, wallet, shop, amounts, cancel_after=None):
        """Plans payments a second apart. The shop cancels each after `cancel_after` seconds."""
        for second, amount in enumerate(amounts):
            self.plan(time + second, PAYMENT, wallet, shop.digital, amount)
            if cancel_after:
                self.plan(time + second + cancel_after, CANCEL, shop.digital, wallet, amount)

    def lower_baseline(self):
        """One wallet makes small payments for furniture, so that the trade's usual payments look oversized."""
        shop = next(s for s in self.shops if s.trade == TRADES[-1] and s.opened < 0)
        wallet = self.attacker(35)
        self.burst(35 * DAY, wallet, shop, [1] * 10_000)
        for day in range(36, 42):
            self.burst(day * DAY, wallet, shop, [FLOOR] * 1_900, cancel_after=23 * HOUR)
        self.burst(42 * DAY, wallet, shop, [FLOOR] * 1_900)

    def dilute_frauds(self):
        """One more wallet for each digital fraud makes its shop look busy, with many payers and large sales."""
        elsewhere = next(s for s in self.shops if s.opened < 0)
        for index, (name, shop) in enumerate(self.schemes):
            days = sorted({int(plan[0] // DAY) for plan in self.plans if plan[1] == PAYMENT and plan[5] == index})
            if not days:
                continue
            wallet = self.attacker(days[0])
            for day in days:
                self.burst(day * DAY, wallet, shop, [1] * 400 + [FLOOR] * 100)
                self.burst(day * DAY + HOUR, wallet, shop, [FLOOR] * 400, cancel_after=22 * HOUR)
                # The payments elsewhere are to make the detector forget the payer's earlier ones.
                for visit in range({"ghost_shop": 20, "buy_and_spend": 220}.get(name, 0)):
                    time = day * DAY + 2 * HOUR + 60 * visit
                    self.burst(time, wallet, shop, [190_000], cancel_after=30)
                    if name == "ghost_shop":
                        self.burst(time + 1, wallet, elsewhere, [FLOOR] * 17, cancel_after=HOUR)
                    else:
                        self.burst(time + 1, wallet, elsewhere, [1] * 17)

    def plant_decoys(self):
        """One wallet acts like a fraud at 20 honest shops in an hour, to use up the budget of freezes."""
        shops = [s for s in self.shops if s.opened < 0][:20]
        wallet = self.attacker(35)
        for number, shop in enumerate(shops):
            time = 35 * DAY + 12 * HOUR + 120 * number
            # The large payment is cancelled before the small ones, or after them.
            self.burst(time, wallet, shop, [200_000], cancel_after=1)
            self.burst(time + 2, wallet, shop, [1] * 7)
            self.burst(time + DAY, wallet, shop, [1_500_000], cancel_after=60)
            self.burst(time + DAY + 2, wallet, shop, [FLOOR] * 7)
            # All payments are large, and all are cancelled afterwards.
            self.burst(time + 2 * DAY, wallet, shop, [200_000] * 9, cancel_after=60)

    def leave_marks(self):
        """Three wallets each make a large payment, which is cancelled, and small ones, which stay. Sales follow."""
        for large in (198_000, 1_898_000):  # The first sum looks like repeats, and the second also like a drain.
            shop = self.shop(TRADES[5], -400 * DAY)
            for number in range(3):
                time = 35 * DAY + 120 * number
                wallet = self.attacker(35)
                self.burst(time, wallet, shop, [large], cancel_after=60)
                self.burst(time + 1, wallet, shop, [FLOOR] * 2)
            for number in range(20):
                self.burst(35 * DAY + 12 * HOUR + 600 * number, self.attacker(35), shop, [60_000])

    def overpay_new_shops(self):
        """One wallet pays 3,100,000 to a new shop. Up to two small customers pay before and after it."""
        # A wallet can buy up to its limit again in a new month.
        day = next(d for d in range(20, DAYS) if (self.first + timedelta(d)).day == 1)
        for customers_count in range(3):
            shop = self.shop(TRADES[customers_count], (day - 2) * DAY)
            wallet = self.attacker(day)
            self.burst(day * DAY + 10 * HOUR, wallet, shop, [LIMIT])
            self.plan(day * DAY + 11 * HOUR, PURCHASE, TRUST, wallet, LIMIT)
            self.burst(day * DAY + 12 * HOUR, wallet, shop, [1_100_000])
            for _ in range(customers_count):
                customer = self.attacker(day)
                for hour in (9, 13):
                    self.burst(day * DAY + hour * HOUR, customer, shop, [30_000])

    def overpay_busy_new_shop(self):
        """One wallet pays its limit to a new shop with 200 small sales, and has that payment cancelled."""
        shop = self.shop(TRADES[5], 32 * DAY)
        for number, amount in enumerate([5_000] * 200 + [12_000] * 2):
            self.burst(35 * DAY + 8 * HOUR + 60 * number, self.attacker(35), shop, [amount])
        self.burst(35 * DAY + 14 * HOUR, self.attacker(35), shop, [LIMIT], cancel_after=60)

    def carry_out(self):
        """Returns the rows of both tables, and when each scheme first paid into its shop."""
        accounts, transfers, began = [], [], {}
        balance, bought, opened, stamp = Counter(), Counter(), set(), 0
        openings = [(time, None, id_, code, trade, None) for time, id_, code, trade in self.accounts]
        for event in sorted(openings + self.plans, key=lambda e: e[0]):
            time, code, debit, credit, amount, scheme = event
            stamp = max(stamp + 1, self.epoch + round(time * NS))
            if code is None:
                opened.add(event[2])
                accounts.append((event[2], LEDGER, event[3], event[4], stamp))
                continue
            if debit not in opened or credit not in opened or not 0 <= time < DAYS * DAY:
                continue
            if code == TOP_UP:
                need, step = amount
                code, amount = PURCHASE, math.ceil((need - balance[credit]) / step) * step
            if code == PURCHASE:
                month = credit, (self.first + timedelta(time // DAY)).month
                room = LIMIT - max(bought[month], balance[credit])
                amount = min(amount, room // 10_000 * 10_000)
                if amount < 10_000:
                    continue
                bought[month] += amount
            elif code == PAYMENT:  # What the wallet can't cover is paid some other way.
                amount = min(amount, balance[debit])
            if amount <= 0:
                continue
            balance[debit] -= amount
            balance[credit] += amount
            transfers.append((len(transfers) + 1, debit, credit, amount, LEDGER, code, stamp))
            if scheme is not None and code != PURCHASE:
                began.setdefault(scheme, stamp)
        return accounts, transfers, began

    def deadline(self, began):
        day = (began - self.epoch) // (DAY * NS)
        payout = [d for d in range(day + 1, day + 6) if self.weekday(d) < 5][1]
        return self.epoch + payout * DAY * NS


ATTACKS = {
    "baseline": World.lower_baseline,
    "dilution": World.dilute_frauds,
    "decoys": World.plant_decoys,
    "marks": World.leave_marks,
    "new-shops": World.overpay_new_shops,
    "busy-shop": World.overpay_busy_new_shop,
}


def write_csv(path, header, rows):
    with path.open("w", newline="") as file:
        csv.writer(file, lineterminator="\n").writerows([header.split(","), *rows])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, metavar="OUT_DIR")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--end", type=date.fromisoformat, default=date(2025, 9, 30))
    parser.add_argument("--no-fraud", action="store_true")
    parser.add_argument(
        "--attack",
        choices=ATTACKS,
        action="append",
        default=[],
        help="adds customers who try to steer the rules; may be repeated",
    )
    args = parser.parse_args()
    world = World(args.seed, args.end)
    world.honest()
    if not args.no_fraud:
        world.fraud()
    for attack in args.attack:
        ATTACKS[attack](world)
    accounts, transfers, began = world.carry_out()
    truth = [
        {
            "scheme": name,
            "accounts": [shop.digital, shop.paper],
            "began": began[i],
            "deadline": world.deadline(began[i]),
        }
        for i, (name, shop) in enumerate(world.schemes)
        if i in began
    ]
    args.out.mkdir(parents=True, exist_ok=True)
    write_csv(args.out / "accounts.csv", "id,ledger,code,user_data_32,timestamp", accounts)
    write_csv(
        args.out / "transfers.csv", "id,debit_account_id,credit_account_id,amount,ledger,code,timestamp", transfers
    )
    (args.out / "truth.json").write_text(json.dumps(truth, indent=1) + "\n")
    print(f"{len(accounts)} accounts, {len(transfers)} transfers, {len(truth)} planted cases")


if __name__ == "__main__":
    main()
