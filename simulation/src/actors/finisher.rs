//! The finisher, which checks that the cluster has recovered after all faults have ended.
//!
//! Damage must heal, each member must serve a payment, a hold must expire, and each unknown outcome must be resolved.
//! Then the replicas must agree. The finisher reads their books (all accounts and change events), and keeps them for
//! the auditor.
//!
//! A function that returns an error ends the run with a violation of `the_cluster_heals`.

use std::{cell::RefCell, rc::Rc, time::Duration};

use jangbu_client::Client;
use jangbu_proto::cluster::v1::{AdminCommand, AuditRecord, AuditRequest, VerifyRequest, admin_command::Command};
use jangbu_raft_store::control::{VERSION_MAX, VERSION_WITH_NAMES};
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};

use super::{
    HEALING_MAX, OperatorApi, PAGE_ROWS, RETRY_PAUSE, Retries, Stub, call_until_served, client_config, connect,
    consumer, first_id, named, next_payment, race, read_replicas, recorded_call, small_payment,
};
use crate::{
    auditor::{Books, call_text::describe_answer, difference::describe_row, records::*},
    client_adapter,
    recorder::{Phase, Recorder},
    time::NS_PER_SECOND,
    workload::SharedWorkload,
};

/// The number of the client that pays through the first node. The other nodes' clients have the numbers that follow.
const FIRST_PAYER_NUMBER: u32 = 2_000;

/// The number of the client that pays while damaged nodes heal.
const DAMAGE_PAYER_NUMBER: u32 = 2_500;

/// The number of the client that resolves unknown outcomes.
const RESOLVER_NUMBER: u32 = 3_000;

/// The number of the client that waits for its hold to expire.
const HOLDER_NUMBER: u32 = 4_000;

/// The id of the payment through the first node. The other nodes' payments have the ids that follow.
const FIRST_PAYMENT_ID: u128 = 0xf1 << 64;

const HOLD_ID: u128 = 0xf2 << 64;

/// Simulated time after which a pending transfer with a timeout of one second must have expired.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// Waits until all faults have ended, makes the final checks, and ends the run.
pub async fn finisher(recorder: Recorder, seed: u64, members: Rc<RefCell<Vec<usize>>>, workload: SharedWorkload) {
    while recorder.phase() < Phase::Healing {
        sleep(Duration::from_millis(50)).await;
    }
    if let Err(text) = finish(&recorder, seed, &members, &workload).await {
        recorder.violation("the_cluster_heals", text);
    }
    recorder.enter(Phase::Done);
}

/// Makes the final checks in their order.
async fn finish(
    recorder: &Recorder,
    seed: u64,
    members: &RefCell<Vec<usize>>,
    workload: &SharedWorkload,
) -> Result<(), String> {
    let first_members = members.borrow().clone();
    let config = client_config(seed, "damage", Duration::from_secs(1), 3);
    wait_for_damage(recorder, &connect(first_members, named(DAMAGE_PAYER_NUMBER, config))).await?;

    // Wait for the operator's and the clients' open calls. A node that is stopping could answer one call and not
    // the next.
    wait_until(recorder, "the calls in flight", || is_idle(recorder)).await?;

    let members = members.borrow().clone();
    let client_of = |nodes: &[usize], number: u32| {
        let config = client_config(seed, &format!("finisher {number}"), Duration::from_secs(5), 100);
        connect(nodes.iter().copied(), named(number, config))
    };
    for &node in &members {
        let client = client_of(&[node], FIRST_PAYER_NUMBER + node as u32);
        check_node_serves(recorder, &client, node).await?;
    }
    recorder.data().has_recovered = true;

    let only_races = workload.borrow().race.is_exclusive;
    if !only_races {
        check_hold_expires(recorder, &client_of(&members, HOLDER_NUMBER)).await;
    }
    resolve_unknown(recorder, &client_of(&members, RESOLVER_NUMBER), workload).await;
    if only_races {
        race::final_calls(recorder, &client_of(&members, race::FINAL_CALLER_NUMBER), workload).await?;
    }

    wait_until(recorder, "agreement of the replicas", || have_converged(recorder, &members)).await?;
    check_downgrade_was_possible(recorder, &members);
    for &node in &members {
        verify(recorder, node).await?;
    }

    let mut replicas = members.clone();
    replicas.extend(read_replicas::catch_up(recorder, seed).await?);
    compare_books(recorder, seed, &replicas).await?;
    consumer::catch_up(recorder, &client_of(&members, consumer::NUMBER)).await
}

