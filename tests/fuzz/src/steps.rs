//! Steps of transactions, alone and linked, decided by the ledger's rules. A panic there would stop every replica.

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Action, Amount, Balances, Books, CONDITIONS_MAX, Condition, EFFECTIVE_TIME_MIN,
    EventNumber, HashKey, Item, ItemAmount, LEGS_MAX, Name, Portion, RefundItem, Requirement, Selection, SignedAmount,
    Source, Split, Step, StepKind, StepRecord, StepStatus, TransferFlags,
};
use libfuzzer_sys::arbitrary::{Result, Unstructured};

/// The accounts have the ids from 1 to this number. The last two are in another ledger.
const ACCOUNTS_COUNT: u8 = 8;
const SECOND: u64 = 1_000_000_000;

/// Reads the bytes twice: as steps in the log's encoding, and as the choices of a generator whose steps mostly name
/// the same few accounts, transactions and items.
pub fn transaction_steps(bytes: &[u8]) {
    let mut books = books_with_accounts();
    let mut encoded = bytes;
    let decoded: Vec<Step> = std::iter::from_fn(|| Step::decode(&mut encoded).ok()).collect();
    for group in decoded.split_inclusive(|step| !step.linked) {
        apply(&mut books, group);
    }

    let mut choices = Unstructured::new(bytes);
    while !choices.is_empty() {
        let now = books.head().last_timestamp;
        let Ok(group) = group(&mut choices, &books) else { return };
        apply(&mut books, &group);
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
        let ledger = if id >= ACCOUNTS_COUNT - 1 { 2 } else { 1 };
        Account { id: AccountId(id.into()), ledger, code: 1, flags, ..Account::default() }
    };
    let accounts: Vec<_> = (1..=ACCOUNTS_COUNT).map(account).collect();
    let mut books = Books::new(HashKey::new([1; 16]));
    books.create_accounts(2 * EFFECTIVE_TIME_MIN, &accounts, &mut Vec::new());
    books
}

/// Sends a lone step or a group twice, unless it is malformed. It must book all its legs once, as one chain, or none,
/// and leave the books in balance. It is booked only if its conditions hold.
fn apply(books: &mut Books, group: &[Step]) {
    let request = [group, group].concat();
    if Step::validate_request(&request).is_err() {
        return;
    }
    for step in group {
        let mut bytes = Vec::new();
        step.encode(&mut bytes);
        assert_eq!(Step::decode(&mut &bytes[..]).as_ref(), Ok(step));
        assert_eq!(step.fingerprint(), Step { conditions: Vec::new(), ..step.clone() }.fingerprint());
    }

    // Only the first member sees the balances from before the group, and only the last member those after it.
    let (Some(first), Some(last)) = (group.first(), group.last()) else { return };
    let mut unchanged = first.conditions.iter().filter(|condition| !condition.requirement.is_bound());
    let was_unchanged = unchanged.all(|condition| holds(books, first.ledger, condition));

    let before = books.head();
    let mut outcomes = Vec::new();
    books.create_steps(before.last_timestamp + (request.len() * LEGS_MAX) as u64, &request, &mut outcomes);

    let mut booked_count = 0;
    for (outcome, repeated) in outcomes.iter().zip(&outcomes[group.len()..]) {
        assert_eq!(outcome.status, outcomes[0].status);
        assert_eq!(outcome.record, repeated.record);
        assert!(repeated.items.is_empty());
        match (outcome.status, &outcome.record) {
            (StepStatus::Unknown(code), _) => panic!("the planner made a leg that was refused with the status {code}"),
            (StepStatus::Created, Some(StepRecord::Booked(legs))) => booked_count += u64::from(legs.count),
            (StepStatus::Created, _) => assert_eq!(group.len(), 1, "only a lone void succeeds without legs"),
            _ => {}
        }
    }
    for index in 0..booked_count {
        let event = books.recent_event(EventNumber(before.next_event.0 + index)).expect("each leg is an event");
        assert_eq!(event.transfer.timestamp, before.last_timestamp + 1 + index);
        assert_eq!(event.transfer.flags.contains(TransferFlags::LINKED), index + 1 < booked_count);
    }
    assert_eq!(books.head().next_event.0, before.next_event.0 + booked_count);
    assert!(booked_count > 0 || books.head().digest.accounts == before.digest.accounts);
    assert!(books.totals().values().all(|totals| totals.balance()));
    assert_eq!(books.accounts_over_limit(), 0);

    if booked_count > 0 {
        assert!(was_unchanged);
        let mut bounds = last.conditions.iter().filter(|condition| condition.requirement.is_bound());
        assert!(bounds.all(|condition| holds(books, last.ledger, condition)));
    }
}

