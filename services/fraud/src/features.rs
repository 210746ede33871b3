//! The features of a payment: what rules and the model know of it. Training, backtests and watching all get them from
//! `Windows::observe`.
//!
//! Terms
//! * The *scheme* operates the ledger. Each account that isn't a customer's is the scheme's own.
//! * A *trade* is a line of business: the payees with the same `code` and `user_data_32`.
//! * A *baseline* sums the payments to a group of payees, so that one payee can be compared with the others.
//! * A *signal* is a condition in the rules' file. It *marks* the payments for which it holds, and a payee's windows
//!   count the payers of marked payments.
//!
//! Invariants
//! * A feature depends only on the transfers up to this one, of the last `HISTORY`, and on verdicts that were known by
//!   then. The clock is never read.
//! * Memory for an account is bounded, and is freed after 30 days without a payment.
//! * A payment below `payment_min` is in no window, and a payment that is taken back leaves all windows.
//! * A payer counts once in a payee's signal, and with one payment a day in a trade's baseline.
//!
//! Not here: the meaning of each feature (docs/reference/fraud.md).

use std::collections::HashMap;

use jangbu_client::{Account, AccountId, Transfer, TransferFlags};

use crate::{
    config::Config,
    recent::{Payment, Recent, Trade},
    window::{DAY, Moment, PerWindow, SECOND_NS, SIGNALS_MAX, Series, SignalTimes, Time, Totals},
};

/// How far back a transfer can affect a feature: signals are counted over 7 days, and read windows of 30 days.
pub(crate) const HISTORY: Time = 38 * DAY;

/// Ages are cut off, so that a model can't learn the date from them.
const DAYS_MAX: f64 = 365.0;

/// The timestamps at which reviewers have confirmed each account's frauds, oldest first.
pub(crate) type Verdicts = HashMap<AccountId, Vec<u64>>;

/// A transfer with its debit and its credit account.
#[derive(Clone, Copy)]
pub(crate) struct Event<'a> {
    pub(crate) transfer: &'a Transfer,
    pub(crate) payer: &'a Account,
    pub(crate) payee: &'a Account,
}

/// The sliding windows of all active accounts, and the baselines.
#[derive(Default)]
pub(crate) struct Windows {
    payers: HashMap<AccountId, Payer>,
    payees: HashMap<AccountId, Payee>,
    /// The baseline of each trade.
    trades: HashMap<Trade, Series>,
    /// The baseline of all payees with the same code.
    codes: HashMap<u16, Series>,
    /// The time of the last transfer that was added.
    now: Moment,
}

#[derive(Default)]
struct Payer {
    payments: Series,
    fundings: Series,
    /// The time of the payer's last funding.
    funded_at: Option<Time>,
    recent: Recent,
}

#[derive(Default)]
struct Payee {
    payments: Series,
    /// These are the payee's payments that count in the baselines.
    in_baseline: Series,
}

impl Event<'_> {
    fn amount(&self) -> u64 {
        u64::try_from(self.transfer.amount.0).unwrap_or(u64::MAX)
    }

    /// Returns whether this refund or cancel matches `payment`, which the event's credit account has made.
    fn takes_back(&self, config: &Config, payment: &Payment) -> bool {
        if let Some(original_id) = self.transfer.original_id() {
            return payment.id == original_id;
        }
        // The scheme may advance the money for the payee.
        let is_for_payee = self.payer.id == payment.payee || !config.is_customer(self.payer);
        is_for_payee && payment.amount == self.amount()
    }
}

impl Windows {
    /// Adds a transfer to the windows. If the transfer is a payment, returns its features in the order of
    /// `Config::features`.
    pub(crate) fn observe(&mut self, config: &Config, verdicts: &Verdicts, event: Event<'_>) -> Option<Vec<f64>> {
        let transfer = event.transfer;
        // A hold counts when it is posted.
        let unposted = TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER);
        if transfer.amount.is_zero() || transfer.flags.intersects(unposted) {
            return None;
        }