/// Polls a condition until it holds. Fails if that takes too long, with an error that begins with `what`.
async fn wait_until(recorder: &Recorder, what: &str, condition: impl Fn() -> bool) -> Result<(), String> {
    let limit = recorder.network().scale(HEALING_MAX);
    let waited = timeout(limit, async {
        while !condition() {
            sleep(Duration::from_millis(100)).await;
        }
    });
    waited.await.map_err(|_| format!("{what} did not finish within {limit:?}"))
}

/// Returns whether the operator and all clients have finished, and no node is stopping.
fn is_idle(recorder: &Recorder) -> bool {
    let data = recorder.data();
    let is_operator_idle = data.commands.is_empty() && data.command_running.is_none();
    is_operator_idle && data.callers_running == 0 && data.stopping.is_empty()
}

/// Waits until all damage has had its outcome. Keeps paying meanwhile, because some remedies need new entries.
async fn wait_for_damage(recorder: &Recorder, client: &Client) -> Result<(), String> {
    let limit = recorder.network().scale(HEALING_MAX);
    let deadline = Instant::now() + limit;
    let mut ids = first_id(DAMAGE_PAYER_NUMBER)..;
    loop {
        let unsettled = recorder.data().unsettled_damage.clone();
        match unsettled {
            Some(damage) if damage.is_empty() => return Ok(()),
            Some(damage) if Instant::now() > deadline => return Err(format!("after {limit:?}, {}", damage.join(", "))),
            Some(_) => {
                let payment = next_payment(&mut ids);
                recorded_call(recorder, client, DAMAGE_PAYER_NUMBER, payment, Level::Linearizable, Retries::On).await;
            }
            None => {}
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Checks that a node serves a new payment. `client` knows only that node.
async fn check_node_serves(recorder: &Recorder, client: &Client, node: usize) -> Result<(), String> {
    let op = Op::CreateTransfers(vec![small_payment(FIRST_PAYMENT_ID + node as u128)]);
    let number = FIRST_PAYER_NUMBER + node as u32;
    let limit = recorder.network().scale(HEALING_MAX);
    match timeout(limit, call_until_served(recorder, client, number, &op)).await {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("n{} served no payment within {limit:?}", node + 1)),
    }
}

/// Checks that a new pending transfer expires. Log time must advance even if a fault has left it ahead of all clocks.
async fn check_hold_expires(recorder: &Recorder, client: &Client) {
    let hold = Transfer { timeout: 1, flags: transfer_flags::PENDING, ..small_payment(HOLD_ID) };
    let op = Op::CreateTransfers(vec![hold]);
    let answer = recorded_call(recorder, client, HOLDER_NUMBER, op, Level::Linearizable, Retries::On).await;
    let Answer::Written { results, .. } = answer else { return };
    let [Outcome { status: CREATED, timestamp }] = results[..] else { return };

    let limit = recorder.network().scale(HOLD_MAX);
    let expired = timeout(limit, wait_for_expiry(recorder, client, timestamp + NS_PER_SECOND)).await;
    if expired.is_err() {
        let text = format!("a pending transfer with a timeout of one second is still there after {limit:?}");
        recorder.violation("holds_end", text);
    }
}

/// Polls the change events from the log time `timestamp_min` on, until they show that the finisher's hold has expired.
async fn wait_for_expiry(recorder: &Recorder, client: &Client, timestamp_min: u64) {
    let is_expiry = |event: &ChangeEvent| event.kind == EXPIRED && event.transfer.id == HOLD_ID;
    let mut number_min = 0;
    loop {
        let op = Op::ChangeEvents(EventsFilter { number_min, timestamp_min, timestamp_max: 0, limit: PAGE_ROWS });
        let answer = recorded_call(recorder, client, HOLDER_NUMBER, op, Level::Linearizable, Retries::On).await;
        if let Answer::Read { rows: Rows::Events(page), .. } = answer {
            if page.events.iter().any(is_expiry) {
                return;
            }
            if page.has_more
                && let Some(last) = page.events.last()
            {
                number_min = last.number + 1;
                continue;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Resolves every unknown outcome: sends the request again with the same ids.
async fn resolve_unknown(recorder: &Recorder, client: &Client, workload: &SharedWorkload) {
    let unknown = std::mem::take(&mut recorder.data().unknown_writes);
    for index in unknown {
        let op = recorder.data().history[index].op.clone();
        match timeout(HEALING_MAX, call_until_served(recorder, client, RESOLVER_NUMBER, &op)).await {
            Ok(answer) => {
                workload.borrow_mut().learn(&op, &answer);
            }
            Err(_) => {
                let text = format!("call {index} ({}) has no outcome", op.name());
                recorder.violation("every_outcome_is_found_out", text);
            }
        }
        recorder.data().unknown_resolved += 1;
    }
    // Some of the repetitions may have had unknown outcomes too. Their requests have been answered since.
    recorder.data().unknown_writes.clear();
}

/// Returns whether all members report the same applied index, and have applied every entry that is known as committed.
fn have_converged(recorder: &Recorder, members: &[usize]) -> bool {
    let data = recorder.data();
    let applied_index = |node: &usize| data.observations.get(node).map_or(0, |seen| seen.status.applied_index);
    let Some(first_index) = members.first().map(applied_index) else { return false };
    first_index >= data.committed_index && members.iter().all(|node| applied_index(node) == first_index)
}

/// Has a node recount its state, and checks the report: the running digest, the accounts' limits, and the totals.
async fn verify(recorder: &Recorder, node: usize) -> Result<(), String> {
    let operator = OperatorApi::new([node], Duration::from_secs(20), 3);
    let report = operator.call(Stub::verify, VerifyRequest { log_index: 0, deep: false }).await;
    let report = report.map_err(|error| format!("n{} could not be verified: {}", node + 1, error.message()))?;

    if report.digest != report.digest_recount {
        let text = format!("n{} at index {}: the recount differs", node + 1, report.log_index);
        recorder.violation("the_digest_is_what_is_stored", text);
    }
    if report.accounts_over_limit != 0 {
        let text = format!("n{}: {} accounts are over their limit", node + 1, report.accounts_over_limit);
        recorder.violation("no_account_breaks_its_limit", text);
    }
    for totals in &report.totals {
        if totals.debits_posted != totals.credits_posted || totals.debits_pending != totals.credits_pending {
            recorder.violation("debits_equal_credits", format!("n{}: {totals:?}", node + 1));
        }
    }
    Ok(())
}

/// Checks that an older binary was refused only after the version was raised.
fn check_downgrade_was_possible(recorder: &Recorder, members: &[usize]) {
    let was_refused = recorder.data().has_refused_older_binary;
    let is_raised_at = |node: &usize| {
        let data = recorder.data();
        data.observations.get(node).is_some_and(|seen| seen.status.cluster_version == VERSION_MAX)
    };
    if was_refused && !members.iter().all(is_raised_at) {
        let text = "an older binary was refused, and the version was not raised".into();
        recorder.violation("a_downgrade_works_until_finalized", text);
    }
}

/// Reads the books of these nodes, and compares each with those of the first node, which it keeps for the auditor.
async fn compare_books(recorder: &Recorder, seed: u64, nodes: &[usize]) -> Result<(), String> {
    let mut first_books: Option<Books> = None;
    for &node in nodes {
        let config = client_config(seed, &format!("reader {node}"), Duration::from_secs(10), 20);
        let client = connect([node], config);
        let read = timeout(HEALING_MAX, read_books(&client)).await;
        let books = read
            .map_err(|_| format!("the books of n{} could not be read in time", node + 1))?
            .map_err(|text| format!("the books of n{} could not be read: {text}", node + 1))?;

        let Some(expected) = &first_books else {
            first_books = Some(books);
            continue;
        };
        if let Some(text) = difference(expected, &books) {
            recorder.violation("the_replicas_agree", format!("n{} and n{}: {text}", nodes[0] + 1, node + 1));
        }
    }
    let audit_trail = read_audit_trail(nodes[0]).await?;
    let mut data = recorder.data();
    let names_after = names_after(&audit_trail, data.observations[&nodes[0]].status.cluster_version);
    data.books = first_books.map(|books| Books { names_after, ..books });
    data.audit_trail = audit_trail;
    Ok(())
}

/// Reads a member's audit trail, page by page.
async fn read_audit_trail(node: usize) -> Result<Vec<AuditRecord>, String> {
    let operator = OperatorApi::new([node], Duration::from_secs(20), 3);
    let mut records = Vec::new();
    loop {
        let request = AuditRequest { from_number: records.len() as u64 + 1, limit: PAGE_ROWS };
        let page = operator.call(Stub::audit, request).await;
        let page = page.map_err(|error| format!("the audit trail could not be read: {}", error.message()))?;
        if page.records.is_empty() {
            return Ok(records);
        }
        records.extend(page.records);
    }
}

/// Returns the log time after which the cluster's version has names, if it has them. `version` is the final version.
fn names_after(audit_trail: &[AuditRecord], version: u32) -> Option<u64> {
    for record in audit_trail.iter().filter(|record| record.refused.is_empty()) {
        let command = AdminCommand::decode(&record.command[..]).expect("the node has applied the command").command;
        if matches!(command, Some(Command::RaiseVersion(raise)) if raise.version >= VERSION_WITH_NAMES) {
            return Some(record.timestamp);
        }
    }
    (version >= VERSION_WITH_NAMES).then_some(0)
}

/// Reads events and accounts as of one moment. An expiry may run between two reads, so events are read again until none
/// is new.
async fn read_books(client: &Client) -> Result<Books, String> {
    let mut books = Books::default();
    loop {
        read_events(client, &mut books.events).await?;
        books.accounts = read_accounts(client).await?;
        let new_events_count = read_events(client, &mut books.events).await?;
        if new_events_count == 0 {
            return Ok(books);
        }
    }
}

/// Reads all accounts, page by page.
async fn read_accounts(client: &Client) -> Result<Vec<Account>, String> {
    let mut accounts: Vec<Account> = Vec::new();
    loop {
        let timestamp_min = accounts.last().map_or(0, |account| account.timestamp + 1);
        let filter = QueryFilter { timestamp_min, limit: PAGE_ROWS, ..QueryFilter::default() };
        match client_adapter::call(client, &Op::QueryAccounts(filter), Level::Linearizable).await {
            Answer::Read { rows: Rows::Accounts(rows), .. } => {
                let is_page_full = rows.len() == PAGE_ROWS as usize;
                accounts.extend(rows);
                if !is_page_full {
                    return Ok(accounts);
                }
            }
            answer => return Err(describe_answer(&answer)),
        }
    }
}

/// Appends the change events that follow the last of `events`, and returns how many there were.
async fn read_events(client: &Client, events: &mut Vec<ChangeEvent>) -> Result<usize, String> {
    let before = events.len();
    loop {
        let number_min = events.last().map_or(0, |event| event.number + 1);
        let filter = EventsFilter { number_min, limit: PAGE_ROWS, ..EventsFilter::default() };
        match client_adapter::call(client, &Op::ChangeEvents(filter), Level::Linearizable).await {
            Answer::Read { rows: Rows::Events(page), .. } if page.events.is_empty() => return Ok(events.len() - before),
            Answer::Read { rows: Rows::Events(page), .. } => events.extend(page.events),
            answer => return Err(describe_answer(&answer)),
        }
    }
}

/// Describes the first difference between two replicas' books. Holds may expire between the two reads, so only the
/// events that both have are compared, and the accounts only if neither has further events.
fn difference(one: &Books, other: &Books) -> Option<String> {
    let count = one.events.len().min(other.events.len());
    if let Some(index) = (0..count).find(|&index| one.events[index] != other.events[index]) {
        return Some(format!("change event {index}: {}", describe_row(other.events.get(index), one.events.get(index))));
    }
    if one.events.len() == other.events.len() && one.accounts != other.accounts {
        let index = (0..one.accounts.len()).find(|&index| one.accounts.get(index) != other.accounts.get(index));
        return Some(format!("account {index:?} differs"));
    }
    None
}
