//! Implements the `step` command of the golden test scripts, which executes a step of a transaction.
//!
//! ```text
//! step pay|hold|capture|void ID [ITEM.. | all] [FIELD=VALUE..]
//! step refund ID REFUND_ID [ITEM.. | all] [FIELD=VALUE..]
//!
//! ITEM    "NAME AMOUNT|all [from ACCOUNT [max N] [up_to_balance]].. [to ACCOUNT] [split ACCOUNT N|N/D|rest].."
//! FIELD   ledger, attempt, timeout, effective_at, paid_by, reference, conditions="CONDITION, .."
//! CONDITION
//!         ACCOUNT min_balance|max_balance|max_debits|max_credits N
//!         ACCOUNT unchanged DEBITS_PENDING DEBITS_POSTED CREDITS_PENDING CREDITS_POSTED
//! ```
//!
//! The ledger and all codes are 1 by default. Write `skip` instead of `step` to record the step as skipped instead of
//! executing it. Write `linked` instead of `step` to link the step to the next step, so that both are executed or
//! skipped together.

use std::fmt::Write as _;

use jangbu_ledger::{
    AccountId, Action, Balances, Condition, Item, ItemAmount, LEGS_MAX, Name, Portion, RefundItem, Requirement,
    Selection, SignedAmount, Source, Split, Step, StepKind, StepOutcome, StepRecord, StepStatus, Text,
    TransactionState, TransferFlags,
};

use super::{Result, SECOND, Script, Words, amount, id, name, show_amount, time};

impl Script {
    /// Returns the waiting linked steps, followed by `last`.
    pub(super) fn end_group(&mut self, last: Step) -> Vec<Step> {
        self.linked_steps.push(last);
        std::mem::take(&mut self.linked_steps)
    }

    /// Executes `last` and the steps that are linked to it, and returns their outcomes. Also checks that each step is
    /// the same after encoding and decoding.
    pub(super) fn step(&mut self, last: Step) -> Result<String> {
        if let Err(invalid) = last.validate() {
            return Ok(format!("{} is malformed: {invalid}", last.transaction_id));
        }
        let steps = self.end_group(last);
        Step::validate_request(&steps)?;
        for step in &steps {
            let mut bytes = Vec::new();
            step.encode(&mut bytes);
            assert_eq!(Step::decode(&mut &bytes[..])?, *step);
        }

        let time = self.take_time(steps.len() * LEGS_MAX);
        let mut outcomes = Vec::new();
        self.books.create_steps(time, &steps, &mut outcomes);
        self.check_invariants();

        let mut shown = Vec::new();
        for (step, outcome) in steps.iter().zip(&outcomes) {
            shown.push(self.show_outcome(step, outcome)?);
        }
        Ok(shown.join("\n"))
    }

    /// Shows the status, the transaction's state, and the refusal or the new legs.
    fn show_outcome(&self, step: &Step, outcome: &StepOutcome) -> Result<String> {
        let state = outcome.state.map_or("absent", TransactionState::name);
        let mut output = format!("{} {} ({state})", step.transaction_id, outcome.status);
        match &outcome.record {
            Some(StepRecord::Refused(refusal)) => {
                if refusal.cause != outcome.status {
                    write!(output, " cause={}", refusal.cause)?;
                }
                if let Some(index) = refusal.step_index {
                    write!(output, " step_index={index}")?;
                }
                if let Some(item) = &refusal.item {
                    write!(output, " item={item}")?;
                }
                if let Some(account) = refusal.account_id {
                    write!(output, " account={}", name(account.0))?;
                }
                if let Some(breach) = &refusal.breach {
                    let [limit, before, after] = [breach.limit, breach.before, breach.after].map(show_signed_amount);
                    write!(output, " limit={limit} before={before} after={after}")?;
                }
                if let Some(attempt) = refusal.next_attempt() {
                    write!(output, " next_attempt={attempt}")?;
                }
            }
            Some(StepRecord::Booked(legs)) if outcome.status == StepStatus::Created => {
                for number in legs.numbers() {
                    let transfer = &self.books.recent_event(number).ok_or("a leg is missing")?.transfer;
                    let leg = transfer.text.leg().ok_or("a step's transfer is not a leg")?;
                    assert_eq!(transfer.flags.contains(TransferFlags::LINKED), step.linked || !leg.is_last());
                    let debit = name(transfer.debit_account_id.0);
                    let credit = name(transfer.credit_account_id.0);
                    write!(output, "\n  {}: {debit} to {credit} {}", leg.item, show_amount(transfer.amount))?;
                    for flag in transfer.flags.without(TransferFlags::LINKED).names() {
                        write!(output, " {flag}")?;
                    }
                }
            }
            Some(StepRecord::Booked(_)) | None => {}
        }
        Ok(output)
    }
}

