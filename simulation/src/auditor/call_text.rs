//! Describes a call in one line, with its ids, accounts, amounts and statuses, for the trace and the timeline.
//!
//! Ids are decimal numbers, as in violations and in the history file, so one search finds an id everywhere.

use super::{codes, records::*, status_name};

/// How many events, steps or ids of a request a short description has.
pub const PARTS_MAX: usize = 4;

/// Describes a call, and abbreviates a long request.
pub fn short(call: &Call) -> String {
    describe(call, PARTS_MAX)
}

/// Describes a call with its whole request.
pub fn full(call: &Call) -> String {
    describe(call, usize::MAX)
}

/// Returns whether the short description of a call leaves a part of its request out.
pub fn is_abbreviated(call: &Call) -> bool {
    parts_count(&call.op) > PARTS_MAX
}

/// Describes a call: its operation, the first `parts_max` parts of its request with their results, and how it ended.
fn describe(call: &Call, parts_max: usize) -> String {
    let mut words = vec![call.op.name().to_owned()];
    if call.level != Level::Linearizable {
        words.push(format!("{:?}", call.level));
    }

    let count = parts_count(&call.op);
    for index in 0..count.min(parts_max) {
        let part = part(&call.op, index);
        match result(call, index) {
            Some(result) => words.push(format!("[{part}: {result}]")),
            None => words.push(format!("[{part}]")),
        }
    }
    if count > parts_max {
        words.push(format!("and {} more", count - parts_max));
    }

    words.push(match &call.answer {
        Answer::Written { log_index, timestamp, .. } => format!("at log index {log_index}, log time {timestamp}"),
        answer => format!("-> {}", describe_answer(answer)),
    });
    words.join(" ")
}

/// Returns the name of a call's outcome, as the trace and the timeline show it.
pub fn outcome_name(answer: &Answer) -> &'static str {
    match answer {
        Answer::Written { .. } | Answer::Read { .. } => "answered",
        Answer::Malformed(_) => "refused",
        Answer::Unavailable(_) => "unavailable",
        Answer::Unknown(_) => "unknown",
    }
}

/// Describes a response in one line, for the trace and for violations.
pub fn describe_answer(answer: &Answer) -> String {
    match answer {
        Answer::Written { log_index, timestamp, steps, .. } if !steps.is_empty() => {
            let statuses = Vec::from_iter(steps.iter().map(|result| codes::step_status_name(result.status)));
            format!("{} at log index {log_index}, log time {timestamp}", statuses.join(", "))
        }
        Answer::Written { log_index, timestamp, results, .. } => {
            let created = results.iter().filter(|result| result.status == CREATED).count();
            format!("{created} of {} created at log index {log_index}, log time {timestamp}", results.len())
        }
        Answer::Read { log_index, rows, .. } => format!("{} rows at log index {log_index}", rows.count()),
        Answer::Malformed(why) => format!("malformed: {why}"),
        // These errors already name their outcome.
        Answer::Unavailable(why) if why.starts_with("unavailable") => why.clone(),
        Answer::Unknown(why) if why.starts_with("the outcome is unknown") => why.clone(),
        Answer::Unavailable(why) => format!("unavailable: {why}"),
        Answer::Unknown(why) => format!("unknown: {why}"),
    }
}

/// Returns how many events, steps or ids a request has. Any other read counts as one part.
fn parts_count(op: &Op) -> usize {
    match op {
        Op::CreateAccounts(_) | Op::CreateTransfers(_) => op.events_count(),
        Op::CreateSteps(steps) => steps.len(),
        Op::LookupAccounts(ids) | Op::LookupTransfers(ids) => ids.len(),
        _ => 1,
    }
}

/// Describes a whole request, without its response.
pub fn request(op: &Op) -> String {
    let parts = Vec::from_iter((0..parts_count(op)).map(|index| format!("[{}]", part(op, index))));
    format!("{} {}", op.name(), parts.join(" "))
}

