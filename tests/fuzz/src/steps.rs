//! Steps of transactions, decided by the ledger's rules. A panic there would stop every replica.

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Action, Amount, Books, EFFECTIVE_TIME_MIN, HashKey, Item, ItemAmount, LEGS_MAX,
    Name, Portion, RefundItem, Selection, Source, Split, Step, StepRecord, StepStatus,
};
use libfuzzer_sys::arbitrary::{Result, Unstructured};

/// The accounts have the ids from 1 to this number. The last one is in another ledger.
const ACCOUNTS_COUNT: u8 = 7;
const SECOND: u64 = 1_000_000_000;

/// Reads the bytes twice: as steps in the log's encoding, and as the choices of a generator whose steps mostly name
/// the same few accounts, transactions and items.
pub fn transaction_steps(bytes: &[u8]) {
    let mut books = books_with_accounts();
    let mut encoded = bytes;
    while let Ok(step) = Step::decode(&mut encoded) {
        apply(&mut books, &step);
    }

    let mut choices = Unstructured::new(bytes);
    while !choices.is_empty() {
        let now = books.head().last_timestamp;
        let Ok(step) = step(&mut choices, now) else { return };
        if step.validate().is_ok() {
            apply(&mut books, &step);
        }
        match choices.int_in_range(0..=15) {
            Ok(1) => books.advance(now + SECOND),
            Ok(2) => _ = books.expire(now + SECOND, 1),
            _ => {}
        }
    }
}

fn books_with_accounts() -> Books {
    let account = |id: u8| {
        let flags = match id {
            4 | 5 => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
            6 => AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
            _ => AccountFlags::NONE,
        };
        let ledger = if id == ACCOUNTS_COUNT { 2 } else { 1 };
        Account { id: AccountId(id.into()), ledger, code: 1, flags, ..Account::default() }
    };
    let accounts: Vec<_> = (1..=ACCOUNTS_COUNT).map(account).collect();
    let mut books = Books::new(HashKey::new([1; 16]));
    books.create_accounts(2 * EFFECTIVE_TIME_MIN, &accounts, &mut Vec::new());
    books
}

/// Sends a step twice. It must book all its legs once or none, and leave the books in balance.
fn apply(books: &mut Books, step: &Step) {
    let mut bytes = Vec::new();
    step.encode(&mut bytes);
    assert_eq!(Step::decode(&mut &bytes[..]).as_ref(), Ok(step));

    let before = books.head();
    let mut outcomes = Vec::new();
    books.create_steps(before.last_timestamp + 2 * LEGS_MAX as u64, &[step.clone(), step.clone()], &mut outcomes);
    assert_eq!(outcomes[0].record, outcomes[1].record);

    let booked_count = match (outcomes[0].status, &outcomes[0].record) {
        (StepStatus::Unknown(code), _) => panic!("the planner made a leg that was refused with the status {code}"),
        (StepStatus::Created, Some(StepRecord::Booked(legs))) => u64::from(legs.count),
        _ => 0,
    };
    assert_eq!(books.head().next_event.0, before.next_event.0 + booked_count);
    assert!(booked_count > 0 || books.head().digest.accounts == before.digest.accounts);
    assert!(books.totals().values().all(|totals| totals.balance()));
    assert_eq!(books.accounts_over_limit(), 0);
}

fn step(choices: &mut Unstructured, now: u64) -> Result<Step> {
    let action = match choices.int_in_range(0..=6)? {
        0 => Action::Pay { items: list(choices, item)? },
        1 => Action::Hold { items: list(choices, item)?, timeout: *choices.choose(&[0, 1, 2, u32::MAX])? },
        2 => Action::Capture { items: Selection::Listed(list(choices, item)?) },
        3 => Action::Capture { items: Selection::All },
        4 => Action::Void,
        5 => Action::Refund { refund_id: name(choices)?, items: Selection::Listed(list(choices, refund_item)?) },
        _ => Action::Refund { refund_id: name(choices)?, items: Selection::All },
    };
    let mut step = Step::new(1, name(choices)?, action);
    step.attempt = *choices.choose(&[1, 2, 3, u16::MAX])?;
    let time = now.saturating_add_signed(choices.int_in_range(-128..=127)?);
    if choices.ratio(1, 8)? {
        step.effective_at = Some(time);
    }
    Ok(step)
}

fn item(choices: &mut Unstructured) -> Result<Item> {
    Ok(Item {
        name: name(choices)?,
        amount: item_amount(choices)?,
        code: *choices.choose(&[Some(1), Some(1), Some(2), None])?,
        to: if choices.ratio(7, 8)? { Some(account(choices)?) } else { None },
        sources: list(choices, source)?,
        splits: list(choices, split)?,
    })
}

fn refund_item(choices: &mut Unstructured) -> Result<RefundItem> {
    Ok(RefundItem { name: name(choices)?, amount: item_amount(choices)? })
}

fn source(choices: &mut Unstructured) -> Result<Source> {
    let max = if choices.arbitrary()? { Some(amount(choices)?) } else { None };
    Ok(Source { account_id: account(choices)?, max, up_to_balance: choices.arbitrary()? })
}

fn split(choices: &mut Unstructured) -> Result<Split> {
    let portion = match choices.int_in_range(0..=2)? {
        0 => Portion::Amount(amount(choices)?),
        1 => Portion::Share { numerator: amount(choices)?.0 as u64, denominator: amount(choices)?.0 as u64 },
        _ => Portion::Rest,
    };
    Ok(Split { account_id: account(choices)?, code: 1, portion })
}

fn item_amount(choices: &mut Unstructured) -> Result<ItemAmount> {
    Ok(if choices.ratio(7, 8)? { ItemAmount::Exactly(amount(choices)?) } else { ItemAmount::All })
}

/// Chooses a small amount, one near 2^128 or a fraction of that, or any.
fn amount(choices: &mut Unstructured) -> Result<Amount> {
    let small = u128::from(choices.arbitrary::<u8>()?);
    Ok(Amount(match choices.int_in_range(0..=3)? {
        0 => small,
        1 => u128::MAX - small,
        2 => u128::MAX / (small + 1),
        _ => choices.arbitrary()?,
    }))
}

/// Chooses one of the accounts, or one that doesn't exist.
fn account(choices: &mut Unstructured) -> Result<AccountId> {
    Ok(AccountId(choices.int_in_range(1..=ACCOUNTS_COUNT + 1)?.into()))
}

fn name(choices: &mut Unstructured) -> Result<Name> {
    Ok(Name::new(choices.choose(&["a", "b", "c"])?).expect("a letter is a name"))
}

fn list<T>(choices: &mut Unstructured, element: fn(&mut Unstructured) -> Result<T>) -> Result<Vec<T>> {
    let count = *choices.choose(&[1, 0, 1, 0, 1, 2, 3, LEGS_MAX - 1])?;
    (0..count).map(|_| element(choices)).collect()
}