        let now = &self.advance(config, transfer.timestamp);
        if transfer.flags.contains(TransferFlags::REFUND) || config.cancels.contains(&transfer.code) {
            self.take_back(config, event, now);
            return None;
        }
        if config.fundings.contains(&transfer.code) && config.is_customer(event.payee) {
            let funded = self.payers.entry(event.payee.id).or_default();
            funded.fundings.add(now, event.amount());
            funded.funded_at = Some(now.time);
        }
        if !config.payments.contains(&transfer.code) || event.amount() < config.payment_min {
            return None;
        }

        self.add_payment(config, event, now);
        let mut values = self.describe(config, verdicts, event);
        let mut signals = [false; SIGNALS_MAX];
        for (is_marked, signal) in signals.iter_mut().zip(&config.signals) {
            // A signal that can't be evaluated marks the payment, which a reviewer will notice.
            *is_marked = signal.holds(&values).unwrap_or(true);
        }
        let totals = self.mark(event, signals, now);
        for index in 0..config.signals.len() {
            values.push(totals.day.signals[index]);
            values.push(totals.week.signals[index]);
        }
        Some(values)
    }

    /// Adds a payment to the windows of its payer and its payee.
    ///
    /// An account of the scheme has no windows, because it pays on behalf of many people.
    fn add_payment(&mut self, config: &Config, event: Event<'_>, now: &Moment) {
        let mut payment = Payment {
            id: event.transfer.id,
            at: now.time,
            payee: event.payee.id,
            trade: Trade::of(event.payee),
            amount: event.amount(),
            is_in_baseline: true,
            signals: [false; SIGNALS_MAX],
        };
        if config.is_customer(event.payer) {
            let payer = self.payers.entry(event.payer.id).or_default();
            payment.is_in_baseline = !payer.recent.is_in_baseline_today(payment.trade, now);
            payer.payments.add(now, payment.amount);
            payer.recent.push(payment, now);
        }
        if config.is_customer(event.payee) {
            self.update_sales(&payment, |series| series.add(now, payment.amount));
        }
    }

    /// Subtracts a refund or a cancel from the windows, at the time of its payment.
    fn take_back(&mut self, config: &Config, event: Event<'_>, now: &Moment) {
        // The money flows back, so this event's payee is the payer of the original payment.
        let Some(payer) = self.payers.get_mut(&event.payee.id) else { return };
        let month_start = now.starts().month;
        let found = payer.recent.since(month_start).enumerate().find(|(_, payment)| event.takes_back(config, payment));
        let Some((index, &payment)) = found else { return };

        let mut rest = payment.amount.saturating_sub(event.amount());
        if rest < config.payment_min {
            rest = 0;
        }
        let removed_count = if rest == 0 { 1 } else { 0 };
        let subtract = |series: &mut Series| series.subtract(payment.at, removed_count, payment.amount - rest);

        // If the payment is removed, the payee's signals count the payer at its last marked payment that remains.
        let counted_at = payer.recent.signal_times(payment.payee, now);
        payer.recent.reduce(index, rest);
        subtract(&mut payer.payments);
        if let Some(payee) = self.payees.get_mut(&payment.payee) {
            payee.payments.move_signals(counted_at, payer.recent.signal_times(payment.payee, now));
            self.update_sales(&payment, subtract);
        }
    }

    /// Updates each series in which a payment counts on its payee's side.
    fn update_sales(&mut self, payment: &Payment, update: impl Fn(&mut Series)) {
        let payee = self.payees.entry(payment.payee).or_default();
        update(&mut payee.payments);
        if payment.is_in_baseline {
            update(&mut payee.in_baseline);
            update(self.trades.entry(payment.trade).or_default());
            update(self.codes.entry(payment.trade.code).or_default());
        }
    }

    /// Returns the features of the payment that was just added, without those of signals.
    fn describe(&self, config: &Config, verdicts: &Verdicts, event: Event<'_>) -> Vec<f64> {
        let no_payer = Payer::default();
        let no_payee = Payee::default();
        let no_baseline = Series::default();
        let view = View {
            config,
            verdicts,
            event,
            now: &self.now,
            payer: self.payers.get(&event.payer.id).unwrap_or(&no_payer),
            payee: self.payees.get(&event.payee.id).unwrap_or(&no_payee),
            trade: self.trades.get(&Trade::of(event.payee)).unwrap_or(&no_baseline),
            all: self.codes.get(&event.payee.code).unwrap_or(&no_baseline),
        };
        let mut values = Vec::with_capacity(config.features.len());
        view.describe(&mut |_, value| values.push(value));
        values
    }

    /// Counts the signals of the payment that was just added, and returns its payee's totals.
    ///
    /// A payer is counted only at its last marked payment, so each window has the number of distinct payers.
    fn mark(&mut self, event: Event<'_>, signals: [bool; SIGNALS_MAX], now: &Moment) -> PerWindow<Totals> {
        let Some(payee) = self.payees.get_mut(&event.payee.id) else { return PerWindow::default() };
        if let Some(payer) = self.payers.get_mut(&event.payer.id) {
            let counted_at = payer.recent.signal_times(event.payee.id, now);
            payer.recent.mark_newest(signals);
            payee.payments.move_signals(counted_at, payer.recent.signal_times(event.payee.id, now));
        } else {
            // Each payment from an account of the scheme counts as a different payer.
            payee.payments.move_signals(SignalTimes::default(), signals.map(|is_marked| is_marked.then_some(now.time)));
        }
        payee.payments.totals(now)
    }

    /// Returns the number of accounts that have windows. An account that both pays and is paid counts twice.
    pub(crate) fn accounts_count(&self) -> usize {
        self.payers.len() + self.payees.len()
    }

    /// Returns the start of the local day of the last transfer that was added.
    pub(crate) fn today(&self) -> Time {
        self.now.today()
    }

    /// Moves the end of the windows to a timestamp, and returns that moment. The first call of a day removes the
    /// accounts and trades that were idle for 30 days.
    fn advance(&mut self, config: &Config, timestamp: u64) -> Moment {
        let previous_day = self.now.today();
        self.now.move_to(timestamp / SECOND_NS, &config.time_zone);
        let now = self.now;
        if now.today() != previous_day {
            self.payers.retain(|_, payer| !payer.payments.is_idle(&now) || !payer.fundings.is_idle(&now));
            self.payees.retain(|_, payee| !payee.payments.is_idle(&now));
            self.trades.retain(|_, series| !series.is_idle(&now));
        }
        now
    }
}

