//! The workloads of the comparison, and their requests: pure, and the same for every system.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

/// The number of accounts. They fit into the memory of any system.
pub const ACCOUNTS_COUNT: u64 = 10_000;

/// The number of fee accounts when fees are spread. Concurrent orders then rarely share an account.
const SPREAD_FEE_ACCOUNTS_COUNT: u64 = ACCOUNTS_COUNT / 4;

/// Transfers in the largest request.
pub const LARGEST: u32 = 8_189;

/// The number of transfers that a read of a history asks for, and must return.
pub const HISTORY_TRANSFERS_COUNT: u32 = 10;

/// The workload that loads the initial transfers. It has one caller, so that all systems book them in the same order.
pub const PRELOAD: Row = pay("loading transfers", 1, 7_500);
/// So many requests load 300,000 transfers. Jangbu then has flushed most of them, as it flushes every 131,072.
const PRELOAD_REQUESTS_COUNT: usize = 40;

#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub name: &'static str,
    /// Number of callers, each with one request in flight.
    pub callers_count: u32,
    pub work: Work,
    /// The number of accounts that receive the fees of orders and rides.
    pub fee_accounts_count: u64,
    pub access: Access,
}

/// How callers reach a system.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Access {
    /// The callers share clients or connections. Jangbu has one client for each node, which batches their calls.
    Shared,
    /// Each caller has its own connection, so no client can batch. Accounts have names, except in TigerBeetle.
    Workers,
    /// The tasks of one Python process share one client of the system's own library, which prefers the leader.
    Python,
    /// Like `Workers`, but each caller is a Python process with a synchronous client. The system uses TLS if it can.
    PythonWorkers,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Work {
    /// Transfers.
    Pay { per_request: u32 },
    /// One order per request, whose three legs are booked together or not at all.
    Order,
    /// One ride per request, which takes two calls: a hold, and then its capture with two splits.
    Ride,
    /// One account per request.
    Lookup,
    /// The newest transfers of one account.
    History,
}

const fn row(name: &'static str, callers_count: u32, work: Work) -> Row {
    Row { name, callers_count, work, fee_accounts_count: 1, access: Access::Shared }
}

/// Workers spread their fees, because a single fee account would make PostgreSQL's workers wait for its lock.
const fn workers(name: &'static str, callers_count: u32, work: Work) -> Row {
    Row { name, callers_count, work, fee_accounts_count: SPREAD_FEE_ACCOUNTS_COUNT, access: Access::Workers }
}

const fn pay(name: &'static str, callers_count: u32, per_request: u32) -> Row {
    row(name, callers_count, Work::Pay { per_request })
}

// The workloads that have targets.
pub const ORDERS_48: Row = workers("orders, 48 workers", 48, Work::Order);
pub const ORDERS_200: Row = workers("orders, 200 workers", 200, Work::Order);
pub const BALANCES_48: Row = workers("balances, 48 workers", 48, Work::Lookup);
pub const BALANCES_200: Row = workers("balances, 200 workers", 200, Work::Lookup);
pub const ORDERS: Row = row("orders, 100 callers", 100, Work::Order);
pub const RIDES: Row = row("rides, 100 callers", 100, Work::Ride);
pub const PYTHON_ORDERS: Row = row("orders from Python, 64 callers", 64, Work::Order).by(Access::Python);
pub const PYTHON_RIDES: Row = row("rides from Python, 64 callers", 64, Work::Ride).by(Access::Python);
pub const HISTORIES: Row = row("histories, 16 callers", 16, Work::History);

/// All workloads, in the order of the report.
pub const ROWS: &[Row] = &[
    workers("orders, 1 worker", 1, Work::Order),
    workers("orders, 8 workers", 8, Work::Order),
    ORDERS_48,
    ORDERS_200,
    workers("balances, 1 worker", 1, Work::Lookup),
    workers("balances, 8 workers", 8, Work::Lookup),
    BALANCES_48,
    BALANCES_200,
    workers("checkouts, 8 Python workers", 8, Work::Order).by(Access::PythonWorkers),
    ORDERS,
    RIDES,
    PYTHON_ORDERS,
    PYTHON_RIDES,
    // This is the last write, because TigerBeetle would compact its transfers during the next workloads.
    pay("transfers, 8,189 in a request", 4, LARGEST),
    row("lookups, 1,000 callers", 1_000, Work::Lookup),
    HISTORIES,
];

