//! Generates random requests that refer to existing accounts, pending transfers, ids and timestamps.

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, TIMESTAMP_MAX, Text, Transfer, TransferFlags, TransferId,
};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::SECOND;
use crate::model::{
    BACKDATED, CLOSING_PERIOD, FREEZING, FROZEN, NOT_POSTING, REFUND, RESERVED_TRANSFERS, SETTING_LIMIT, UNFREEZING,
    is_refundable, named_id, reversed,
};
use crate::world::World;

/// The name of the named account that each ledger may have.
const NAME: &str = "bank";

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Accounts(Pause, bool, Vec<RandomAccount>),
    Transfers(Pause, bool, Vec<RandomTransfer>),
    Expire(Pause, usize),
    Seal,
    Flush,
    Restart,
}

#[derive(Clone, Debug)]
pub(crate) enum Pause {
    None,
    For(u64),
    /// Nanoseconds from the next expiry.
    UntilExpiry(i64),
}

#[derive(Clone, Debug)]
pub(crate) struct RandomAccount {
    /// Repeats an existing account.
    again: Option<Index>,
    id: u128,
    flags: u16,
    ledger: u32,
    code: u16,
    user_data: (u128, u64, u32),
    /// Sets one of the fields that must be zero, or changes one that is compared.
    stain: u8,
    /// Makes an event imported in a request that isn't, or the other way round.
    imported_differs: bool,
    timestamp: TimestampChoice,
}

#[derive(Clone, Debug)]
pub(crate) struct RandomTransfer {
    new: NewTransfer,
    /// Repeats an earlier transfer, if there is one, perhaps with one field changed.
    again: Option<(Index, Option<(u8, u128)>)>,
}

#[derive(Clone, Debug)]
struct NewTransfer {
    id: Id,
    kind: Kind,
    debit: AccountChoice,
    credit: AccountChoice,
    amount: u128,
    timeout: u32,
    ledger: u32,
    code: u16,
    flags: u16,
    user_data: (u128, u64, u32),
    imported_differs: bool,
    timestamp: TimestampChoice,
}

#[derive(Clone, Debug)]
enum AccountChoice {
    /// An existing account; the credit account differs from the debit account.
    Existing(Index),
    Given(u128),
}

impl AccountChoice {
    fn make(&self, world: &World, other: Option<AccountId>) -> AccountId {
        match self {
            AccountChoice::Existing(index) => {
                let others: Vec<AccountId> =
                    world.model.accounts.iter().map(|account| account.id).filter(|id| Some(*id) != other).collect();
                *index.get(&others)
            }
            AccountChoice::Given(id) => AccountId(*id),
        }
    }
}

#[derive(Clone, Debug)]
enum Id {
    Fresh,
    /// That of an earlier transfer.
    Used(Index),
    Given(u128),
}

#[derive(Clone, Debug)]
enum Kind {
    Ordinary,
    Post(Target),
    Void(Target),
    Refund(Target),
    /// With its flag and its `user_data_128`.
    Control(u16, u128),
}

#[derive(Clone, Debug)]
enum Target {
    /// An open pending transfer, or for a refund a refundable one, if there is one.
    Open(Index),
    /// Any earlier transfer.
    Any(Index),
    /// The previous event of the same request.
    Previous,
    Itself,
    Given(u128),
}

#[derive(Clone, Debug)]
enum TimestampChoice {
    /// Later than the last of its kind.
    Next(u64),
    /// Near that of an account.
    OfAnAccount(Index, i64),
    OfATransfer(Index),
    /// An offset from the request's time.
    Time(i64),
    Given(u64),
}

impl TimestampChoice {
    fn make(&self, world: &World, time: u64, place: usize, last: u64) -> u64 {
        let accounts = &world.model.accounts;
        let transfers = &world.model.transfers;
        match self {
            TimestampChoice::Next(more) => last + 1 + 3 * place as u64 + more,
            TimestampChoice::OfAnAccount(index, offset) => index.get(accounts).timestamp.saturating_add_signed(*offset),
            TimestampChoice::OfATransfer(_) if transfers.is_empty() => last,
            TimestampChoice::OfATransfer(index) => index.get(transfers).timestamp,
            TimestampChoice::Time(offset) => time.saturating_add_signed(*offset),
            TimestampChoice::Given(timestamp) => *timestamp,
        }
    }
}

