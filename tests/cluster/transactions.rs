//! Transactions through the Rust library and the command: the obvious code is right after a crash and in a failover.

use std::{
    fs::{self, File},
    process::Command,
};

use futures_util::future::join_all;
use jangbu_client::{
    Account, AccountFlags, AccountId, Action, Amount, Breach, Client, ClientConfig, Item, ItemAmount, Portion,
    RefundItem, Selection, Source, Split, Step, StepError, StepResult, StepStatus, Transaction, TransactionState,
    Transactions, item_amounts,
};
use jangbu_tests::{Cluster, DEADLINE, Settings, jangbu, replicas_agree, until};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::command::{CONFLICT, GENERAL, SUCCESS, USAGE, exits, json_output};

const LEDGER: u32 = 7;
const BANK: AccountId = AccountId(1);
const PROMO: AccountId = AccountId(2);
const WALLET: AccountId = AccountId(3);
const DRIVER: AccountId = AccountId(4);
const FEES: AccountId = AccountId(5);

/// Starts a cluster in which the promo account has 500, and the wallet has `funds`.
async fn start(nodes_count: u64, funds: u128) -> (Cluster, Client) {
    let cluster = Cluster::start_with(Settings { nodes_count, ..Settings::default() }).await;
    let client = connect(&cluster, 1);
    client.create_accounts(&[BANK, PROMO, WALLET, DRIVER, FEES].map(account)).await.unwrap();
    client.transactions(LEDGER).pay("promo", [top_up(PROMO, 500)]).await.unwrap();
    client.transactions(LEDGER).pay("funds", [top_up(WALLET, funds)]).await.unwrap();
    (cluster, client)
}

fn connect(cluster: &Cluster, preferred_node: u64) -> Client {
    let mut ids = cluster.ids();
    ids.sort_by_key(|id| *id != preferred_node);
    let endpoints = ids.into_iter().map(|id| cluster.node(id).addresses.client.clone());
    let config = ClientConfig { transport: cluster.transport(), learns_cluster_id: true, ..ClientConfig::default() };
    Client::connect(endpoints, config).unwrap().with_retry_timeout(DEADLINE)
}

fn account(id: AccountId) -> Account {
    let flags = if id == BANK { AccountFlags::NONE } else { AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS };
    Account { id, ledger: LEDGER, code: 1, flags, ..Account::default() }
}

/// Returns an item that the promo account pays as far as it can, and the wallet pays the rest of.
fn fare(amount: u128) -> Item {
    Item {
        name: "fare".parse().unwrap(),
        amount: ItemAmount::Exactly(Amount(amount)),
        code: Some(1),
        to: Some(DRIVER),
        sources: vec![Source::up_to_balance(PROMO), Source::new(WALLET)],
        splits: Vec::new(),
    }
}

fn top_up(to: AccountId, amount: u128) -> Item {
    Item { name: "top-up".parse().unwrap(), to: Some(to), sources: vec![Source::new(BANK)], ..fare(amount) }
}

fn part_of_fare(amount: u128) -> Selection<RefundItem> {
    let Item { name, amount, .. } = fare(amount);
    Selection::Listed(vec![RefundItem { name, amount }])
}

/// Returns each account's posted credits, less its posted and pending debits.
async fn available(client: &Client, ids: &[AccountId]) -> Vec<u128> {
    let accounts = client.lookup_accounts(ids).await.unwrap().value;
    accounts.iter().map(|it| it.credits_posted.0 - it.debits_posted.0 - it.debits_pending.0).collect()
}