/// Returns whether a condition's account is in `ledger`, and meets the requirement now.
fn holds(books: &Books, ledger: u32, condition: &Condition) -> bool {
    let Some(account) = books.account(condition.account_id) else { return false };
    account.ledger == ledger && condition.requirement.is_met_by(&account.balances())
}

/// Chooses a lone step, or up to three linked steps.
fn group(choices: &mut Unstructured, books: &Books) -> Result<Vec<Step>> {
    let count = *choices.choose(&[1, 1, 2, 3])?;
    let attempt = *choices.choose(&[1, 2, 3, u16::MAX])?;
    (1..=count).map(|number| Ok(Step { attempt, linked: number < count, ..step(choices, books)? })).collect()
}

fn step(choices: &mut Unstructured, books: &Books) -> Result<Step> {
    let action = match choices.int_in_range(0..=6)? {
        0 => Action::Pay { items: list(choices, item)? },
        1 => Action::Hold { items: list(choices, item)?, timeout: *choices.choose(&[0, 1, 2, u32::MAX])? },
        2 => Action::Capture { items: Selection::Listed(list(choices, item)?) },
        3 => Action::Capture { items: Selection::All },
        4 => Action::Void,
        5 => Action::Refund { refund_id: name(choices)?, items: Selection::Listed(list(choices, refund_item)?) },
        _ => Action::Refund { refund_id: name(choices)?, items: Selection::All },
    };
    let ledger = *choices.choose(&[1, 1, 1, 2])?;
    let mut step = Step::new(ledger, name(choices)?, action);
    let time = books.head().last_timestamp.saturating_add_signed(choices.int_in_range(-128..=127)?);
    if choices.ratio(1, 8)? {
        step.effective_at = Some(time);
    }
    if step.kind() == StepKind::Refund && choices.ratio(1, 3)? {
        step.paid_by = Some(account(choices)?);
    }
    if step.kind() != StepKind::Void {
        let count = *choices.choose(&[0, 0, 0, 0, 1, 1, 2, CONDITIONS_MAX])?;
        for _ in 0..count {
            step.conditions.push(condition(choices, books)?);
        }
    }
    Ok(step)
}

/// Chooses a condition. A bound differs by an amount from the account's current value, so that a step with the same
/// amount reaches it exactly.
fn condition(choices: &mut Unstructured, books: &Books) -> Result<Condition> {
    let account_id = account(choices)?;
    let current = books.account(account_id).map(|account| account.balances()).unwrap_or_default();
    let room = amount(choices)?;
    let debits_max = current.debits_posted.saturating_add(current.debits_pending).saturating_add(room);
    let credits_max = current.credits_posted.saturating_add(current.credits_pending).saturating_add(room);
    let requirement = match choices.int_in_range(0..=7)? {
        0 => Requirement::MinBalance(SignedAmount::difference(current.credits_posted, debits_max)),
        1 => Requirement::MaxBalance(SignedAmount::difference(credits_max, current.debits_posted)),
        2 => Requirement::MaxDebits(debits_max),
        3 => Requirement::MaxCredits(credits_max),
        4 => Requirement::Unchanged(current),
        5 => Requirement::MinBalance(SignedAmount::new(choices.arbitrary()?, room)),
        6 => Requirement::MaxBalance(SignedAmount::new(choices.arbitrary()?, room)),
        _ => Requirement::Unchanged(Balances { debits_posted: room, ..current }),
    };
    Ok(Condition::new(account_id, requirement))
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