impl RandomAccount {
    pub(crate) fn make(&self, world: &World, time: u64, place: usize, imported: bool) -> Account {
        let mut account = Account {
            id: AccountId(self.id),
            user_data_128: self.user_data.0,
            user_data_64: self.user_data.1,
            user_data_32: self.user_data.2,
            ledger: self.ledger,
            code: self.code,
            flags: AccountFlags(self.flags),
            text: text(self.id),
            ..Account::default()
        };
        if let Some(ledger) = (1..3).find(|ledger| named_id(*ledger, NAME) == self.id) {
            // The reference always matches the id, and the ledger mostly does.
            account.text = Text::new(NAME, "").expect("the name is valid");
            account.ledger = if self.user_data.0 == 0 { self.ledger } else { ledger };
        }
        if let Some(index) = &self.again {
            let existing = index.get(&world.model.accounts);
            account = Account { timestamp: 0, flags: AccountFlags(existing.flags.0 & !16), ..existing.clone() };
        }
        match self.stain {
            1 => account.debits_pending = Amount(1),
            2 => account.debits_posted = Amount(1),
            3 => account.credits_pending = Amount(1),
            4 => account.credits_posted = Amount(1),
            5 => account.reserved = 1,
            6 => account.timestamp = 1,
            7 => account.flags.0 |= 64,
            8 => account.user_data_128 = 9,
            9 => account.user_data_64 = 9,
            10 => account.user_data_32 = 9,
            11 => account.ledger = 9,
            12 => account.code = 9,
            13 => account.text = text(self.id),
            14 => account.flags.0 |= FROZEN,
            15 => account.limit = Amount(1),
            _ => {}
        }
        if imported != (self.imported_differs && place > 0) {
            account.flags.0 |= AccountFlags::IMPORTED.0;
            account.timestamp = self.timestamp.make(world, time, place, world.books.head().last_account_timestamp);
        }
        account
    }
}

impl RandomTransfer {
    pub(crate) fn make(
        &self,
        world: &mut World,
        before: &[Transfer],
        time: u64,
        place: usize,
        imported: bool,
    ) -> Transfer {
        let Some((index, change)) = &self.again else { return self.new.make(world, before, time, place, imported) };
        let is_alike = |transfer: &&Transfer| transfer.flags.contains(TransferFlags::IMPORTED) == imported;
        // Mostly a recorded transfer, sometimes a refused one.
        let asked = if index.index(8) == 0 { &world.asked } else { &world.model.transfers };
        let asked: Vec<Transfer> = asked.iter().filter(is_alike).cloned().collect();
        if asked.is_empty() {
            return self.new.make(world, before, time, place, imported);
        }
        let mut transfer = index.get(&asked).clone();
        transfer.timestamp = if imported { transfer.timestamp } else { 0 };
        if let Some((field, value)) = change {
            change_field(&mut transfer, *field, *value);
        }
        transfer
    }
}

/// One of a few texts, so that records share their references.
fn text(number: u128) -> Text {
    let texts = [("", ""), ("", ""), ("", ""), ("a", ""), ("a", "m"), ("b", "m"), ("", "a")];
    let (reference, memo) = texts[(number % 7) as usize];
    Text::new(reference, memo).expect("these are valid")
}

fn change_field(transfer: &mut Transfer, field: u8, value: u128) {
    match field {
        0 => transfer.debit_account_id = AccountId(value),
        1 => transfer.credit_account_id = AccountId(value),
        2 => transfer.amount = Amount(value),
        3 => transfer.pending_id = TransferId(value),
        4 => transfer.user_data_128 = value,
        5 => transfer.user_data_64 = value as u64,
        6 => transfer.user_data_32 = value as u32,
        7 => transfer.timeout = value as u32,
        8 => transfer.ledger = value as u32,
        9 => transfer.code = value as u16,
        10 => transfer.flags.0 ^= 1 << (value % 16),
        11 => transfer.amount = Amount(u128::MAX),
        12 => transfer.amount = Amount(0),
        13 => transfer.flags.0 &= !TransferFlags::LINKED.0,
        14 => transfer.text = text(value),
        _ => transfer.timestamp = value as u64,
    }
}

