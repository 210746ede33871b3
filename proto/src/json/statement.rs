//! Serializes the lines of a statement by step to JSON.

use serde::Serialize;

use super::write::unless_empty;
use crate::statement::{KindAmount, Line, Origin};

/// The JSON form of a statement's line.
#[derive(Debug, Serialize)]
pub struct LineView {
    pub timestamp: String,
    pub effective_at: String,
    #[serde(flatten)]
    origin: OriginView,
    pub reference: String,
    pub memo: String,
    pub counterparty_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub counterparty_name: String,
    pub amount: String,
    by_kind: Vec<KindAmountView>,
    pub balance_after: String,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum OriginView {
    Step {
        transaction_id: String,
        step: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        refund_id: Option<String>,
    },
    Transfer {
        transfer_id: String,
    },
}

#[derive(Debug, Serialize)]
struct KindAmountView {
    code: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    kind: String,
    amount: String,
}

impl From<&Line> for LineView {
    fn from(line: &Line) -> LineView {
        let origin = match &line.origin {
            Origin::Step { transaction_id, step, refund_id } => OriginView::Step {
                transaction_id: transaction_id.to_string(),
                step: step.name(),
                refund_id: unless_empty(refund_id),
            },
            Origin::Transfer(id) => OriginView::Transfer { transfer_id: id.to_string() },
        };
        let part_view = |part: &KindAmount| KindAmountView {
            code: part.code,
            kind: part.kind.clone(),
            amount: part.amount.to_string(),
        };
        LineView {
            timestamp: line.timestamp.to_string(),
            effective_at: line.effective_at.to_string(),
            origin,
            reference: line.reference.clone(),
            memo: line.memo.clone(),
            counterparty_id: line.counterparty_id.to_string(),
            counterparty_name: line.counterparty_name.clone(),
            amount: line.amount.to_string(),
            by_kind: line.by_kind.iter().map(part_view).collect(),
            balance_after: line.balance_after.to_string(),
        }
    }
}