/// Returns the names of the built-in features, in the order of their values. The features of signals follow them.
pub(crate) fn built_in_names() -> Vec<String> {
    // Describing an empty payment gives the names, so names and values can't get out of step.
    let account = Account::default();
    let view = View {
        config: &Config::default(),
        verdicts: &Verdicts::new(),
        event: Event { transfer: &Transfer::default(), payer: &account, payee: &account },
        now: &Moment::default(),
        payer: &Payer::default(),
        payee: &Payee::default(),
        trade: &Series::default(),
        all: &Series::default(),
    };
    let mut names = Vec::new();
    view.describe(&mut |name_parts, _| names.push(name_parts.concat()));
    names
}

/// A payment, and the windows to which it has been added.
struct View<'a> {
    config: &'a Config,
    verdicts: &'a Verdicts,
    event: Event<'a>,
    /// The time of the payment.
    now: &'a Moment,
    payer: &'a Payer,
    payee: &'a Payee,
    /// The baseline of the payee's trade.
    trade: &'a Series,
    /// The baseline of all payees with the payee's code.
    all: &'a Series,
}

impl View<'_> {
    /// Calls `put` for each built-in feature, with the parts of its name and its value. Trained models depend on the
    /// order.
    fn describe(&self, put: &mut impl FnMut(&[&str], f64)) {
        let now = self.now;
        let amount = self.event.amount() as f64;
        put(&["amount"], amount);
        put(&["code"], self.event.transfer.code.into());
        put(&["hour"], self.config.time_zone.hour(self.event.transfer.timestamp).into());

        let payer = self.payer.payments.totals(now);
        let payee = self.payee.payments.totals(now);
        let payee_in_baseline = self.payee.in_baseline.totals(now);
        let trade = without_payee(&self.trade.totals(now), &payee_in_baseline);
        let all = without_payee(&self.all.totals(now), &payee_in_baseline);
        for (side, windows) in [("payer", &payer), ("payee", &payee), ("trade", &trade)] {
            for (window, totals) in windows.named() {
                put(&[side, ".count_", window], totals.count);
                put(&[side, ".sum_", window], totals.sum);
                put(&[side, ".mean_", window], totals.mean());
            }
            put(&[side, ".amount_ratio"], ratio(amount, windows.month.mean()));
        }

        self.describe_account("payer", self.event.payer, &payer, put);
        self.describe_account("payee", self.event.payee, &payee, put);
        put(&["payee.trade"], self.event.payee.user_data_32.into());
        self.describe_baseline_growth("trade", &trade, put);
        self.describe_baseline_growth("all", &all, put);
        self.describe_payer_activity(put);
        self.describe_pair(payee.week.sum, put);
    }

    /// Describes the payer's or the payee's account: its code, its age, its last fraud, and the growth of its sums.
    fn describe_account(
        &self,
        side: &str,
        account: &Account,
        totals: &PerWindow<Totals>,
        put: &mut impl FnMut(&[&str], f64),
    ) {
        let paid_at = self.event.transfer.timestamp;
        let days_since = |timestamp: u64| {
            let seconds = paid_at.saturating_sub(timestamp) as f64 / 1e9;
            (seconds / DAY as f64).min(DAYS_MAX)
        };
        let frauds = self.verdicts.get(&account.id).map(Vec::as_slice).unwrap_or_default();
        let last_fraud = frauds.iter().copied().rfind(|confirmed_at| *confirmed_at < paid_at);
        put(&[side, ".code"], account.code.into());
        put(&[side, ".age_days"], days_since(account.timestamp));
        put(&[side, ".days_since_fraud"], last_fraud.map_or(DAYS_MAX, days_since));

        let starts = self.now.starts();
        let opened_at = account.timestamp / SECOND_NS;
        let history_start = starts.month.max(opened_at);
        for window in GrowthWindow::day_and_week(&starts, totals) {
            let earlier_sum = totals.month.sum - window.totals.sum;
            let usual_sum = window.usual_total(earlier_sum, history_start);
            put(&[side, ".usual_sum_", window.name], usual_sum);
            put(&[side, ".growth_", window.name], window.totals.sum / usual_sum.max(1.0));
        }
    }

    /// Describes the growth of a baseline by its number of payments, which a few large frauds don't move.
    fn describe_baseline_growth(&self, baseline: &str, totals: &PerWindow<Totals>, put: &mut impl FnMut(&[&str], f64)) {
        let starts = self.now.starts();
        for window in GrowthWindow::day_and_week(&starts, totals) {
            let earlier_count = totals.month.count - window.totals.count;
            let usual_count = window.usual_total(earlier_count, starts.month);
            put(&[baseline, ".growth_", window.name], (window.totals.count + 1.0) / (usual_count + 1.0));
        }
    }

    /// Describes the payer's previous payment and its fundings. If there was none in 30 days, the time since is 30
    /// days.
    fn describe_payer_activity(&self, put: &mut impl FnMut(&[&str], f64)) {
        let now = self.now;
        let month_start = now.starts().month;
        let minutes_since = |time: Option<Time>| match time {
            Some(time) if time >= month_start => ((now.time - time) / 60) as f64,
            _ => (30 * DAY / 60) as f64,
        };
        // The newest payment is the one that is being described.
        let previous = self.payer.recent.since(month_start).nth(1);
        put(&["payer.minutes_since_payment"], minutes_since(previous.map(|payment| payment.at)));
        put(&["payer.previous_amount"], previous.map_or(0.0, |payment| payment.amount as f64));
        put(&["payer.minutes_since_funding"], minutes_since(self.payer.funded_at));
        put(&["payer.funding_1d"], self.payer.fundings.totals(now).day.sum);
    }

    /// Describes what this payer has paid to this payee.
    fn describe_pair(&self, payee_week_sum: f64, put: &mut impl FnMut(&[&str], f64)) {
        let now = self.now;
        let starts = now.starts();
        let ten_minutes = self.pair_totals(now.time.saturating_sub(10 * 60));
        let day = self.pair_totals(starts.day);
        let week = self.pair_totals(starts.week);
        for (window, totals) in [("10m", ten_minutes), ("1d", day), ("7d", week)] {
            put(&["pair.count_", window], totals.count);
            put(&["pair.sum_", window], totals.sum);
        }
        put(&["pair.share_7d"], ratio(week.sum, payee_week_sum));
    }

    /// Sums what the payer has paid the payee from a time on.
    fn pair_totals(&self, start: Time) -> Totals {
        let mut totals = Totals::default();
        for payment in self.payer.recent.since(start).filter(|payment| payment.payee == self.event.payee.id) {
            totals.count += 1.0;
            totals.sum += payment.amount as f64;
        }
        totals
    }
}