impl NewTransfer {
    fn make(&self, world: &mut World, before: &[Transfer], time: u64, place: usize, imported: bool) -> Transfer {
        world.next_id += 1;
        let id = match &self.id {
            Id::Used(index) if !world.asked.is_empty() => index.get(&world.asked).id.0,
            Id::Fresh | Id::Used(_) => world.next_id,
            Id::Given(id) => *id,
        };
        let debit = self.debit.make(world, None);
        let mut transfer = Transfer {
            id: TransferId(id),
            debit_account_id: debit,
            credit_account_id: self.credit.make(world, Some(debit)),
            amount: Amount(self.amount),
            user_data_128: self.user_data.0,
            user_data_64: self.user_data.1,
            user_data_32: self.user_data.2,
            timeout: if self.flags & 2 != 0 { self.timeout } else { 0 },
            ledger: self.ledger,
            code: self.code,
            flags: TransferFlags(self.flags & !BACKDATED),
            text: text(id),
            ..Transfer::default()
        };
        match &self.kind {
            Kind::Ordinary => {}
            Kind::Post(target) => self.resolve(&mut transfer, 4, target, world, before),
            Kind::Void(target) => self.resolve(&mut transfer, 8, target, world, before),
            Kind::Refund(target) => self.resolve(&mut transfer, REFUND, target, world, before),
            Kind::Control(flag, limit) => self.control(&mut transfer, *flag, *limit, world),
        }
        // Only a few of the transfers that post no money are backdated, because they are refused.
        if self.flags & BACKDATED != 0 && (transfer.flags.0 & NOT_POSTING == 0 || self.amount == 4) {
            transfer.flags.0 |= BACKDATED;
            transfer.user_data_64 = self.effective_time(world, time);
        }
        if imported != (self.imported_differs && place > 0) {
            transfer.flags.0 |= TransferFlags::IMPORTED.0;
            // An imported transfer with a timeout is refused, so it is rare.
            transfer.timeout = if self.amount % 8 == 1 { transfer.timeout } else { 0 };
            transfer.timestamp = self.timestamp.make(world, time, place, world.books.head().last_transfer_timestamp);
        }
        transfer
    }

    /// Returns a time near that of the request, at the end of the closed period, or in the recent past.
    fn effective_time(&self, world: &World, time: u64) -> u64 {
        let nanoseconds = (self.amount % 30) as u64;
        match nanoseconds % 5 {
            0 => time + 1 - nanoseconds / 5,
            1 => world.model.closed_until(1) + u64::from(self.user_data.2),
            _ => world.last_timestamp().saturating_sub(nanoseconds),
        }
    }

    /// Turns the transfer into a control transfer, mostly a valid one.
    fn control(&self, transfer: &mut Transfer, flag: u16, limit: u128, world: &World) {
        transfer.flags.0 = flag | if self.amount == 1 { self.flags } else { self.flags & 1 };
        transfer.amount = Amount(u128::from(self.amount == 2));
        transfer.timeout = u32::from(self.amount == 3);
        if flag == CLOSING_PERIOD {
            // The period ends a few nanoseconds before or after the transfer.
            transfer.user_data_64 = (world.last_timestamp() + 5).saturating_sub(limit as u64);
            return;
        }
        transfer.user_data_128 = limit;
        let mut accounts = world.model.accounts.iter().map(|account| account.id);
        if flag == UNFREEZING
            && let Some(frozen) = accounts.find(|id| world.model.flags_of(id.0) & FROZEN != 0)
        {
            transfer.debit_account_id = frozen;
        }
    }

    /// Turns the transfer into a post, void or refund, mostly a valid one.
    fn resolve(&self, transfer: &mut Transfer, flag: u16, target: &Target, world: &World, before: &[Transfer]) {
        // Few originals, so that each has several refunds, on disk and in memory.
        let originals = world.model.transfers.iter().filter(|transfer| is_refundable(transfer)).take(4);
        let open: Vec<Transfer> = if flag == REFUND { originals.map(reversed).collect() } else { world.model.open() };
        let pending = match target {
            // Without a pending transfer it stays an ordinary one.
            Target::Open(_) if open.is_empty() => return,
            Target::Open(index) => index.get(&open).id.0,
            Target::Any(_) if world.asked.is_empty() => return,
            Target::Any(index) => index.get(&world.asked).id.0,
            Target::Previous => before.last().map_or(1, |previous| previous.id.0),
            Target::Itself => transfer.id.0,
            Target::Given(id) => *id,
        };
        transfer.pending_id = TransferId(pending);
        transfer.flags.0 = flag | self.flags & 1;
        transfer.timeout = 0;
        // Half of them leave the fields out.
        let keep = self.user_data.0 as u32 + self.user_data.2;
        if keep.is_multiple_of(2) {
            transfer.debit_account_id = AccountId(0);
            transfer.credit_account_id = AccountId(0);
            transfer.ledger = 0;
            transfer.code = 0;
            transfer.amount = Amount(match flag {
                8 => 0,
                REFUND if keep != 0 => self.amount / 4,
                _ => u128::MAX,
            });
        } else if let Some(pending) = open.iter().find(|open| open.id.0 == pending) {
            transfer.debit_account_id = pending.debit_account_id;
            transfer.credit_account_id = pending.credit_account_id;
            transfer.ledger = pending.ledger;
        }
    }
}

