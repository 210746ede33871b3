//! Formats transactions and the results of steps for people.
//!
//! Invariants
//! * A table that would be wider than 100 columns is shown as one block of lines for each row.

use jangbu_ledger::{
    AccountId, Balances, LegRole, Name, SignedAmount, Step, StepKind, StepRefusal, StepResult, StepStatus, Transaction,
    Transfer, TransferFlags,
};
use jangbu_program::{output, text::timestamp_text};
use jangbu_proto::explain_with_name;

use crate::common::notation::Notation;

const COLUMNS_MAX: usize = 100;

/// The length at which a memo is wrapped, which leaves room for its heading.
const MEMO_LINE_BYTES_MAX: usize = 80;

/// Formats a step's status and its transaction's state, then the amount of each item, the legs and the balances.
pub(super) fn result_text(step: &Step, result: &StepResult, notation: &Notation) -> String {
    let mut text = format!("{}  {}  {}", step.transaction_id, step.kind().name(), result.status);
    if let Some(state) = result.state {
        text += &format!("  the transaction is {}", state.name());
    }
    if result.booked {
        let items = result.items.iter().map(|(name, amount)| [name.to_string(), notation.amount(step.ledger, amount)]);
        text += &format!("\n\n{}\n\n{}", fitted(["item", "amount"], items), legs_text(&result.legs, notation));
    }
    if !result.balances.is_empty() {
        text += &format!("\n\n{}", balances_text(step.ledger, &result.balances, notation));
    }
    text
}

/// Formats the balances of accounts immediately after a step.
fn balances_text(ledger: u32, balances: &[(AccountId, Balances)], notation: &Notation) -> String {
    let rows = balances.iter().map(|(id, balances)| {
        [
            notation.account(id),
            notation.amount(ledger, SignedAmount::difference(balances.credits_posted, balances.debits_posted)),
            notation.amount(ledger, balances.debits_pending),
            notation.amount(ledger, balances.credits_pending),
        ]
    });
    fitted(["account", "balance after", "debits pending", "credits pending"], rows)
}

/// Formats a transaction's state, then the sums of each item, then each step with its legs.
pub(super) fn transaction_text(ledger: u32, id: &Name, transaction: &Transaction, notation: &Notation) -> String {
    let mut sections = vec![format!("{id}  {}", transaction.state.name())];
    if let Some(refusal) = &transaction.refusal {
        let explanation = refusal_text(ledger, refusal.cause, refusal, notation);
        sections.push(format!("refused before the void: {explanation}"));
    }
    if !transaction.steps.is_empty() {
        let items = transaction.items.iter().map(|item| {
            [item.name.to_string(), notation.amount(ledger, item.amount), notation.amount(ledger, item.refunded)]
        });
        sections.push(fitted(["item", "amount", "refunded"], items));
    }
    for step in &transaction.steps {
        let mut lines = vec![("step", format!("{} {}", step.kind.name(), step.refund_id))];
        lines.extend(step.legs.first().map(time_and_text).unwrap_or_default());
        sections.push(format!("{}\n{}", output::pairs(lines), legs_text(&step.legs, notation)));
    }
    sections.join("\n\n")
}

/// Returns the lines with a step's time, reference and memo.
fn time_and_text(first_leg: &Transfer) -> Vec<(&'static str, String)> {
    let mut lines = vec![("time", timestamp_text(first_leg.timestamp))];
    if let Some(leg) = first_leg.text.leg()
        && leg.effective_at < first_leg.timestamp
    {
        lines.push(("effective", timestamp_text(leg.effective_at)));
    }
    for (heading, mut rest) in [("reference", first_leg.text.reference()), ("memo", first_leg.text.memo())] {
        while !rest.is_empty() {
            let (line, following) = rest.split_at(rest.floor_char_boundary(MEMO_LINE_BYTES_MAX));
            lines.push((heading, line.to_owned()));
            rest = following;
        }
    }
    lines
}

fn legs_text(legs: &[Transfer], notation: &Notation) -> String {
    let rows = legs.iter().map(|leg| {
        let effect = if leg.flags.contains(TransferFlags::PENDING) {
            "reserved"
        } else if leg.flags.contains(TransferFlags::VOID_PENDING_TRANSFER) {
            "released"
        } else if pays_for_refund(leg) {
            "covers the refund"
        } else {
            "posted"
        };
        [
            leg.text.leg().map(|place| place.item.to_string()).unwrap_or_default(),
            notation.account(leg.debit_account_id),
            notation.account(leg.credit_account_id),
            notation.transfer_kind(leg.ledger, leg.code),
            notation.amount(leg.ledger, leg.amount),
            effect.to_owned(),
        ]
    });
    fitted(["item", "from", "to", "kind", "amount", "effect"], rows)
}

/// Returns whether a leg moves a refund's amount from its `paid_by` account to the item's payee.
fn pays_for_refund(leg: &Transfer) -> bool {
    let is_refund_split = leg.text.leg().is_some_and(|it| it.step == StepKind::Refund && it.role == LegRole::Split);
    is_refund_split && !leg.flags.contains(TransferFlags::REFUND)
}

/// Returns a table, or a block of lines for each row if the table would be too wide.
fn fitted<const N: usize>(heading: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = rows.collect();
    let table = output::table(&heading, rows.clone());
    if table.lines().all(|line| line.len() <= COLUMNS_MAX) {
        return table;
    }
    let blocks = rows.into_iter().map(|row| output::pairs(heading.into_iter().zip(row)));
    blocks.collect::<Vec<_>>().join("\n\n")
}

/// Explains the refusal in a result with this status. In a declared ledger, it repeats the numbers in the currency.
pub(super) fn refusal_text(ledger: u32, status: StepStatus, refusal: &StepRefusal, notation: &Notation) -> String {
    let sentence = explain_with_name(status, refusal, refusal.account_id.map_or("", |id| notation.name(id)));
    let Some(breach) = refusal.breach.as_deref().filter(|_| notation.charts.get(ledger).is_some()) else {
        return sentence;
    };
    let [before, after, limit] =
        [breach.before, breach.after, breach.limit].map(|value| notation.amount(ledger, value));
    format!("{sentence}; these minor units mean from {before} to {after}, with a limit of {limit}")
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::Amount;

    use super::*;

    #[test]
    fn legs_with_the_longest_ids_fit_100_columns() {
        let leg = Transfer {
            debit_account_id: AccountId(u128::MAX - 1),
            credit_account_id: AccountId(u128::MAX - 2),
            amount: Amount::MAX,
            ..Transfer::default()
        };
        let text = legs_text(&[leg], &Notation::default());
        assert!(text.lines().all(|line| line.len() <= COLUMNS_MAX), "{text}");
        assert!(text.contains(&(u128::MAX - 2).to_string()), "{text}");
    }
}