/// Describes one event, step or id of a request.
pub fn part(op: &Op, index: usize) -> String {
    match op {
        Op::CreateAccounts(accounts) => format!("account {}", accounts[index].id),
        Op::CreateTransfers(transfers) => describe_transfer(&transfers[index]),
        Op::CreateSteps(steps) => describe_step(&steps[index]),
        Op::GetTransaction(id) => format!("id {}", id.name),
        Op::LookupAccounts(ids) => format!("account {}", ids[index]),
        Op::LookupTransfers(ids) => format!("id {}", ids[index]),
        Op::GetTransfer(id) => format!("id {id}"),
        Op::BalanceAt { account_id, at } => format!("account {account_id} at {at}"),
        Op::AccountTransfers(filter) | Op::AccountBalances(filter) => format!("account {}", filter.account_id),
        Op::QueryAccounts(filter) | Op::QueryTransfers(filter) => format!("limit {}", filter.limit),
        Op::ChangeEvents(filter) => format!("limit {}", filter.limit),
    }
}

/// Describes a transfer, as in "id 9, 5 from 100 to 1000, flags 0x4, of id 8".
pub fn describe_transfer(transfer: &Transfer) -> String {
    let Transfer { id, amount, debit_account_id, credit_account_id, .. } = transfer;
    let mut text = format!("id {id}, {amount} from {debit_account_id} to {credit_account_id}");
    if transfer.flags != 0 {
        text += &format!(", flags {:#x}", transfer.flags);
    }
    if transfer.pending_id != 0 {
        text += &format!(", of id {}", transfer.pending_id);
    }
    text
}

pub fn describe_steps(steps: &[Step]) -> String {
    Vec::from_iter(steps.iter().map(|step| format!("[{}]", describe_step(step)))).join(" ")
}

/// Describes a step, as in "id 3, pay 5 from 50002 to 50004, attempt 2, linked".
pub fn describe_step(step: &Step) -> String {
    let mut text = format!("id {}, {:?}", step.transaction.name, step.kind()).to_lowercase();
    if let Action::Pay(items) | Action::Hold { items, .. } | Action::Capture(items) = &step.body.action {
        let items = Vec::from_iter(items.iter().map(describe_item));
        text += &format!(" {}", items.join(" and "));
    }
    if let Some(paid_by) = step.body.paid_by {
        text += &format!(", paid by {paid_by}");
    }
    for Condition { account_id, requirement } in &step.conditions {
        text += &format!(", if {account_id} has {}", describe_requirement(requirement));
    }
    if step.attempt != 1 {
        text += &format!(", attempt {}", step.attempt);
    }
    if step.include_legs {
        text += ", with legs";
    }
    if step.linked {
        text += ", linked";
    }
    text
}

/// Describes a requirement, as in "min_balance -5".
fn describe_requirement(requirement: &Requirement) -> String {
    match requirement {
        Requirement::MinBalance(min) => format!("min_balance {min}"),
        Requirement::MaxBalance(max) => format!("max_balance {max}"),
        Requirement::MaxDebits(max) => format!("max_debits {max}"),
        Requirement::MaxCredits(max) => format!("max_credits {max}"),
        Requirement::Unchanged(Balances { debits_pending, debits_posted, credits_pending, credits_posted }) => {
            format!("unchanged {debits_pending}/{debits_posted}/{credits_pending}/{credits_posted}")
        }
    }
}

/// Describes an item without its splits, as in "5 from 50001+50002 to 50004".
fn describe_item(item: &Item) -> String {
    let mut text = match item.amount {
        ItemAmount::Exactly(amount) => amount.to_string(),
        ItemAmount::All => "all".to_owned(),
    };
    if !item.sources.is_empty() {
        let sources = Vec::from_iter(item.sources.iter().map(|source| source.account_id.to_string()));
        text += &format!(" from {}", sources.join("+"));
    }
    if let Some(to) = item.to {
        text += &format!(" to {to}");
    }
    text
}

/// Returns the status of an event or a step, or the posted balance of an account that was looked up.
fn result(call: &Call, index: usize) -> Option<String> {
    match (&call.op, &call.answer) {
        (Op::CreateSteps(_), Answer::Written { steps, .. }) => {
            let status = steps.get(index)?.status;
            Some(codes::step_status_name(status).to_lowercase())
        }
        (op, Answer::Written { results, .. }) => {
            let status = results.get(index)?.status;
            Some(status_name(op, status).to_lowercase())
        }
        (Op::LookupAccounts(ids), Answer::Read { rows: Rows::Accounts(accounts), .. }) => {
            let account = accounts.iter().find(|account| account.id == ids[index])?;
            let sign = if account.credits_posted < account.debits_posted { "-" } else { "" };
            Some(format!("balance {sign}{}", account.credits_posted.abs_diff(account.debits_posted)))
        }
        _ => None,
    }
}