/// The start time and the steps of a test run.
pub(crate) fn scenario() -> impl Strategy<Value = (u64, Vec<Step>)> {
    (start(), prop::collection::vec(step(), 1..40))
}

fn start() -> impl Strategy<Value = u64> {
    // The last one is so late that long timeouts overflow.
    prop_oneof![6 => Just(1_000), 6 => Just(1_700_000_000 * SECOND), 1 => Just(TIMESTAMP_MAX - 4 * SECOND)]
}

fn step() -> impl Strategy<Value = Step> {
    let imported = || prop::bool::weighted(0.2);
    prop_oneof![
        3 => (pause(), imported(), prop::collection::vec(account(), 1..5)).prop_map(|(p, i, e)| Step::Accounts(p, i, e)),
        20 => (pause(), imported(), prop::collection::vec(transfer(), 1..9)).prop_map(|(p, i, e)| Step::Transfers(p, i, e)),
        4 => (pause(), 1..6usize).prop_map(|(pause, limit)| Step::Expire(pause, limit)),
        3 => Just(Step::Seal),
        3 => Just(Step::Flush),
        1 => Just(Step::Restart),
    ]
}

fn pause() -> impl Strategy<Value = Pause> {
    prop_oneof![
        4 => Just(Pause::None),
        2 => (0..20u64).prop_map(Pause::For),
        1 => (0..2 * SECOND).prop_map(Pause::For),
        3 => (-4..8i64).prop_map(Pause::UntilExpiry),
    ]
}

fn user_data() -> impl Strategy<Value = (u128, u64, u32)> {
    (0..3u128, 0..2u64, 0..2u32)
}

fn timestamp() -> impl Strategy<Value = TimestampChoice> {
    prop_oneof![
        12 => (0..3u64).prop_map(TimestampChoice::Next),
        4 => (any::<Index>(), -2..3i64).prop_map(|(index, offset)| TimestampChoice::OfAnAccount(index, offset)),
        2 => any::<Index>().prop_map(TimestampChoice::OfATransfer),
        2 => (-3..2i64).prop_map(TimestampChoice::Time),
        1 => prop_oneof![Just(0), Just(1), Just(TIMESTAMP_MAX), Just(TIMESTAMP_MAX + 1), Just(u64::MAX)].prop_map(TimestampChoice::Given),
    ]
}

/// Sets each of these bits with its own probability.
fn bits(probabilities: &'static [(u16, f64)]) -> impl Strategy<Value = u16> {
    let bits: Vec<_> = probabilities.iter().map(|(_, probability)| prop::bool::weighted(*probability)).collect();
    bits.prop_map(move |set| set.iter().zip(probabilities).map(|(set, (bit, _))| if *set { *bit } else { 0 }).sum())
}

fn account() -> impl Strategy<Value = RandomAccount> {
    let named = (1..3u32).prop_map(|ledger| named_id(ledger, NAME));
    let id = prop_oneof![20 => 1..12u128, 1 => Just(0), 6 => named, 1 => Just(u128::MAX)];
    let flags = bits(&[(1, 0.3), (2, 0.3), (4, 0.2), (8, 0.3), (32, 0.1)]);
    let ledger = prop_oneof![1 => Just(0u32), 20 => Just(1), 3 => Just(2)];
    let code = prop_oneof![1 => Just(0u16), 20 => Just(1), 2 => Just(2)];
    let stain = prop_oneof![2 => Just(0u8), 1 => 1..16u8];
    let again = prop::option::weighted(0.25, any::<Index>());
    (again, id, flags, ledger, code, user_data(), stain, prop::bool::weighted(0.03), timestamp()).prop_map(
        |(again, id, flags, ledger, code, user_data, stain, imported_differs, timestamp)| RandomAccount {
            again,
            id,
            flags,
            ledger,
            code,
            user_data,
            stain,
            imported_differs,
            timestamp,
        },
    )
}

