//! An export has the legs of transactions. The tests of backups use the same books.

use jangbu_client::{Client, ClientConfig};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, Action, Amount, Author, CreateTransferStatus, Item, ItemAmount, Portion,
    RefundItem, Selection, Source, Split, Step, StepStatus, Text, Transfer, TransferFlags, TransferId,
};
use jangbu_tests::{Cluster, DEADLINE, until};

use super::{ONE, account, assert_exported, create, create_accounts, export, read_table, rows_by, transfer};
use crate::command::{CONFLICT, SUCCESS, exits, exits_standalone};

/// A time in 2020, at which a payment is effective, and up to which the books are then closed.
const PAST: u64 = 1_600_000_000_000_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_exported_as_their_legs_which_no_import_accepts() {
    let bank = Cluster::start_with(ONE).await;
    let written = write(&bank, 7).await;
    let directory = bank.node(1).data.with_file_name("out");
    let out = directory.display().to_string();
    export(&bank, &["export", &out]);
    let legs: Vec<Transfer> = written.booked.into_iter().flat_map(|(_, legs)| legs).collect();
    let author = Author::new("writer-7").expect("it is valid");
    assert_exported(&directory, &rows_by(&author, legs));
    assert_eq!(read_table(&directory, "expiries").len(), 2, "the expired hold has two legs");

    let transfers = format!("{out}/transfers.csv");
    let raw = exits_standalone(CONFLICT, &["import", &transfers, "--format", "csv", "--dry-run"]);
    assert!(format!("{raw:?}").contains("id_is_reserved"), "{raw:?}");
}

/// The transactions of one ledger.
pub(crate) struct Written {
    ledger: u32,
    /// Each step that has legs, with its legs.
    pub(crate) booked: Vec<(Step, Vec<Transfer>)>,
}

/// Books every kind of step in a new ledger, between plain transfers, and closes a period.
pub(crate) async fn write(cluster: &Cluster, ledger: u32) -> Written {
    let mut books = Written { ledger, booked: Vec::new() };
    let ids = books.account_ids();
    let [promo, wallet, shop, tax, driver] = ids;
    create_accounts(cluster, &ids.map(|id| Account { ledger, ..account(id.0, AccountFlags::NONE) })).await;
    create(cluster, &[Transfer { ledger, ..transfer(promo.0, shop.0, promo.0, 5_000, TransferFlags::NONE) }]).await;

    let splits = vec![
        Split { account_id: tax, code: 7, portion: Portion::Share { numerator: 19, denominator: 119 } },
        Split { account_id: driver, code: 4, portion: Portion::Rest },
    ];
    let fare = |amount| Item { splits: splits.clone(), ..books.item("fare", amount) };
    let hold = |timeout| Action::Hold { items: vec![books.item("fare", 2_000)], timeout };
    let capture = |items| Action::Capture { items: Selection::Listed(items) };
    let part =
        Selection::Listed(vec![RefundItem { name: "fare".parse().unwrap(), amount: ItemAmount::Exactly(Amount(700)) }]);
    let mut before_expiry = [
        books.step("paid", Action::Pay { items: vec![fare(2_000), books.item("free", 0)] }),
        books.step("below", hold(3_600)),
        books.step("below", capture(vec![fare(300)])),
        books.step("above", hold(0)),
        books.step("above", capture(vec![books.item("tip", 200), fare(2_150)])),
        books.step("voided", hold(3_600)),
        books.step("voided", Action::Void),
        books.step("expired", hold(1)),
    ];
    before_expiry[0].effective_at = Some(PAST);
    before_expiry[7].text = Text::new("-A-17", "사과, 3").unwrap();
    let after_closing = [
        books.step("open", hold(3_600)),
        books.step("paid", refund("case-1", part.clone())),
        books.step("above", refund("case-1", part)),
        books.step("above", refund("case-2", Selection::All)),
    ];

    let client = connect(cluster, &format!("writer-{ledger}"));
    books.book(&client, &before_expiry).await;
    until("the hold expires", async || {
        let found = client.lookup_accounts(&[wallet]).await.ok()?;
        found.value[0].debits_pending.is_zero().then_some(())
    })
    .await;
    let closing = Transfer { ledger, code: 1, ..Transfer::closing_period(TransferId(shop.0), shop, tax, PAST) };
    assert_eq!(client.create_transfers(&[closing]).await.unwrap().results[0].status, CreateTransferStatus::Created);
    assert_eq!(status(&client, &books.step("overtaken", Action::Void)).await, StepStatus::Created);
    assert_eq!(status(&client, &books.early_refund()).await, StepStatus::TransactionNotFound);
    books.book(&client, &after_closing).await;
    books
}

