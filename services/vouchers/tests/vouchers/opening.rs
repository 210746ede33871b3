//! Files of lots, and opening balances that were written by hand. The refunds of imported lots are in `tests/scripts/`.

use jangbu_client::{CreateTransferStatus, Transfer};
use jangbu_vouchers::{
    actor::Actor,
    ledger::{Freshness, Ledger},
    opening::{COLUMNS, Import},
    service::Failure,
};

use crate::world::{ANY, Service, World};

fn read_csv(service: &Service, csv: &str) -> Result<Import, String> {
    let import = Import::read("lots.csv", csv.as_bytes(), &service.chart, &service.scheme, service.today());
    import.map_err(|failure| failure.message)
}

fn read(service: &Service, rows: &[&str]) -> Result<Import, String> {
    read_csv(service, &format!("{}\r\n{}\r\n", COLUMNS.join(","), rows.join("\r\n")))
}

#[tokio::test]
async fn lots_may_have_quotes_and_any_separator_and_column_order() {
    let service = World::new(0).service().await;
    let plain = read(&service, &["7,9002,5000,,,"]).unwrap().transfers_csv();
    for csv in [
        concat!(
            r#""wallet","lot","remaining","purchase_amount","subsidy","purchase_day""#,
            "\n",
            r#""7","9002","5000","","","""#,
        ),
        "\u{feff}Wallet;Lot;Remaining;Purchase_Amount;Subsidy;Purchase_Day;\r\n7;9002;5000;;;;\r\n;;;;;;\r\n",
        "purchase_day\tsubsidy\tpurchase_amount\tremaining\tlot\twallet\n\t\t\t5000\t9002\t7\n",
    ] {
        assert_eq!(read_csv(&service, csv).expect(csv).transfers_csv(), plain, "{csv}");
    }
}

#[tokio::test]
async fn a_cell_that_a_spreadsheet_has_changed_is_refused_with_the_cause() {
    let service = World::new(0).service().await;
    for (row, cause) in [
        ("1.23457E+17,1,30,,,", "line 2, wallet: a spreadsheet has rounded"),
        ("7,1.23456789012346E+017,30,,,", "line 2, lot: a spreadsheet has rounded"),
        ("7,1,\"5,000\",,,", "line 2, remaining: the number has a thousands separator"),
        ("7,1,5.000,,,", "line 2, remaining: the number has a thousands separator"),
        ("7,1,5,000,,,", "line 2, 7 cells, but 6 columns"),
        ("7,1,30,100,10,01/02/25", "format the column as YYYY-MM-DD"),
    ] {
        let message = read(&service, &[row]).expect_err(row);
        assert!(message.contains(cause), "{row}: {message}");
    }
}

#[tokio::test]
async fn lots_are_written_oldest_first_and_those_without_a_purchase_are_counted() {
    let service = World::new(0).service().await;
    let import = read(&service, &["7,1,30,100,10,2025-02-01", "7,2,20,100,15,2025-01-15", "7,3,5,,,"]).unwrap();
    let (_, summary) = import.summary();
    assert!(summary.contains("lots: 3 (55 won)\nnot refundable") && summary.ends_with(": 1 (5 won)"), "{summary}");
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    let row = |lot: u128, amount: u32, details: &str| {
        format!("{},{},{wallet},{amount},410,6,{lot},{details},{wallet}", chart.opening_id(wallet, lot), chart.trust)
    };
    let rows = [row(3, 5, "0,0"), row(2, 20, "429496729615,20250115"), row(1, 30, "429496729610,20250201")];
    assert_eq!(import.transfers_csv().lines().skip(1).collect::<Vec<_>>(), rows);
    assert!(import.accounts_csv().ends_with(&format!("\n{wallet},410,1,debits_must_not_exceed_credits,7\n")));
}