fn transfer() -> impl Strategy<Value = RandomTransfer> {
    let change = prop::option::weighted(0.8, (0..16u8, prop_oneof![0..5u128, 100..140u128]));
    let again = prop::option::weighted(0.25, (any::<Index>(), change));
    (new_transfer(), again).prop_map(|(new, again)| RandomTransfer { new, again })
}

fn new_transfer() -> impl Strategy<Value = NewTransfer> {
    let id = prop_oneof![
        30 => Just(Id::Fresh),
        2 => any::<Index>().prop_map(Id::Used),
        1 => prop_oneof![Just(0), Just(u128::MAX), Just(RESERVED_TRANSFERS << 64)].prop_map(Id::Given),
    ];
    let limit = prop_oneof![2 => Just(0u128), 5 => 1..60u128, 1 => (0..10u128).prop_map(|less| u128::MAX - less)];
    let kind = prop_oneof![
        20 => Just(Kind::Ordinary),
        8 => target().prop_map(Kind::Post),
        4 => target().prop_map(Kind::Void),
        5 => target().prop_map(Kind::Refund),
        1 => Just(Kind::Control(FREEZING, 0)),
        1 => Just(Kind::Control(UNFREEZING, 0)),
        2 => (0..40u128).prop_map(|age| Kind::Control(CLOSING_PERIOD, age)),
        3 => limit.prop_map(|limit| Kind::Control(SETTING_LIMIT, limit)),
    ];
    let account = || {
        prop_oneof![
            60 => any::<Index>().prop_map(AccountChoice::Existing),
            1 => (1..13u128).prop_map(AccountChoice::Given),
            1 => prop_oneof![Just(0), Just(u128::MAX)].prop_map(AccountChoice::Given),
        ]
    };
    let amount = prop_oneof![
        20 => 0..30u128,
        1 => Just(u128::MAX),
        1 => (0..10u128).prop_map(|less| u128::MAX - less),
        1 => (0..10u128).prop_map(|less| u128::MAX / 2 - less),
    ];
    let timeout = prop_oneof![4 => Just(0u32), 6 => 1..4u32, 1 => Just(u32::MAX)];
    let ledger = prop_oneof![1 => Just(0u32), 40 => Just(1), 3 => Just(2)];
    let code = prop_oneof![1 => Just(0u16), 40 => Just(1), 2 => Just(2)];
    let flags =
        bits(&[(1, 0.15), (2, 0.5), (16, 0.1), (32, 0.1), (64, 0.04), (128, 0.04), (512, 0.005), (BACKDATED, 0.25)]);
    let accounts = (account(), account());
    (id, kind, accounts, amount, timeout, ledger, code, flags, user_data(), prop::bool::weighted(0.04), timestamp())
        .prop_map(
            |(
                id,
                kind,
                (debit, credit),
                amount,
                timeout,
                ledger,
                code,
                flags,
                user_data,
                imported_differs,
                timestamp,
            )| {
                NewTransfer {
                    id,
                    kind,
                    debit,
                    credit,
                    amount,
                    timeout,
                    ledger,
                    code,
                    flags,
                    user_data,
                    imported_differs,
                    timestamp,
                }
            },
        )
}

fn target() -> impl Strategy<Value = Target> {
    prop_oneof![
        12 => any::<Index>().prop_map(Target::Open),
        4 => any::<Index>().prop_map(Target::Any),
        2 => Just(Target::Previous),
        1 => Just(Target::Itself),
        1 => prop_oneof![Just(0), Just(u128::MAX), Just(77), Just(RESERVED_TRANSFERS << 64)].prop_map(Target::Given),
    ]
}

/// 128 bytes, most of them 0 or 255, so that some records pass the first checks.
pub(crate) fn wild_record() -> impl Strategy<Value = [u8; 128]> {
    let byte = prop_oneof![12 => Just(0u8), 1 => Just(1u8), 1 => Just(2), 1 => Just(255), 1 => any::<u8>()];
    let wild = prop::collection::vec(byte, 128);
    let field = prop_oneof![Just((0usize, 0usize)), (0..128usize, 1..32usize)];
    (wild, field, any::<bool>()).prop_map(|(wild, (from, length), small)| {
        let mut bytes: [u8; 128] = wild.try_into().expect("128 bytes");
        if small {
            // Little-endian: with the high bytes at zero, ids are small and often equal.
            (0..6).for_each(|field| bytes[16 * field + 1..16 * field + 16].fill(0));
        }
        bytes[from..(from + length).min(128)].fill(255);
        bytes
    })
}
