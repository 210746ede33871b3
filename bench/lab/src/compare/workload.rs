//! The workloads of the comparison, and their requests: pure, and the same for every system.

use jangbu_cli::development::load::Ids;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

/// Accounts of most workloads: all fit into the memory of any system.
pub const ACCOUNTS_COUNT: u64 = 10_000;
/// Accounts of the large workload.
pub const ACCOUNTS_COUNT_LARGE: u64 = 5_000_000;

/// Transfers in the largest request.
pub const LARGEST: u32 = 8_189;

/// The number of transfers that a read of a history asks for, and must return.
pub const HISTORY_TRANSFERS_COUNT: u32 = 10;

/// The workload that loads the initial transfers. It has one caller, so that all systems book them in the same order.
pub const PRELOAD: Row = pay("loading transfers", 1, 7_500, Mix::Uniform);
/// So many requests load 300,000 transfers. Jangbu then has flushed most of them, as it flushes every 131,072.
const PRELOAD_REQUESTS_COUNT: usize = 40;

#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub name: &'static str,
    /// Number of callers, each with one request in flight.
    pub callers_count: u32,
    pub work: Work,
    pub accounts_count: u64,
    pub access: Access,
    pub ids: Ids,
    /// Whether Jangbu books an order as a linked chain of transfers, instead of a transaction.
    pub is_chain: bool,
}

/// How callers reach Jangbu. The other systems have one way each.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Access {
    /// Three programs with the client library, each of which prefers another node.
    ClientPerNode,
    /// The tasks of one program share one client, which prefers the leader.
    OneClient,
    /// Without the library: each lookup is a gRPC call, on one connection per node.
    Unbatched,
    /// Without the library: each lookup is an HTTP/1.1 request, on one connection per caller.
    Http,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Work {
    /// Transfers.
    Pay { per_request: u32, mix: Mix },
    /// A request with pending transfers, then one that posts them all.
    TwoPhase { per_request: u32 },
    /// One order per request, whose three legs are booked together or not at all.
    Order,
    /// One ride per request, which takes two calls: a hold, and then its capture with two splits.
    Ride,
    /// One account per request.
    Lookup(Freshness),
    /// The newest transfers of one account. Only Jangbu uses the freshness: the other systems read at their leader.
    History(Freshness),
}

/// Which accounts pay which.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mix {
    Uniform,
    /// One account in every tenth transfer.
    Hot,
    /// The probability of the n-th account is proportional to 1/n.
    Zipf,
    /// Every tenth transfer begins a linked pair.
    Chains,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Freshness {
    Linearizable,
    BoundedStaleness,
    Local,
}

const fn row(name: &'static str, callers_count: u32, work: Work) -> Row {
    Row {
        name,
        callers_count,
        work,
        accounts_count: ACCOUNTS_COUNT,
        access: Access::ClientPerNode,
        ids: Ids::Time,
        is_chain: false,
    }
}

const fn pay(name: &'static str, callers_count: u32, per_request: u32, mix: Mix) -> Row {
    row(name, callers_count, Work::Pay { per_request, mix })
}

const LINEARIZABLE: Work = Work::Lookup(Freshness::Linearizable);
const LOCAL: Work = Work::Lookup(Freshness::Local);

/// The workloads that are measured by default.
pub const MAIN_ROWS: &[Row] = &[
    row("orders, 100 callers", 100, Work::Order),
    row("rides, 100 callers", 100, Work::Ride),
    Row { is_chain: true, ..row("orders, 100 callers, as a chain", 100, Work::Order) },
    pay("transfers, 1 caller", 1, 1, Mix::Uniform),
    pay("transfers, 100 callers", 100, 1, Mix::Uniform),
    pay("transfers, largest requests", 4, LARGEST, Mix::Uniform),
    row("lookups, linearizable, 1,000 callers", 1_000, LINEARIZABLE),
    row("lookups, linearizable, 1,000 callers, unbatched", 1_000, LINEARIZABLE).by(Access::Unbatched),
    row("histories, linearizable, 16 callers", 16, Work::History(Freshness::Linearizable)),
    row("histories, bounded staleness, 16 callers", 16, Work::History(Freshness::BoundedStaleness)),
];

