//! Draws the items of transactions, and has the accounts that they name.
//!
//! Transactions have two ledgers of their own, so that they take no money from the other habits. Both ledgers have the
//! same few accounts, whose balances are small.
//!
//! An item takes its amount from its sources in their order, and credits it to the account `to`. Its splits then pass
//! parts of the amount on to other accounts.

use crate::{
    auditor::{
        PENDINGS_QUOTA_LEDGER,
        records::{account_flags as af, *},
    },
    random::Rng,
};

/// The ledgers of transactions. Most steps are in the first, so that they reach its quota if it has one.
pub(crate) const LEDGERS: [u32; 2] = [PENDINGS_QUOTA_LEDGER, 6];

/// The code of a split that pays a tax or a fee.
const CHARGE_CODE: u16 = 5;

/// The code of any other split.
const PAYOUT_CODE: u16 = 4;

/// Only the items of the large parties reach this amount.
const LARGE_AMOUNT_MIN: u128 = 1_000;

/// An account by its purpose. Each of the two ledgers has one account for each purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Party {
    Bank,
    Promo,
    Wallet,
    SecondWallet,
    Clearing,
    Seller,
    Tax,
    Fees,
    /// This account and the next two move amounts whose products need 256 bits, until their balances overflow.
    LargePayer,
    LargeClearing,
    LargePayee,
    /// This account is never created.
    Absent,
}

/// The accounts whose debits must not exceed their credits.
pub(super) const LIMITED: [Party; 5] =
    [Party::Promo, Party::Wallet, Party::SecondWallet, Party::Clearing, Party::Seller];

const UNLIMITED: [Party; 6] =
    [Party::Bank, Party::Tax, Party::Fees, Party::LargePayer, Party::LargeClearing, Party::LargePayee];

impl Party {
    /// Returns the id of this party's account in a ledger. For example, 50,002 is the wallet of ledger 5.
    pub(super) fn id(self, ledger: u32) -> u128 {
        u128::from(ledger) * 10_000 + self as u128
    }
}

/// Returns the accounts of both ledgers.
pub(super) fn accounts() -> Vec<Account> {
    let mut accounts = Vec::new();
    for ledger in LEDGERS {
        let account =
            |party: Party, flags| Account { id: party.id(ledger), ledger, code: 13, flags, ..Account::default() };
        accounts.extend(LIMITED.map(|party| account(party, af::DEBITS_MUST_NOT_EXCEED_CREDITS)));
        accounts.extend(UNLIMITED.map(|party| account(party, 0)));
    }
    accounts
}

/// Returns the parties that have an account in each ledger.
pub(super) fn existing_parties() -> Vec<Party> {
    LIMITED.into_iter().chain(UNLIMITED).collect()
}

pub(super) fn other_ledger(ledger: u32) -> u32 {
    if ledger == LEDGERS[0] { LEDGERS[1] } else { LEDGERS[0] }
}

/// Draws well-formed items for one step in one ledger.
pub(super) struct Items<'a> {
    pub(super) rng: &'a mut Rng,
    pub(super) ledger: u32,
}