impl Words<'_> {
    /// Parses the words after `step`, `skip` or `linked`.
    pub(super) fn step(&mut self) -> Result<Step> {
        let kind = StepKind::named(self.word("a kind of step")?).ok_or("no such kind of step")?;
        let transaction_id = Name::new(self.word("a transaction")?)?;
        let mut step = Step::new(1, transaction_id, self.action(kind)?);
        step.ledger = self.0.take_key("ledger").map_or(Ok(1), str::parse)?;
        step.attempt = self.0.take_key("attempt").map_or(Ok(1), str::parse)?;
        step.effective_at = self.0.take_key("effective_at").map(time).transpose()?;
        step.paid_by = self.0.take_key("paid_by").map(id).transpose()?.map(AccountId);
        step.text = Text::new(self.0.take_key("reference").unwrap_or_default(), "")?;
        if let Some(conditions) = self.0.take_key("conditions") {
            step.conditions = conditions.split(", ").map(condition).collect::<Result<_>>()?;
        }
        Ok(step)
    }

    /// Parses what follows the transaction's id: a refund's id, the items, and a hold's timeout.
    fn action(&mut self, kind: StepKind) -> Result<Action> {
        let refund_id = if kind == StepKind::Refund { Name::new(self.word("a refund")?)? } else { Name::EMPTY };
        let words: Vec<&str> = std::iter::from_fn(|| self.0.next_pos()).collect();
        let is_all = words == ["all"];
        let items = || words.iter().map(|text| item(text)).collect::<Result<Vec<Item>>>();
        Ok(match kind {
            StepKind::Pay => Action::Pay { items: items()? },
            StepKind::Hold => {
                let timeout = self.0.take_key("timeout").map_or(Ok(0), time)? / SECOND;
                Action::Hold { items: items()?, timeout: timeout.try_into()? }
            }
            StepKind::Capture if is_all => Action::Capture { items: Selection::All },
            StepKind::Capture => Action::Capture { items: Selection::Listed(items()?) },
            StepKind::Void => Action::Void,
            StepKind::Refund if is_all => Action::Refund { refund_id, items: Selection::All },
            StepKind::Refund => {
                let items = items()?.into_iter().map(|item| RefundItem { name: item.name, amount: item.amount });
                Action::Refund { refund_id, items: Selection::Listed(items.collect()) }
            }
        })
    }
}

/// Parses an `ITEM` of the grammar above.
fn item(text: &str) -> Result<Item> {
    let mut words = text.split(' ');
    let mut next = || words.next().ok_or("an item ends early");
    let name = Name::new(next()?)?;
    let item_amount = match next()? {
        "all" => ItemAmount::All,
        number => ItemAmount::Exactly(amount(number)?),
    };

    let mut item = Item { name, amount: item_amount, code: Some(1), to: None, sources: Vec::new(), splits: Vec::new() };
    while let Ok(word) = next() {
        match word {
            "from" => item.sources.push(Source::new(AccountId(id(next()?)?))),
            "max" => item.sources.last_mut().ok_or("no source")?.max = Some(amount(next()?)?),
            "up_to_balance" => item.sources.last_mut().ok_or("no source")?.up_to_balance = true,
            "to" => item.to = Some(AccountId(id(next()?)?)),
            "split" => {
                let account_id = AccountId(id(next()?)?);
                item.splits.push(Split { account_id, code: 1, portion: portion(next()?)? });
            }
            unknown => return Err(format!("an item has no {unknown}").into()),
        }
    }
    Ok(item)
}

/// Parses a `CONDITION` of the grammar above.
fn condition(text: &str) -> Result<Condition> {
    let mut words = text.split(' ');
    let mut next = || words.next().ok_or("a condition ends early");
    let account_id = AccountId(id(next()?)?);
    let requirement = match next()? {
        "min_balance" => Requirement::MinBalance(signed_amount(next()?)?),
        "max_balance" => Requirement::MaxBalance(signed_amount(next()?)?),
        "max_debits" => Requirement::MaxDebits(amount(next()?)?),
        "max_credits" => Requirement::MaxCredits(amount(next()?)?),
        "unchanged" => Requirement::Unchanged(Balances {
            debits_pending: amount(next()?)?,
            debits_posted: amount(next()?)?,
            credits_pending: amount(next()?)?,
            credits_posted: amount(next()?)?,
        }),
        unknown => return Err(format!("a condition has no {unknown}").into()),
    };
    Ok(Condition::new(account_id, requirement))
}

fn signed_amount(word: &str) -> Result<SignedAmount> {
    Ok(SignedAmount::new(word.starts_with('-'), amount(word.trim_start_matches('-'))?))
}

/// Parses the portion of a split: an amount, a fraction, or `rest`.
fn portion(word: &str) -> Result<Portion> {
    Ok(match word.split_once('/') {
        Some((numerator, denominator)) => {
            Portion::Share { numerator: numerator.parse()?, denominator: denominator.parse()? }
        }
        None if word == "rest" => Portion::Rest,
        None => Portion::Amount(amount(word)?),
    })
}

fn show_signed_amount(amount: SignedAmount) -> String {
    let sign = if amount.is_negative() { "-" } else { "" };
    format!("{sign}{}", show_amount(amount.magnitude()))
}