/// The workloads that `--all` adds. Random ids come late, because they remain in the indexes. The large workload is
/// last, because its accounts remain.
const OTHER_ROWS: &[Row] = &[
    SIXTEEN_CALLERS,
    pay("transfers, 16 callers, one client", 16, 1, Mix::Uniform).by(Access::OneClient),
    pay("transfers, 100 callers, one client", 100, 1, Mix::Uniform).by(Access::OneClient),
    pay("transfers, 256 callers", 256, 1, Mix::Uniform),
    pay("transfers, 1,000 callers", 1_000, 1, Mix::Uniform),
    pay("transfers, 4,000 callers", 4_000, 1, Mix::Uniform),
    pay("transfers, requests of 10", 16, 10, Mix::Uniform),
    pay("transfers, requests of 100", 16, 100, Mix::Uniform),
    pay("transfers, requests of 1,000", 8, 1_000, Mix::Uniform),
    row("transfers, two-phase, largest requests", 4, Work::TwoPhase { per_request: LARGEST }),
    pay("transfers, 10 % on one account, 16 callers", 16, 1, Mix::Hot),
    pay("transfers, 10 % on one account, requests of 1,000", 8, 1_000, Mix::Hot),
    pay("transfers, Zipf, requests of 1,000", 8, 1_000, Mix::Zipf),
    pay("transfers, 10 % chains, requests of 1,000", 8, 1_000, Mix::Chains),
    row("lookups, linearizable, 100 callers", 100, LINEARIZABLE),
    row("lookups, linearizable, 100 callers, one client", 100, LINEARIZABLE).by(Access::OneClient),
    row("lookups, linearizable, 100 callers, unbatched", 100, LINEARIZABLE).by(Access::Unbatched),
    row("lookups, linearizable, 100 callers, HTTP", 100, LINEARIZABLE).by(Access::Http),
    row("lookups, linearizable, 1,000 callers, one client", 1_000, LINEARIZABLE).by(Access::OneClient),
    row("lookups, linearizable, 1,000 callers, HTTP", 1_000, LINEARIZABLE).by(Access::Http),
    row("lookups, bounded staleness, 1,000 callers", 1_000, Work::Lookup(Freshness::BoundedStaleness)),
    row("lookups, local, 1,000 callers", 1_000, LOCAL),
    row("lookups, local, 1,000 callers, unbatched", 1_000, LOCAL).by(Access::Unbatched),
    row("lookups, local, 1,000 callers, HTTP", 1_000, LOCAL).by(Access::Http),
    row("histories, linearizable, 16 callers, one client", 16, Work::History(Freshness::Linearizable))
        .by(Access::OneClient),
    pay("transfers, random ids, 100 callers", 100, 1, Mix::Uniform).with_random_ids(),
    pay("transfers, random ids, largest requests", 4, LARGEST, Mix::Uniform).with_random_ids(),
    Row { accounts_count: ACCOUNTS_COUNT_LARGE, ..pay("transfers, 5 million accounts, Zipf", 4, LARGEST, Mix::Zipf) },
];

/// The workload under which recovery is measured.
pub const SIXTEEN_CALLERS: Row = pay("transfers, 16 callers", 16, 1, Mix::Uniform);

/// Returns all workloads, in the order of the report.
pub fn all_rows() -> impl Iterator<Item = &'static Row> {
    MAIN_ROWS.iter().chain(OTHER_ROWS)
}

/// Returns the requests that every system books before it is measured.
pub fn preload_requests() -> impl Iterator<Item = Request> {
    let mut requests = Requests::new(PRELOAD, 0);
    std::iter::repeat_with(move || requests.draw()).take(PRELOAD_REQUESTS_COUNT)
}

/// One transfer of a request; accounts by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Payment {
    pub debit: u64,
    pub credit: u64,
    pub amount: u32,
    /// Linked to the next one.
    pub linked: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Pay(Vec<Payment>),
    Hold(Vec<Payment>),
    /// Post all pending transfers of the last `Hold`.
    Post,
    /// A buyer pays a seller, who pays a courier, and a fee to the account that all orders share.
    Order([Payment; 3]),
    /// A ride has the legs of an order. One call holds the first leg. A second call posts it, and books the others.
    Ride([Payment; 3]),
    Lookup(u64),
    History(u64),
}

/// The requests of one caller.
pub struct Requests {
    row: Row,
    random: StdRng,
    /// Whether the last request was a `Hold`.
    held: bool,
}

impl Requests {
    pub fn new(row: Row, seed: u64) -> Requests {
        Requests { row, random: StdRng::seed_from_u64(seed), held: false }
    }

    pub fn draw(&mut self) -> Request {
        match self.row.work {
            Work::Pay { per_request, mix } => Request::Pay(self.payments(per_request, mix)),
            Work::TwoPhase { .. } if std::mem::take(&mut self.held) => Request::Post,
            Work::TwoPhase { per_request } => {
                self.held = true;
                Request::Hold(self.payments(per_request, Mix::Uniform))
            }
            Work::Order => Request::Order(self.order()),
            Work::Ride => Request::Ride(self.order()),
            Work::Lookup(_) => Request::Lookup(self.account(Mix::Uniform)),
            Work::History(_) => Request::History(self.account(Mix::Uniform)),
        }
    }

    fn payments(&mut self, count: u32, mix: Mix) -> Vec<Payment> {
        (0..count)
            .map(|place| {
                let is_hot = mix == Mix::Hot && self.random.random_range(0..10) == 0;
                let debit = if is_hot { 0 } else { self.account(mix) };
                let credit = loop {
                    let account = self.account(mix);
                    if account != debit {
                        break account;
                    }
                };
                let linked = mix == Mix::Chains && place % 10 == 0 && place + 1 < count;
                Payment { debit, credit, amount: self.random.random_range(1..=1_000), linked }
            })
            .collect()
    }