impl Items<'_> {
    /// Draws up to three ordinary items with distinct names. A few payments have the most legs, or a huge amount.
    pub(super) fn of_payment(&mut self) -> Vec<Item> {
        match self.rng.below(40) {
            0 => vec![self.paid_by_bank(LEGS_MAX)],
            1 | 2 => vec![self.large()],
            _ => {
                let mut names = [0, 1, 2, 4];
                self.rng.shuffle(&mut names);
                let count = *self.rng.pick(&[1, 1, 2, 2, 3]);
                names[..count].iter().map(|name| self.ordinary(*name)).collect()
            }
        }
    }

    /// Draws items as for a payment, but without splits, which a hold can't have.
    pub(super) fn of_hold(&mut self) -> Vec<Item> {
        self.of_payment().into_iter().map(|item| Item { splits: Vec::new(), ..item }).collect()
    }

    /// Draws a capture below, at or above the held amounts, perhaps with a tip. A few captures don't fit their hold.
    pub(super) fn of_capture(&mut self, held: &[BookedAmount]) -> Vec<Item> {
        const TIP: Name = 9;
        const WRONG_CODE: u16 = 99;

        let mut items = Vec::from_iter(held.iter().map(|held| self.captured(held)));
        match self.rng.below(30) {
            0 => items[0].code = Some(WRONG_CODE),
            1 => items[0] = self.ordinary(TIP),
            2 => items.push(Item::held(TIP, ItemAmount::Exactly(Amount(1)))),
            3..12 => items.push(self.ordinary(TIP)),
            _ => {}
        }
        self.rng.shuffle(&mut items);
        items
    }

    /// Draws mostly small parts of the paid items, so that an item is refunded several times.
    pub(super) fn of_refund(&mut self, paid: &[BookedAmount]) -> Vec<(Name, ItemAmount)> {
        const UNKNOWN: Name = 77;
        let mut items = Vec::new();
        for item in paid {
            let amount = match self.rng.below(10) {
                0 => ItemAmount::All,
                1..4 => ItemAmount::Exactly(Amount(item.amount / 3 + 1)),
                4 => ItemAmount::Exactly(Amount(0)),
                _ => ItemAmount::Exactly(Amount(self.rng.range(1, 4).into())),
            };
            items.push((item.name, amount));
        }

        self.rng.shuffle(&mut items);
        items.truncate(self.rng.range(1, 3) as usize);
        if self.rng.percent(3) {
            items.push((UNKNOWN, ItemAmount::All));
        }
        items
    }

    /// Draws the capture of one held item. Its sources pay what the capture takes beyond the held amount.
    fn captured(&mut self, held: &BookedAmount) -> Item {
        let amount = match self.rng.below(8) {
            0 => ItemAmount::Exactly(Amount(0)),
            1 => ItemAmount::All,
            2 | 3 => ItemAmount::Exactly(Amount(held.amount / 2)),
            4 | 5 => ItemAmount::Exactly(Amount(held.amount.saturating_add(3))),
            _ => ItemAmount::Exactly(Amount(held.amount)),
        };
        let mut item = Item::held(held.name, amount);
        // A split of a large amount would make the balances of the ordinary accounts large.
        if held.amount < LARGE_AMOUNT_MIN {
            item.splits = self.splits();
        }
        if self.rng.percent(70) {
            item.sources = self.sources(amount);
        }
        item
    }

    /// Draws an item with a small amount.
    fn ordinary(&mut self, name: Name) -> Item {
        let amount = match self.rng.below(20) {
            0 => ItemAmount::Exactly(Amount(0)),
            1 | 2 => ItemAmount::All,
            _ => ItemAmount::Exactly(Amount(self.rng.range(1, 24).into())),
        };
        let to = self.account(&[Party::Clearing, Party::Clearing, Party::Clearing, Party::Seller, Party::Wallet]);

        // Neither a source nor a split may name the item's own account.
        let mut sources = self.sources(amount);
        for source in sources.iter_mut().filter(|source| source.account_id == to) {
            source.account_id = self.id_of(Party::Bank);
        }
        let mut splits = self.splits();
        splits.retain(|split| split.account_id != to);

        Item { name, amount, code: Some(self.rng.range(1, 3) as u16), to: Some(to), sources, splits }
    }

    /// Draws an item with a small amount, one source and no splits. Most payers have no limit.
    pub(super) fn with_single_leg(&mut self) -> Item {
        let payer = *self.rng.pick(&[Party::Bank, Party::Bank, Party::Fees, Party::Wallet]);
        let payee = *self.rng.pick(&[Party::Promo, Party::Seller, Party::Tax]);
        let amount = ItemAmount::Exactly(Amount(self.rng.range(1, 4).into()));
        let source = Source::new(self.id_of(payer));
        Item { code: Some(1), to: Some(self.id_of(payee)), sources: vec![source], ..Item::held(0, amount) }
    }

    /// Returns an item whose sources each take 1 from the bank.
    pub(super) fn paid_by_bank(&self, sources_count: usize) -> Item {
        let source = Source { account_id: self.id_of(Party::Bank), max: Some(Amount(1)), up_to_balance: false };
        let to = Some(self.id_of(Party::Clearing));
        Item { code: Some(1), to, sources: vec![source; sources_count], ..Item::held(0, ItemAmount::All) }
    }

    /// Draws an item with a huge amount, and with two shares whose computation overflows 128 bits.
    fn large(&mut self) -> Item {
        let divisor = *self.rng.pick(&[1, 3, 7, 1_000, 1_001, 1 << 30]);
        Item {
            name: 0,
            amount: ItemAmount::Exactly(Amount(AMOUNT_MAX / divisor)),
            code: Some(1),
            to: Some(self.id_of(Party::LargeClearing)),
            sources: vec![Source::new(self.id_of(Party::LargePayer))],
            splits: vec![self.large_split(), self.large_split()],
        }
    }

    /// Draws a share of less than a half, with a huge numerator and denominator.
    fn large_split(&mut self) -> Split {
        let portion = Portion::Share { numerator: self.rng.next_u64() / 2, denominator: u64::MAX };
        Split { account_id: self.id_of(Party::LargePayee), code: PAYOUT_CODE, portion }
    }

    /// Draws bounded sources, and mostly a last one without a bound. An account may come twice.
    fn sources(&mut self, amount: ItemAmount) -> Vec<Source> {
        let mut sources = Vec::new();
        for _ in 0..self.rng.range(1, 2) {
            let account_id =
                self.account(&[Party::Promo, Party::Promo, Party::Wallet, Party::SecondWallet, Party::Seller]);
            let max = if self.rng.percent(50) { Some(Amount(self.rng.below(8).into())) } else { None };
            let up_to_balance = max.is_none() || self.rng.percent(85);
            sources.push(Source { account_id, max, up_to_balance });
        }

        if amount != ItemAmount::All && self.rng.percent(90) {
            let account_id = self.account(&[Party::Wallet, Party::Bank, Party::Bank, Party::Bank]);
            sources.push(Source::new(account_id));
        }
        sources
    }

    /// Draws up to two taxes or fees, and often a last split that takes the rest.
    fn splits(&mut self) -> Vec<Split> {
        let mut splits = Vec::new();
        for _ in 0..self.rng.below(3) {
            let portion = match self.rng.below(4) {
                0 => Portion::Amount(Amount(self.rng.below(4).into())),
                // This is a tax of 19 % that is included in the amount.
                1 => Portion::Share { numerator: 19, denominator: 119 },
                _ => Portion::Share { numerator: 1, denominator: self.rng.range(2, 4) },
            };
            splits.push(Split { account_id: self.account(&[Party::Tax, Party::Fees]), code: CHARGE_CODE, portion });
        }

        if self.rng.percent(50) {
            let account_id = self.account(&[Party::Seller, Party::Fees]);
            splits.push(Split { account_id, code: PAYOUT_CODE, portion: Portion::Rest });
        }
        splits
    }

    /// Draws one of these accounts. Seldom, it is the account of the other ledger, or one that doesn't exist.
    fn account(&mut self, parties: &[Party]) -> AccountId {
        let party = *self.rng.pick(parties);
        match self.rng.below(250) {
            0 => self.id_of(Party::Absent),
            1 | 2 => AccountId(party.id(other_ledger(self.ledger))),
            _ => self.id_of(party),
        }
    }

    /// Returns the id of a party's account in the step's ledger.
    fn id_of(&self, party: Party) -> AccountId {
        AccountId(party.id(self.ledger))
    }
}