/// The workload under which the leader is killed.
pub const FAILOVER: Row = pay("failover", 16, 1);

/// Returns the requests that every system books before it is measured.
pub fn preload_requests() -> impl Iterator<Item = Request> {
    let mut requests = Requests::new(PRELOAD, 0);
    std::iter::repeat_with(move || requests.draw()).take(PRELOAD_REQUESTS_COUNT)
}

/// Returns the name by which workers refer to an account. `postgres.rs` and `compare.py` form the same names.
pub fn account_name(number: u64) -> String {
    format!("wallet:{number}")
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
    /// A buyer pays a seller, who pays a courier and a fee.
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
}

impl Requests {
    pub fn new(row: Row, seed: u64) -> Requests {
        Requests { row, random: StdRng::seed_from_u64(seed) }
    }

    pub fn draw(&mut self) -> Request {
        match self.row.work {
            Work::Pay { per_request } => Request::Pay((0..per_request).map(|_| self.payment()).collect()),
            Work::Order => Request::Order(self.order()),
            Work::Ride => Request::Ride(self.order()),
            Work::Lookup => Request::Lookup(self.account()),
            Work::History => Request::History(self.account()),
        }
    }

    fn payment(&mut self) -> Payment {
        let debit = self.account();
        let distance = self.random.random_range(1..ACCOUNTS_COUNT);
        let credit = (debit + distance) % ACCOUNTS_COUNT;
        Payment { debit, credit, amount: self.random.random_range(1..=1_000), linked: false }
    }

    fn order(&mut self) -> [Payment; 3] {
        // PostgreSQL locks accounts in the order of their numbers, so it holds the last one for the shortest time.
        let first_fee_account = ACCOUNTS_COUNT - self.row.fee_accounts_count;
        let third = first_fee_account / 3;
        let buyer = self.random.random_range(0..third);
        let seller = self.random.random_range(third..2 * third);
        let courier = self.random.random_range(2 * third..first_fee_account);
        let fees = self.random.random_range(first_fee_account..ACCOUNTS_COUNT);
        let price = self.random.random_range(100..=1_000);
        [
            Payment { debit: buyer, credit: seller, amount: price, linked: true },
            Payment { debit: seller, credit: courier, amount: price / 5, linked: true },
            Payment { debit: seller, credit: fees, amount: price / 10, linked: false },
        ]
    }

    fn account(&mut self) -> u64 {
        self.random.random_range(0..ACCOUNTS_COUNT)
    }
}

impl Row {
    const fn by(self, access: Access) -> Row {
        Row { access, ..self }
    }

    pub fn is_python(&self) -> bool {
        matches!(self.access, Access::Python | Access::PythonWorkers)
    }

    pub fn has_tls(&self) -> bool {
        self.access == Access::PythonWorkers
    }

    pub fn is_read(&self) -> bool {
        matches!(self.work, Work::Lookup | Work::History)
    }

    /// Returns the number of operations in a request. An operation is a transfer, an order, a ride or a read.
    pub fn per_request(&self) -> u32 {
        match self.work {
            Work::Pay { per_request } => per_request,
            Work::Order | Work::Ride | Work::Lookup | Work::History => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_system_is_asked_for_the_same() {
        for row in ROWS {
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
    fn the_accounts_of_an_order_ascend_so_that_postgres_cannot_deadlock() {
        for fee_accounts_count in [1, SPREAD_FEE_ACCOUNTS_COUNT] {
            let mut requests = Requests::new(Row { fee_accounts_count, ..ORDERS }, 1);
            for _ in 0..1_000 {
                let [price, delivery, fee] = requests.order();
                let accounts = [price.debit, price.credit, delivery.credit, fee.credit, ACCOUNTS_COUNT];
                assert!(accounts.is_sorted_by(|one, next| one < next), "{accounts:?}");
            }
        }
    }
}