    fn order(&mut self) -> [Payment; 3] {
        // PostgreSQL locks accounts in the order of their numbers, so it holds the last one for the shortest time.
        let fees = self.row.accounts_count - 1;
        let third = fees / 3;
        let buyer = self.random.random_range(0..third);
        let seller = self.random.random_range(third..2 * third);
        let courier = self.random.random_range(2 * third..fees);
        let price = self.random.random_range(100..=1_000);
        [
            Payment { debit: buyer, credit: seller, amount: price, linked: true },
            Payment { debit: seller, credit: courier, amount: price / 5, linked: true },
            Payment { debit: seller, credit: fees, amount: price / 10, linked: false },
        ]
    }

    fn account(&mut self, mix: Mix) -> u64 {
        let count = self.row.accounts_count;
        match mix {
            // The inverse of the harmonic numbers' growth, which is that of the logarithm.
            Mix::Zipf => {
                let place = (count as f64).powf(self.random.random::<f64>());
                (place as u64 - 1).min(count - 1)
            }
            _ => self.random.random_range(0..count),
        }
    }
}

impl Row {
    const fn by(self, access: Access) -> Row {
        Row { access, ..self }
    }

    const fn with_random_ids(self) -> Row {
        Row { ids: Ids::Random, ..self }
    }

    /// Returns whether two rows differ at most in how Jangbu is reached, books an order, or reads a history.
    pub fn has_requests_of(&self, other: &Row) -> bool {
        let are_histories = matches!(self.work, Work::History(_)) && matches!(other.work, Work::History(_));
        let is_same_work = self.work == other.work || are_histories;
        is_same_work
            && self.callers_count == other.callers_count
            && self.accounts_count == other.accounts_count
            && self.ids == other.ids
    }

    pub fn is_read(&self) -> bool {
        matches!(self.work, Work::Lookup(_) | Work::History(_))
    }

    /// Returns the number of operations in a request. An operation is a transfer, an order, a ride or a read.
    pub fn per_request(&self) -> u32 {
        match self.work {
            Work::Pay { per_request, .. } | Work::TwoPhase { per_request } => per_request,
            Work::Order | Work::Ride | Work::Lookup(_) | Work::History(_) => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn payments(mix: Mix, count: u32) -> Vec<Payment> {
        match Requests::new(pay("", 1, count, mix), 7).draw() {
            Request::Pay(payments) => payments,
            other => panic!("{other:?}"),
        }
    }

    fn share(payments: &[Payment], is_so: impl Fn(&Payment) -> bool) -> f64 {
        payments.iter().filter(|payment| is_so(payment)).count() as f64 / payments.len() as f64
    }

    #[test]
    fn every_system_is_asked_for_the_same() {
        for row in all_rows() {
            let mut one = Requests::new(*row, 1);
            let mut other = Requests::new(*row, 1);
            assert!((0..4).all(|_| one.draw() == other.draw()), "{}", row.name);
        }
    }

    #[test]
    fn the_preload_gives_every_account_a_full_history() {
        let mut counts = vec![0; ACCOUNTS_COUNT as usize];
        for request in preload_requests() {
            let Request::Pay(payments) = request else { panic!("the preload has only transfers") };
            for payment in payments {
                counts[payment.debit as usize] += 1;
                counts[payment.credit as usize] += 1;
            }
        }
        assert!(counts.iter().all(|count: &u32| *count >= HISTORY_TRANSFERS_COUNT));
    }

    #[test]
    fn rows_with_other_ids_are_measured_separately() {
        assert!(!SIXTEEN_CALLERS.has_requests_of(&SIXTEEN_CALLERS.with_random_ids()));
    }

    #[test]
    fn a_hot_account_pays_in_a_tenth_of_all_transfers() {
        let hot = share(&payments(Mix::Hot, 8_000), |payment| payment.debit == 0);
        assert!((0.08..0.12).contains(&hot), "{hot}");
    }

    #[test]
    fn zipf_prefers_the_first_accounts_and_reaches_the_last() {
        let payments = payments(Mix::Zipf, 8_000);
        let first = share(&payments, |payment| payment.debit < 10);
        let last = share(&payments, |payment| payment.debit > ACCOUNTS_COUNT / 2);
        assert!((0.2..0.3).contains(&first) && (0.05..0.1).contains(&last), "{first} {last}");
    }

    #[test]
    fn a_chain_never_runs_out_of_its_request() {
        let payments = payments(Mix::Chains, 1);
        assert!(!payments[0].linked);
        assert!(!self::payments(Mix::Chains, 101).last().unwrap().linked);
    }

    #[test]
    fn holds_and_posts_take_turns() {
        let row = all_rows().find(|row| matches!(row.work, Work::TwoPhase { .. })).unwrap();
        let mut requests = Requests::new(*row, 1);
        assert!(matches!(requests.draw(), Request::Hold(_)));
        assert_eq!(requests.draw(), Request::Post);
        assert!(matches!(requests.draw(), Request::Hold(_)));
    }
}