impl Written {
    /// Checks that retries get the old legs, that the open hold and the rest of a payment are there, and that the
    /// period is closed.
    pub(crate) async fn assert_goes_on(&self, cluster: &Cluster) {
        let client = connect(cluster, &format!("retries-{}", self.ledger));
        for (step, legs) in &self.booked {
            let retried = client.create_steps(std::slice::from_ref(step)).await.unwrap().remove(0);
            assert_eq!(retried.status, StepStatus::Exists, "{step:?}");
            assert_eq!(retried.legs, *legs);
        }
        assert_eq!(status(&client, &self.step("expired", Action::Void)).await, StepStatus::Exists);

        let capture = self.step("open", Action::Capture { items: Selection::All });
        let rest = self.step("paid", refund("case-2", Selection::All));
        let results = client.create_steps(&[capture, rest]).await.unwrap();
        let amounts = results.iter().flat_map(|result| &result.items).map(|(_, amount)| amount.0);
        assert_eq!(Vec::from_iter(amounts), [2_000, 1_300]);

        let late = Step { effective_at: Some(PAST), ..self.payment("late") };
        assert_eq!(status(&client, &late).await, StepStatus::PeriodClosed);
        exits(SUCCESS, cluster, &["verify", "--audit"]);
    }

    /// Checks the records that have no legs: a stored refusal, and a void that came before its payment.
    pub(crate) async fn assert_refusals_stand(&self, cluster: &Cluster) {
        let client = connect(cluster, &format!("refusals-{}", self.ledger));
        assert_eq!(status(&client, &self.early_refund()).await, StepStatus::TransactionNotFound);
        assert_eq!(status(&client, &self.payment("overtaken")).await, StepStatus::TransactionVoided);
    }

    async fn book(&mut self, client: &Client, steps: &[Step]) {
        for (step, result) in steps.iter().zip(client.create_steps(steps).await.unwrap()) {
            assert_eq!(result.status, StepStatus::Created, "{step:?}");
            self.booked.push((step.clone(), result.legs));
        }
    }

    fn account_ids(&self) -> [AccountId; 5] {
        [1, 2, 3, 4, 5].map(|number| AccountId(u128::from(self.ledger) * 100 + number))
    }

    /// Returns an item of which promotional credit pays up to 500, and the wallet the rest.
    fn item(&self, name: &str, amount: u128) -> Item {
        let [promo, wallet, shop, ..] = self.account_ids();
        Item {
            name: name.parse().unwrap(),
            amount: ItemAmount::Exactly(Amount(amount)),
            code: Some(3),
            to: Some(shop),
            sources: vec![Source { max: Some(Amount(500)), ..Source::up_to_balance(promo) }, Source::new(wallet)],
            splits: Vec::new(),
        }
    }

    fn step(&self, transaction_id: &str, action: Action) -> Step {
        Step { include_legs: true, ..Step::new(self.ledger, transaction_id.parse().unwrap(), action) }
    }

    fn payment(&self, transaction_id: &str) -> Step {
        self.step(transaction_id, Action::Pay { items: vec![self.item("fare", 1)] })
    }

    /// Returns a refund that is first sent before its transaction exists.
    fn early_refund(&self) -> Step {
        self.step("open", refund("early", Selection::All))
    }
}

fn refund(refund_id: &str, items: Selection<RefundItem>) -> Action {
    Action::Refund { refund_id: refund_id.parse().unwrap(), items }
}

/// Connects with a new certificate of this name, which may also close periods.
fn connect(cluster: &Cluster, name: &str) -> Client {
    let transport = match &cluster.certs {
        Some(certs) => certs.transport(Some(certs.client(name, "writer,account-admin", "all"))),
        None => cluster.transport(),
    };
    let config = ClientConfig { transport, deadline: DEADLINE, learns_cluster_id: true, ..ClientConfig::default() };
    Client::connect([cluster.node(cluster.ids()[0]).addresses.client.clone()], config).unwrap()
}

async fn status(client: &Client, step: &Step) -> StepStatus {
    client.create_steps(std::slice::from_ref(step)).await.unwrap()[0].status
}