/// Returns the status, the cause and the next attempt of a step that must have been refused.
fn refusal(outcome: Result<StepResult, StepError>) -> (StepStatus, StepStatus, Option<u16>) {
    match outcome {
        Err(StepError::Refused { status, cause, next_attempt, .. }) => (status, cause, next_attempt),
        other => panic!("the step wasn't refused: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_repeats_its_steps_after_a_crash_learns_the_truth() {
    use StepStatus::{AccountNotFound, AttemptAlreadyRefused, ExceedsCredits};

    let (mut cluster, client) = start(1, 1_000).await;
    let orders = client.transactions(LEDGER);
    let new_wallet = AccountId(6);

    let paid = orders.with_legs().pay("paid", [fare(600)]).await.unwrap();
    refusal(orders.pay("forgotten", [fare(2_000)]).await);
    refusal(orders.with_attempt(2).pay("forgotten", [fare(2_000)]).await);
    let stored = orders.get_refusal("forgotten").await.unwrap().unwrap();
    orders.hold("expiring", [fare(100)], 1).await.unwrap();
    orders.void("overtaken").await.unwrap();
    refusal(orders.pay("early", [top_up(new_wallet, 70)]).await);

    cluster.kill_all();
    cluster.start_all();
    cluster.until_serving().await;

    // The promo account is empty now, so the retry lists other sources.
    let without_promo = Item { sources: vec![Source::new(WALLET)], ..fare(600) };
    let repeated = orders.with_legs().pay("paid", [without_promo]).await;
    assert!(matches!(&repeated, Err(StepError::AlreadyBooked(result)) if result.legs == paid.legs), "{repeated:?}");

    // The retry of a hold that has expired is not a success.
    until("the hold is released", async || (available(&client, &[WALLET]).await == [900]).then_some(())).await;
    let repeated = orders.hold("expiring", [fare(100)], 1).await;
    assert_eq!(repeated, Err(StepError::HoldEnded(TransactionState::Expired)));
    let hold = "transaction hold expiring --item fare --amount 100 --from-balance 2 --from 3 --to 4 --code 1";
    shows(&cluster, CONFLICT, &format!("{hold} --expires-after 1"), "is expired");

    // A caller that has forgotten its attempt is told the next one, and pays only if it sends that.
    orders.pay("more-funds", [top_up(WALLET, 2_000)]).await.unwrap();
    assert_eq!(refusal(orders.pay("forgotten", [fare(2_000)]).await), (AttemptAlreadyRefused, ExceedsCredits, Some(3)));
    assert_eq!(orders.get("forgotten").await, Ok(None));

    // The refusal keeps its time and numbers, although the nodes have restarted and the balance has changed.
    let breach = Breach { limit: 0.into(), before: 900.into(), after: (-1_100).into() };
    assert_eq!(stored.breach.as_deref(), Some(&breach));
    assert!(stored.timestamp > paid.legs[0].timestamp);
    assert_eq!(orders.get_refusal("forgotten").await, Ok(Some(stored)));
    orders.with_attempt(3).pay("forgotten", [fare(2_000)]).await.unwrap();
    assert_eq!(orders.get_refusal("forgotten").await, Ok(None));
    assert_eq!(orders.pay("forgotten", [fare(2_000)]).await.unwrap().status, StepStatus::Exists);

    // A hold that its void has overtaken is refused for good.
    let late = orders.with_attempt(9).hold("overtaken", [fare(100)], 0).await;
    assert_eq!(late, Err(StepError::HoldEnded(TransactionState::Voided)));
    assert_eq!(orders.pay("overtaken", [fare(100)]).await, late);

    // A top-up that came before its account stays refused, until its next attempt.
    client.create_accounts(&[account(new_wallet)]).await.unwrap();
    let repeated = orders.pay("early", [top_up(new_wallet, 70)]).await;
    assert_eq!(refusal(repeated), (AccountNotFound, AccountNotFound, Some(2)));
    orders.with_attempt(2).pay("early", [top_up(new_wallet, 70)]).await.unwrap();

    assert_eq!(available(&client, &[PROMO, WALLET, DRIVER, new_wallet]).await, [0, 900, 2_600, 70]);
}

/// Makes the same call through two clients at once, and checks that both get the same legs.
async fn twice(callers: &[Transactions; 2], call: impl AsyncFn(&Transactions) -> Result<StepResult, StepError>) {
    let (one, other) = tokio::join!(call(&callers[0]), call(&callers[1]));
    assert_eq!(one.unwrap().legs, other.unwrap().legs);
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_that_are_sent_twice_while_the_leader_is_killed_are_booked_once() {
    const RIDERS: u128 = 8;
    const RIDES: u128 = 10 * RIDERS;

    let (mut cluster, client) = start(3, 1_000_000).await;
    let leader = cluster.leader().await;
    let nodes = [leader, cluster.other_than(&[leader])];
    let callers = nodes.map(|node| connect(&cluster, node).transactions(LEDGER).with_legs());
    let fee = Split { account_id: FEES, code: 2, portion: Portion::Share { numerator: 1, denominator: 10 } };
    let tip = Item { name: "tip".parse().unwrap(), ..fare(30) };
    let captured = Selection::Listed(vec![Item { splits: vec![fee], ..fare(220) }, tip]);

    let (rides_done, mut progress) = watch::channel(0);
    let ride_often = async |rider: u128| {
        for ride in 0..RIDES / RIDERS {
            let id = format!("ride-{rider}-{ride}");
            twice(&callers, async |rides| rides.hold(&id, [fare(200)], 3_600).await).await;
            twice(&callers, async |rides| rides.capture(&id, captured.clone()).await).await;
            twice(&callers, async |rides| rides.refund(&id, "case-1", part_of_fare(70)).await).await;
            rides_done.send_modify(|count| *count += 1);
        }
    };
    let kill_the_leader = async {
        progress.wait_for(|count| *count >= RIDES / 4).await.unwrap();
        cluster.node_mut(leader).kill();
    };
    tokio::join!(join_all((0..RIDERS).map(&ride_often)), kill_the_leader);

    // Each ride costs 220 + 30 - 70, of which the fee is 22 - 7.
    assert_eq!(available(&client, &[DRIVER, FEES]).await, [165 * RIDES, 15 * RIDES]);
    assert_eq!(available(&client, &[PROMO, WALLET]).await.iter().sum::<u128>(), 1_000_500 - 180 * RIDES);
    cluster.node_mut(leader).start();
    cluster.until_serving().await;
    replicas_agree(&cluster).await;
}

/// Books a step or a group whose steps each have a fare of `amount`, and checks that the results belong to these steps.
async fn book_fares(client: &Client, steps: &[Step], amount: u128) {
    let results = client.create_steps(steps).await.unwrap();
    assert_eq!(results.len(), steps.len());
    for (step, result) in steps.iter().zip(results) {
        assert!(matches!(result.status, StepStatus::Created | StepStatus::Exists), "{result:?}");
        assert!(result.booked, "{result:?}");
        assert_eq!(result.items, [(fare(amount).name, Amount(amount))]);
        if step.include_legs {
            assert_eq!(item_amounts(&result.legs), result.items);
            assert_eq!(result.legs[0].text.leg().unwrap().transaction_id, step.transaction_id);
        } else {
            assert!(result.legs.is_empty(), "{result:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_steps_through_a_follower_get_their_own_amounts_and_legs_only_on_request() {
    const CALLERS: u128 = 24;

    let (mut cluster, _) = start(3, 1_000_000).await;
    let leader = cluster.leader().await;
    let client = connect(&cluster, cluster.other_than(&[leader]));

    // Each caller has its own amount, so that swapped results are detected.
    let run_caller = async |amount: u128, include_legs: bool| {
        let step = |name: &str, action: Action| {
            let id = format!("{name}-{amount}").parse().unwrap();
            Step { include_legs, ..Step::new(LEDGER, id, action) }
        };
        let hold = Action::Hold { items: vec![fare(amount)], timeout: 0 };
        let replace_hold = vec![
            Step { linked: true, ..step("first", Action::Void) },
            Step { include_legs: !include_legs, ..step("second", hold.clone()) },
        ];
        let capture = step("second", Action::Capture { items: Selection::All });
        let mut calls = vec![vec![step("first", hold)], replace_hold, vec![capture]];

        // The callers pay at different points, so that different kinds of steps are concurrent.
        let payment = step("order", Action::Pay { items: vec![fare(amount)] });
        calls.insert(amount as usize % 3, vec![payment]);
        for steps in &calls {
            book_fares(&client, steps, amount).await;
        }
    };
    join_all((1..=CALLERS).map(|amount| run_caller(amount, amount <= CALLERS / 2))).await;
    // Each step is repeated with the opposite choice of legs.
    join_all((1..=CALLERS).map(|amount| run_caller(amount, amount > CALLERS / 2))).await;

    let fares: u128 = (1..=CALLERS).sum();
    assert_eq!(available(&client, &[DRIVER]).await, [2 * fares]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_with_more_legs_than_a_page_is_read_whole() {
    let (_cluster, client) = start(1, 100_000).await;
    let orders = client.transactions(LEDGER);
    let split = Split { account_id: FEES, code: 2, portion: Portion::Amount(Amount(1_000)) };
    orders.pay("long", [Item { splits: vec![split; 60], ..fare(60_000) }]).await.unwrap();
    for case in 0..20 {
        orders.refund("long", &format!("case-{case}"), part_of_fare(600)).await.unwrap();
    }

    let found = orders.get("long").await.unwrap().expect("it is paid");
    assert!(found.steps.iter().map(|step| step.legs.len()).sum::<usize>() > Transaction::PAGE_LEGS_MAX);
    assert_eq!((found.steps.len(), found.items[0].refunded), (21, Amount(12_000)));
}

/// Splits a command line into its words, and adds the ledger.
fn words(line: &str) -> Vec<&str> {
    line.split(' ').chain(["--ledger", "7"]).collect()
}

/// Runs a command, and checks its exit code and that it prints `expected` to standard output or standard error.
fn shows(cluster: &Cluster, code: i32, line: &str, expected: &str) {
    let output = exits(code, cluster, &words(line));
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(printed.contains(expected), "jangbu {line} doesn't print `{expected}`:\n{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_book_each_kind_of_step_and_their_exit_codes_are_true() {
    let (cluster, client) = start(1, 1_000).await;
    let hold = |id: &str, amount: u32| {
        format!("transaction hold {id} --item fare --amount {amount} --from-balance 2 --from 3 --to 4 --code 1")
    };
    let explanation = "below the limit of 0, not counting any later items (exceeds_credits in item `fare` at 20";
    shows(&cluster, CONFLICT, &hold("ride", 9_000), explanation);
    shows(
        &cluster,
        GENERAL,
        "transaction show ride",
        "the available balance of account 3 would have gone from 1000 to",
    );
    shows(&cluster, CONFLICT, &hold("ride", 800), "use --attempt 2");
    shows(&cluster, CONFLICT, &hold("ride", 9_000), "stored for attempt 1");
    shows(&cluster, SUCCESS, &format!("{} --attempt 2", hold("ride", 800)), "the transaction is held");
    shows(&cluster, CONFLICT, &hold("ride", 801), "was already booked");
    shows(&cluster, CONFLICT, "transaction pay ride --amount 800 --from 3 --to 4 --code 1", "capture or void");

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("capture.json");
    let splits = json!([{"account_id": "5", "share": "1/10", "code": 2}]);
    fs::write(&file, json!({"items": [{"name": "fare", "amount": "700", "splits": splits}]}).to_string()).unwrap();
    shows(&cluster, USAGE, &format!("transaction pay other --file {}", file.display()), "items[0].code");
    let arguments = words("transaction capture ride --file -");
    let mut capture = Command::new(jangbu());
    capture.args(&arguments).envs(cluster.environment(&[1], &arguments)).stdin(File::open(&file).unwrap());
    let captured = capture.output().unwrap();
    assert!(captured.status.success(), "{captured:?}");
    shows(&cluster, CONFLICT, &hold("ride", 800), "already captured");
    shows(&cluster, CONFLICT, "transaction capture ride --all", "a tip or an extra charge needs its own transaction");

    let refunded = json_output(&cluster, &words("transaction refund ride case-4 --item fare --amount 100"));
    assert_eq!((&refunded["status"], &refunded["booked"]), (&json!("created"), &json!(true)));
    let found = json_output(&cluster, &words("transaction show ride"));
    assert_eq!(found["items"], json!([{"name": "fare", "amount": "700", "refunded": "100"}]));
    shows(&cluster, SUCCESS, "transfer list", "refund case-4");
    shows(&cluster, SUCCESS, "events", "transaction ride");
    shows(&cluster, CONFLICT, "transaction void ride", "transaction_posted");

    shows(&cluster, SUCCESS, &hold("cancelled", 50), "created");
    shows(&cluster, SUCCESS, "transaction void cancelled", "the transaction is voided");
    shows(&cluster, CONFLICT, &hold("cancelled", 50), "is voided, so nothing is paid or reserved");
    assert_eq!(available(&client, &[PROMO, WALLET, DRIVER, FEES]).await, [0, 900, 540, 60]);
}

#[tokio::test(flavor = "multi_thread")]
async fn effective_balances_include_backdated_legs_until_their_period_is_closed() {
    let (cluster, client) = start(1, 1_000).await;
    let orders = client.transactions(LEDGER);
    let before_accounts = client.lookup_accounts(&[BANK]).await.unwrap().value[0].timestamp - 1;
    // The period ends between the two legs of this payment, which are both effective with the first.
    let end = orders.with_legs().pay("ride", [fare(600)]).await.unwrap().legs[0].timestamp;

    shows(&cluster, SUCCESS, "account create --id 6 --code 1 --reference newcomer", "created");
    let pay = |id: &str, amount: u32, at: u64| {
        format!("transaction pay {id} --amount {amount} --from 1 --to 6 --code 1 --effective-at {at}")
    };
    for line in [pay("oldest", 1, before_accounts), pay("late", 20, end), pay("next-period", 300, end + 1)] {
        shows(&cluster, SUCCESS, &line, "created");
    }
    // A backdated payment of another ledger must stay out of the reports.
    let [payer, payee] = [8, 9].map(AccountId);
    client.create_accounts(&[payer, payee].map(|id| Account { id, ledger: 8, ..account(BANK) })).await.unwrap();
    let foreign = Item { sources: vec![Source::new(payer)], ..top_up(payee, 5) };
    client.transactions(8).with_effective_at(end).pay("late", [foreign]).await.unwrap();

    let report = |options: String| json_output(&cluster, &words(&format!("balances {options}")));
    let balances = |report: &Value| -> Vec<i64> {
        let rows = report["rows"].as_array().unwrap();
        rows.iter().map(|row| row["balance"].as_str().unwrap().parse().unwrap()).collect()
    };
    assert_eq!(balances(&report(format!("--at {end}"))), [-1_500, 0, 1_000, 500, 0]);
    assert_eq!(balances(&report(format!("--at {before_accounts} --effective"))), [-1, 1]);
    let open = report(format!("--at {end} --effective"));
    assert_eq!(balances(&open), [-1_521, 0, 900, 600, 0, 21]);
    assert_eq!((&open["closed"], &open["rows"][5]["reference"]), (&json!(false), &json!("newcomer")));

    let certs = cluster.certs.as_ref().unwrap();
    let account_admin = certs.client("account-admin", "account-admin", "7");
    let close = format!(
        "close-period --until {end} --account 1 --against 5 --ca {} --cert {} --key {}",
        certs.dir.join("client-authority.crt").display(),
        account_admin.certificate.display(),
        account_admin.key.display(),
    );
    shows(&cluster, SUCCESS, &close, "closed ledger 7 until");
    shows(&cluster, CONFLICT, &close, "closed_until_must_advance");
    shows(&cluster, SUCCESS, "transfer list", "CLOSED UNTIL");
    shows(&cluster, CONFLICT, &pay("too-late", 4_000, end), "period_closed");
    let closed = report(format!("--at {end} --effective"));
    assert_eq!((&closed["closed"], &closed["rows"]), (&json!(true), &open["rows"]));
    assert_eq!(report(format!("--at {} --effective", end + 1))["closed"], false);

    // Only the closed ledger has rows at this time, until a payment is backdated in the other ledger.
    let at = before_accounts.to_string();
    let of_all_ledgers = || json_output(&cluster, &["balances", "--at", at.as_str(), "--effective"]);
    assert_eq!(balances(&of_all_ledgers()), [-1, 1]);
    assert_eq!(of_all_ledgers()["closed"], false);
    let foreign = Item { sources: vec![Source::new(payer)], ..top_up(payee, 5) };
    client.transactions(8).with_effective_at(before_accounts).pay("oldest", [foreign]).await.unwrap();
    assert_eq!(balances(&of_all_ledgers()), [-1, 1, -5, 5]);
}