/// A window that is compared with the earlier part of the last 30 days.
struct GrowthWindow {
    name: &'static str,
    start: Time,
    length: Time,
    totals: Totals,
}

impl GrowthWindow {
    fn day_and_week(starts: &PerWindow<Time>, totals: &PerWindow<Totals>) -> [GrowthWindow; 2] {
        [
            GrowthWindow { name: "1d", start: starts.day, length: DAY, totals: totals.day },
            GrowthWindow { name: "7d", start: starts.week, length: 7 * DAY, totals: totals.week },
        ]
    }

    /// Returns the total that this window would have at the earlier rate.
    ///
    /// `earlier_total` accrued between `history_start` and the window's start. That period counts as at least a day.
    fn usual_total(&self, earlier_total: f64, history_start: Time) -> f64 {
        let earlier_length = self.start.saturating_sub(history_start).max(DAY);
        earlier_total * self.length as f64 / earlier_length as f64
    }
}

/// Subtracts a payee's own payments from a baseline, because the payee could otherwise make itself the norm.
fn without_payee(baseline: &PerWindow<Totals>, payee: &PerWindow<Totals>) -> PerWindow<Totals> {
    let subtract = |whole: Totals, part: Totals| Totals {
        count: whole.count - part.count,
        sum: (whole.sum - part.sum).max(0.0),
        ..Totals::default()
    };
    PerWindow {
        hour: subtract(baseline.hour, payee.hour),
        day: subtract(baseline.day, payee.day),
        week: subtract(baseline.week, payee.week),
        month: subtract(baseline.month, payee.month),
    }
}