#[tokio::test]
async fn an_invalid_row_is_refused_by_line_and_field() {
    let service = World::new(0).service().await;
    for (row, field) in [
        ("ann,2,30,,,", "wallet"),
        ("7,1,30,,,", "lot"),
        ("7,0,30,,,", "lot"),
        ("7,340282366920938463463374607431768211455,30,,,", "lot"),
        ("7,2,-30,,,", "remaining"),
        ("7,2,1000001,,,", "remaining"),
        ("7,2,30,29,0,2025-02-01", "purchase_amount"),
        ("7,2,0,0,0,2025-02-01", "purchase_amount"),
        ("7,2,30,4294967396,10,2025-02-01", "purchase_amount"),
        ("7,2,30,100,,2025-02-01", "subsidy"),
        ("7,2,30,100,101,2025-02-01", "subsidy"),
        ("7,2,30,100,10,", "purchase_day"),
        ("7,2,30,100,10,2025-02-1", "purchase_day"),
        ("7,2,30,100,10,2025-02-30", "purchase_day"),
        ("7,2,30,100,10,2025-03-02", "purchase_day"),
        ("7,2,30,100,10,2020-02-28", "purchase_day"),
        ("7,2,30,100,10,0000-01-01", "purchase_day"),
    ] {
        let message = read(&service, &["7,1,1000000,,,", "", row]).expect_err(row);
        let problems: Vec<&str> = message.lines().skip(1).collect();
        assert!(problems.len() == 1 && problems[0].starts_with(&format!("line 4, {field}: ")), "{row}: {problems:?}");
    }
}

#[tokio::test]
async fn the_holding_cap_counts_the_balance_and_each_lot_once() {
    let world = World::new(0);
    let service = world.service().await;
    let first = read(&service, &["7,1,1500000,,,"]).unwrap();
    world.create_accounts(&first.accounts).await.unwrap();
    assert_eq!(world.create_transfers(&first.transfers).await.unwrap(), [CreateTransferStatus::Created]);

    let again = read(&service, &["7,1,1500000,,,", "7,2,500000,,,"]).unwrap();
    assert_eq!(service.check_import(&again).await.unwrap(), Vec::<String>::new());
    let second = read(&service, &["8,1,2000000,,,", "7,2,500001,,,"]).unwrap();
    let problems = service.check_import(&second).await.unwrap();
    assert!(problems.len() == 1 && problems[0].starts_with("line 3, remaining: "), "{problems:?}");
}

#[tokio::test]
async fn a_lot_with_the_id_of_its_wallets_purchase_is_refused() {
    let service = World::new(0).service().await;
    service.purchase(Actor::Person(7), 1, 7, 10_000, ANY).await.unwrap();
    let import = read(&service, &["7,2,5000,,,", "7,1,5000,,,", "8,1,5000,,,"]).unwrap();
    let problems = service.check_import(&import).await.unwrap();
    assert_eq!(problems, ["line 3, lot: the wallet already has a purchase with this id"]);
}

#[tokio::test]
async fn the_user_data_of_another_opening_balance_is_not_a_purchase() {
    let world = World::new(0);
    let service = world.service().await;
    let import = read(&service, &["7,1,10000,2000000,0,2025-03-01"]).unwrap();
    let by_hand = Transfer { id: service.chart.opening_id(service.chart.wallet(7), 0), ..import.transfers[0].clone() };
    world.create_accounts(&import.accounts).await.unwrap();
    assert_eq!(world.create_transfers(&[by_hand]).await.unwrap(), [CreateTransferStatus::Created]);

    let lot = service.read_wallet(7, Freshness::Linearizable).await.unwrap().value.lots.remove(0);
    assert_eq!((lot.purchase, lot.day.0), (None, 0), "without a day, the lot never expires");
    assert!(matches!(service.refund(Actor::Person(7), 1, ANY).await, Err(Failure::NotFound)));
    service.purchase(Actor::Person(7), 2, 7, 10_000, ANY).await.expect("the monthly limit is unused");
    assert_eq!(world.clean_audit(&service).opening_balances, 10_000);
}