fn ratio(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use jangbu_client::{Amount, ChangeEvent, EventKind, Leg, LegRole, Name, StepKind, Text, TransferId};

    use super::*;
    use crate::window::HOUR;

    const RULES: &str = "ledger = 1\nalerts_ledger = 2\npayments = [3]\nfundings = [1]\ncustomers = [1, 2]\n\
                         cancels = [8]\n[[signal]]\nname = 'large'\nwhen = 'amount >= 300'";
    /// The codes of transfers.
    const FUNDING: u16 = 1;
    const PAYMENT: u16 = 3;
    const CANCEL: u16 = 8;
    /// The tens of an account's id are its code.
    const WALLET: u16 = 10;
    const SHOP: u16 = 20;
    const OWN: u16 = 30;

    type Features = HashMap<String, f64>;

    struct Ledger {
        config: Config,
        windows: Windows,
        verdicts: Verdicts,
    }

    /// Times count from a midnight, at which all accounts were opened.
    fn timestamp(time: Time) -> u64 {
        (20_000 * DAY + time) * 1_000_000_000
    }

    impl Ledger {
        fn new() -> Ledger {
            let config = Config::parse(RULES, &built_in_names()).expect("they are valid");
            Ledger { config, windows: Windows::default(), verdicts: Verdicts::new() }
        }

        fn observe(&mut self, time: Time, ids: [u16; 2], amount: u128, code: u16, flags: TransferFlags) -> Features {
            let [payer, payee] = ids.map(|id| Account {
                id: AccountId(id.into()),
                code: id / 10,
                timestamp: timestamp(0),
                ..Account::default()
            });
            let transfer =
                Transfer { amount: Amount(amount), code, flags, timestamp: timestamp(time), ..Transfer::default() };
            let event = Event { transfer: &transfer, payer: &payer, payee: &payee };
            let values = self.windows.observe(&self.config, &self.verdicts, event).unwrap_or_default();
            self.config.features.iter().cloned().zip(values).collect()
        }

        fn pay(&mut self, time: Time, ids: [u16; 2], amount: u128) -> Features {
            self.observe(time, ids, amount, PAYMENT, TransferFlags::default())
        }
    }

    /// Compares with words such as `amount=300`.
    #[track_caller]
    fn check(features: &Features, expected: &str) {
        for word in expected.split_whitespace() {
            let (name, value) = word.split_once('=').expect("a name and a value");
            assert_eq!(features.get(name).copied(), value.parse::<f64>().ok(), "{name}");
        }
    }

    #[test]
    fn features_have_the_values_that_are_computed_by_hand() {
        let mut ledger = Ledger::new();
        let noon = 10 * DAY + 12 * HOUR;
        ledger.pay(DAY, [WALLET + 1, SHOP], 400);
        ledger.pay(8 * DAY, [WALLET + 1, SHOP], 400);
        ledger.pay(noon - 2 * HOUR, [WALLET, SHOP + 1], 50);
        assert!(ledger.observe(noon - HOUR, [OWN, WALLET], 1_000, FUNDING, TransferFlags::default()).is_empty());
        ledger.pay(noon - 600, [WALLET, SHOP], 100);
        check(
            &ledger.pay(noon, [WALLET, SHOP], 300),
            "amount=300 code=3 hour=12 payer.code=1 payee.code=2 payee.age_days=10.5
             payer.count_1h=2 payer.sum_1d=450 payer.mean_30d=150 payer.amount_ratio=2
             payer.minutes_since_payment=10 payer.previous_amount=100 payer.minutes_since_funding=60 payer.funding_1d=1000
             payee.sum_1d=400 payee.sum_7d=800 payee.sum_30d=1200 payee.usual_sum_7d=700 payee.large_1d=1 payee.large_7d=2
             trade.count_1h=0 trade.sum_30d=50 trade.amount_ratio=6 all.growth_1d=2
             pair.count_10m=2 pair.sum_7d=400 pair.share_7d=0.5",
        );
    }

    #[test]
    fn a_first_payment_has_no_recent_predecessor_on_a_clock_that_starts_at_zero() {
        let mut ledger = Ledger::new();
        let account = |id: u16| Account { id: AccountId(id.into()), code: id / 10, ..Account::default() };
        let transfer =
            Transfer { amount: Amount(400), code: PAYMENT, timestamp: 600_000_000_000, ..Transfer::default() };
        let event = Event { transfer: &transfer, payer: &account(WALLET), payee: &account(SHOP) };
        let values = ledger.windows.observe(&ledger.config, &ledger.verdicts, event).unwrap_or_default();
        let features: Features = ledger.config.features.iter().cloned().zip(values).collect();
        check(&features, "payer.minutes_since_payment=43200 payer.minutes_since_funding=43200");
    }

    #[test]
    fn a_payer_counts_once_in_a_signal_and_once_a_day_in_a_baseline() {
        let mut ledger = Ledger::new();
        for time in [0, 1, 2, 2 * DAY] {
            check(&ledger.pay(time, [WALLET, SHOP], 300), "payee.large_1d=1 payee.large_7d=1");
            ledger.pay(time, [WALLET, SHOP + 1], 1);
        }
        check(&ledger.pay(2 * DAY, [WALLET + 1, SHOP + 2], 1), "trade.count_30d=2 trade.sum_30d=600");
    }

    #[test]
    fn cancelled_payments_and_those_below_the_floor_change_no_feature() {
        for cancelled_by in [SHOP, OWN] {
            let mut plain = Ledger::new();
            plain.pay(0, [WALLET, SHOP], 300);
            let mut steered = Ledger::new();
            steered.config.payment_min = 10;
            steered.pay(0, [WALLET, SHOP], 300);
            for wallet in [WALLET, WALLET + 1] {
                assert!(steered.pay(2 * DAY, [wallet, SHOP], 9).is_empty());
                steered.pay(2 * DAY, [wallet, SHOP], 500);
            }
            let now = 2 * DAY + 3 * HOUR;
            for wallet in [WALLET, WALLET + 1] {
                steered.observe(now, [cancelled_by, wallet], 500, CANCEL, TransferFlags::default());
            }
            for shop in [SHOP, SHOP + 1] {
                assert_eq!(steered.pay(now, [WALLET, shop], 10), plain.pay(now, [WALLET, shop], 10));
            }
        }
    }

    #[test]
    fn an_account_of_the_scheme_is_not_a_payer() {
        let mut ledger = Ledger::new();
        ledger.pay(0, [OWN, SHOP], 100);
        check(&ledger.pay(1, [OWN, SHOP], 100), "payee.sum_1h=200 payer.count_30d=0 pair.count_7d=0 pair.share_7d=0");
        assert_eq!(ledger.windows.accounts_count(), 1);
    }

    #[test]
    fn a_hold_counts_once_when_it_is_posted() {
        let mut ledger = Ledger::new();
        for flags in [TransferFlags::PENDING, TransferFlags::VOID_PENDING_TRANSFER, TransferFlags::REFUND] {
            assert!(ledger.observe(0, [WALLET, SHOP], 100, PAYMENT, flags).is_empty());
        }
        let posted = ledger.observe(1, [WALLET, SHOP], 70, PAYMENT, TransferFlags::POST_PENDING_TRANSFER);
        check(&posted, "payee.count_30d=1 payee.sum_30d=70");
    }

    #[test]
    fn the_code_of_a_leg_decides_whether_it_is_a_payment() {
        let mut ledger = Ledger::new();
        let mut is_payment = |role, ids: [u16; 2], transfer: Transfer| {
            let leg = Leg {
                transaction_id: "ride-17".parse().unwrap(),
                step: StepKind::Pay,
                refund_id: Name::EMPTY,
                item: Name::EMPTY,
                role,
                index: 1,
                count: 2,
                effective_at: 1,
                fingerprint: None,
            };
            let text = Text::NONE.with_leg(leg).unwrap();
            let account = |id: u16| Account { id: AccountId(id.into()), code: id / 10, ..Account::default() };
            let changes = [ChangeEvent {
                number: 0,
                timestamp: timestamp(0),
                kind: EventKind::SinglePhase,
                transfer: Transfer { timestamp: timestamp(0), text, ..transfer },
                debit_account: account(ids[0]),
                credit_account: account(ids[1]),
                continues: false,
                author: Default::default(),
            }];
            let event = crate::history::events(&changes).next().unwrap();
            ledger.windows.observe(&ledger.config, &ledger.verdicts, event).is_some()
        };
        let paid = |id, code| Transfer { id: TransferId(id), amount: Amount(100), code, ..Transfer::default() };
        let refund = Transfer { code: PAYMENT, ..Transfer::refund(TransferId(3), TransferId(2), Amount(30)) };
        assert!(!is_payment(LegRole::Source, [OWN, WALLET], paid(1, FUNDING)));
        assert!(is_payment(LegRole::Split, [WALLET, SHOP], paid(2, PAYMENT)));
        assert!(!is_payment(LegRole::Split, [SHOP, WALLET], refund));
        check(&ledger.pay(1, [WALLET, SHOP], 1), "payer.sum_1h=71 payee.sum_1h=71 payee.count_1h=2 trade.count_1h=0");
    }

    #[test]
    fn an_account_is_forgotten_after_thirty_idle_days() {
        let mut ledger = Ledger::new();
        ledger.pay(0, [WALLET, SHOP], 100);
        ledger.pay(30 * DAY - 1, [WALLET + 1, SHOP + 1], 100);
        assert_eq!(ledger.windows.accounts_count(), 4);
        ledger.pay(30 * DAY, [WALLET + 1, SHOP + 1], 100);
        assert_eq!(ledger.windows.accounts_count(), 2);
    }

    #[test]
    fn a_verdict_counts_only_from_when_it_was_known() {
        let mut ledger = Ledger::new();
        ledger.verdicts.insert(AccountId(SHOP.into()), vec![timestamp(2 * DAY), timestamp(9 * DAY)]);
        check(&ledger.pay(DAY, [WALLET, SHOP], 1), "payee.days_since_fraud=365");
        check(&ledger.pay(5 * DAY, [WALLET, SHOP], 1), "payee.days_since_fraud=3 payer.days_since_fraud=365");
    }

    /// The names that a pattern such as `{a,b}.c` stands for.
    fn expand(pattern: &str) -> Vec<String> {
        let Some((before, rest)) = pattern.split_once('{') else { return vec![pattern.to_owned()] };
        let (choices, after) = rest.split_once('}').expect("braces are closed");
        choices.split(',').flat_map(|choice| expand(&format!("{before}{choice}{after}"))).collect()
    }

    #[test]
    fn the_reference_lists_exactly_the_features() {
        let reference = include_str!("../../../docs/reference/fraud.md");
        let table = reference.lines().skip_while(|line| !line.starts_with("| feature |")).skip(2);
        let listed: BTreeSet<String> = table.map_while(|row| row.split('`').nth(1)).flat_map(expand).collect();
        assert_eq!(listed, built_in_names().into_iter().collect::<BTreeSet<_>>());
    }

    #[test]
    fn minutes_are_elapsed_time_and_days_are_local_when_the_clocks_change() {
        let mut ledger = Ledger::new();
        ledger.config.time_zone = "Europe/Berlin".parse().unwrap();
        let mut pay = |time: &str| {
            let since_opening_ns = jangbu_program::text::timestamp(time).unwrap() - timestamp(0);
            ledger.pay(since_opening_ns / SECOND_NS, [WALLET, SHOP], 1)
        };
        pay("2024-10-21T00:10:00+02:00");
        pay("2024-10-27T02:58:00+02:00");
        check(&pay("2024-10-27T02:03:00+01:00"), "hour=2 payer.minutes_since_payment=5 payer.count_1h=2");
        // The first payment stays in the week until the 25th hour of this day has ended.
        check(&pay("2024-10-27T23:59:00+01:00"), "hour=23 payer.count_7d=4");
        check(&pay("2024-10-28T00:00:00+01:00"), "hour=0 payer.count_7d=4 payer.count_30d=5");

        pay("2025-03-30T01:58:00+01:00");
        check(&pay("2025-03-30T03:03:00+02:00"), "hour=3 payer.minutes_since_payment=5 pair.count_10m=2");
    }
}
