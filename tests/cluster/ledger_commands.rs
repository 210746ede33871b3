//! The command line with declared ledgers: `jangbu ledger`, and names and decimals in the other commands.

use std::fs;

use jangbu_tests::{Cluster, Settings};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::command::{CONFLICT, GENERAL, SUCCESS, USAGE, exits, json_output};

/// Runs commands against a cluster. In a command, `FILE` stands for the file that was written last.
struct Shell {
    cluster: Cluster,
    directory: TempDir,
}

impl Shell {
    fn path(&self) -> String {
        self.directory.path().join("file").display().to_string()
    }

    fn write(&self, text: &str) {
        fs::write(self.path(), text).unwrap();
    }

    /// Runs a command, and checks its exit code and that it prints `expected`. Returns its standard output.
    fn shows(&self, code: i32, line: &str, expected: &str) -> String {
        let line = line.replace("FILE", &self.path());
        let output = exits(code, &self.cluster, &Vec::from_iter(line.split(' ')));
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let is_printed = stdout.contains(expected) || stderr.contains(expected);
        assert!(is_printed, "jangbu {line} doesn't print `{expected}`:\n{stdout}{stderr}");
        stdout
    }

    fn json(&self, line: &str) -> Value {
        json_output(&self.cluster, &Vec::from_iter(line.split(' ')))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ledger_is_declared_once_and_then_used_by_name() {
    // Without TLS, each command has all roles, as it has on a `jangbu dev` cluster.
    let cluster = Cluster::start_with(Settings { tls: false, ..Settings::default() }).await;
    let shell = Shell { cluster, directory: TempDir::new().unwrap() };
    declares_once(&shell);
    pays_exact_amounts_once(&shell);
    shows_names(&shell);
    takes_names_in_other_commands(&shell);
    posts_and_refunds_in_the_currency(&shell);
    explains_mistakes(&shell);
}

const MARKETPLACE: &str = r#"
name = "eur"
number = 978
currency = "EUR"
decimals = 2
transfers = ["food", "fee"]

[accounts]
bank = { type = "asset" }
wallet = { type = "liability", key = "text" }
restaurant = { type = "liability", key = "text" }
fees = { type = "revenue" }
goodwill = { type = "expense" }
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_marketplace_refunds_from_goodwill_and_reads_its_statements_and_balances() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, tls: false, ..Settings::default() }).await;
    let shell = Shell { cluster, directory: TempDir::new().unwrap() };
    shell.write(MARKETPLACE);
    shell.shows(SUCCESS, "ledger apply FILE", "declared");
    refunds_from_goodwill(&shell);
    pages_a_statement(&shell);
    lists_a_kind_by_balance(&shell);
    shows_the_refusal_before_a_void(&shell);
}

/// Returns one field of each element of a list.
fn column<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    list.as_array().unwrap().iter().map(|element| element[field].as_str().unwrap()).collect()
}

fn refunds_from_goodwill(shell: &Shell) {
    let top_up = "transaction pay top-up --ledger eur --from bank --to wallet:alice --amount 50.00";
    shell.shows(SUCCESS, top_up, "-50.00 EUR");
    let splits = json!([{"account_id": "fees", "kind": "fee", "share": "10/100"}]);
    let sources = json!([{"account_id": "wallet:alice"}]);
    let item =
        json!({"name": "food", "amount": "12.00", "sources": sources, "to": "restaurant:luigi", "splits": splits});
    shell.write(&json!({"items": [item]}).to_string());
    shell.shows(SUCCESS, "transaction pay order --ledger eur --file FILE", "38.00 EUR");

    let refund = "transaction refund order case-1 --ledger eur --item food --amount 7.00";
    shell.shows(USAGE, &format!("{refund} --paid-by charity"), "--paid-by");
    let refunded = shell.json(&format!("{refund} --paid-by goodwill"));
    let balances = &refunded["balances"];
    let mut balances = Vec::from_iter(column(balances, "account_name").into_iter().zip(column(balances, "balance")));
    balances.sort_unstable();
    assert_eq!(balances, [("goodwill", "-700"), ("restaurant:luigi", "1080"), ("wallet:alice", "4500")]);
    shell.shows(CONFLICT, refund, "different body");

    let order = shell.shows(SUCCESS, "transaction show order --ledger eur", "covers the refund");
    let covering = Vec::from_iter(order.lines().filter(|line| line.contains("covers the refund")));
    assert!(matches!(covering[..], [line] if line.contains("goodwill")), "{order}");
}

fn pages_a_statement(shell: &Shell) {
    let statement = "account statement wallet:alice --ledger eur";
    let lines = shell.json(statement);
    assert_eq!(column(&lines, "step"), ["refund", "pay", "pay"]);
    assert_eq!(column(&lines, "balance_after"), ["4500", "3800", "5000"]);

    let until = column(&lines, "timestamp")[1].parse::<u64>().unwrap() - 1;
    shell.shows(SUCCESS, &format!("{statement} --limit 2"), &format!("to see more: --until {until}"));
    assert_eq!(shell.json(&format!("{statement} --until {until}")), json!([lines[2]]));

    let alice = shell.json("account show wallet:alice --ledger eur");
    assert_eq!(shell.json(&format!("account statement {}", column(&alice, "id")[0])), lines);
    shell.shows(SUCCESS, "account statement restaurant:luigi --ledger eur", "10.80 EUR");
    assert_eq!(shell.json("account statement wallet:unused --ledger eur"), json!([]));
    shell.shows(GENERAL, "account statement 77 --ledger eur", "account 77 not found");
}

fn lists_a_kind_by_balance(shell: &Shell) {
    shell.shows(SUCCESS, "account open wallet:bob --ledger eur", "created");
    let listed = |options: &str| column(&shell.json(&format!("account list {options}")), "name").join(" ");
    assert_eq!(listed("--ledger eur --kind wallet"), "wallet:alice wallet:bob");
    assert_eq!(listed("--ledger eur --kind wallet --min-balance 45.00"), "wallet:alice");
    assert_eq!(listed("--ledger 978 --kind wallet --min-balance 4501"), "");
    assert_eq!(listed("--ledger eur --kind wallet --max-balance 0.00"), "wallet:bob");
    assert_eq!(listed("--ledger eur --kind goodwill --max-balance -7.00"), "goodwill");

    shell.shows(SUCCESS, "account list --ledger eur --kind wallet --limit 1", "to see more: --since");
    shell.shows(USAGE, "account list --ledger eur --kind wallet --min-balance 45", "exactly 2 decimals");
    shell.shows(USAGE, "account list --ledger eur --min-balance 45.00", "--kind");
    shell.shows(USAGE, "account list --ledger eur --min-balance 45.00 --code 1", "--code");
}

fn shows_the_refusal_before_a_void(shell: &Shell) {
    let hold = "transaction hold big --ledger eur --from wallet:alice --to restaurant:luigi --amount 99.00";
    shell.shows(CONFLICT, hold, "exceeds_credits");
    shell.shows(SUCCESS, "transaction void big --ledger eur", "voided");
    let show = "transaction show big --ledger eur";
    shell.shows(SUCCESS, show, "refused before the void: the available balance of account `wallet:alice`");
    assert_eq!(shell.json(show)["refusal"]["account_name"], "wallet:alice");
}

fn declares_once(shell: &Shell) {
    let declaration = shell.shows(SUCCESS, "ledger init eur --currency EUR --time-zone Europe/Berlin", "decimals = 2");
    shell.write(&format!("\u{feff}{}", declaration.replace('\n', "\r\n")));
    shell.shows(SUCCESS, "ledger apply FILE --dry-run", "+ accounts.wallet");
    assert_eq!(shell.json("ledger list"), json!([]));
    shell.shows(SUCCESS, "ledger apply FILE", "ledger eur (978): declared");
    shell.shows(SUCCESS, "ledger apply FILE", "unchanged");
    shell.shows(CONFLICT, "ledger apply FILE --number 979", "has the number 978");

    shell.write(&shell.shows(SUCCESS, "ledger show eur", "[transfers]"));
    shell.shows(SUCCESS, "ledger apply FILE", "unchanged");
    shell.write(&declaration.replace("fees = ", "# fees = "));
    shell.shows(CONFLICT, "ledger apply FILE", "accounts.fees");
    shell.write(&declaration.replace("Europe/Berlin", "Asia/Seoul"));
    shell.shows(CONFLICT, "ledger apply FILE", "--correct");
    shell.shows(SUCCESS, "ledger apply FILE --correct", "- time_zone = \"Europe/Berlin\"");
    let trail = shell.shows(SUCCESS, "audit list", "eur (978), revision 2");
    assert_eq!(trail.matches("ledger apply").count(), 2, "{trail}");
}

fn pays_exact_amounts_once(shell: &Shell) {
    let top_up = "transaction pay top-up-1 --from bank --to wallet:alice";
    shell.shows(USAGE, &format!("{top_up} --ledger eur --amount 50"), "exactly 2 decimals");
    shell.shows(USAGE, &format!("{top_up} --ledger 978 --amount 50.00"), "minor units");
    shell.shows(USAGE, &format!("{top_up} --ledger eur --amount 50.00 --kind tip"), "top_up");
    shell.shows(SUCCESS, &format!("{top_up} --ledger eur --amount 50.00"), "created");
    shell.shows(SUCCESS, &format!("{top_up} --ledger 978 --amount 5000 --kind payment"), "exists");

    let order = |fee: &str| {
        let splits = json!([{"account_id": "fees", "kind": "fee", "amount": fee}]);
        let sources = json!([{"account_id": "wallet:alice", "max": "20.00"}]);
        let items = json!([{"amount": "12.00", "sources": sources, "to": "wallet:bob", "splits": splits}]);
        json!({"items": items, "conditions": [{"account_id": "wallet:alice", "min_balance": "38.00"}]}).to_string()
    };
    shell.write(&order("120"));
    shell.shows(USAGE, "transaction pay order --ledger eur --file FILE", "exactly 2 decimals");
    shell.write(&order("1.20"));
    shell.shows(SUCCESS, "transaction pay order --ledger eur --file FILE", "1.20 EUR");
    shell.shows(USAGE, "transaction refund order case-1 --ledger eur --amount 2", "exactly 2 decimals");
    shell.shows(SUCCESS, "transaction refund order case-1 --ledger eur --amount 2.00", "created");

    let overdraft = "transaction pay big --ledger eur --from wallet:alice --to bank --amount 41.00";
    shell.shows(CONFLICT, overdraft, "from 40.00 EUR to -1.00 EUR");
    let alice = &shell.json("account show wallet:alice --ledger eur")[0];
    assert_eq!([&alice["name"], &alice["balance"]], ["wallet:alice", "4000"]);
}

fn shows_names(shell: &Shell) {
    let order = shell.shows(SUCCESS, "transaction show order --ledger eur", "wallet:bob");
    assert!(order.lines().all(|line| line.len() <= 100), "{order}");
    shell.shows(GENERAL, "transaction show big --ledger eur", "wallet:alice");
    shell.shows(SUCCESS, "events --ledger eur", "bank -> wallet:alice  50.00 EUR");
    shell.shows(SUCCESS, "account history wallet:alice --ledger eur --balances", "40.00 EUR");
    shell.shows(SUCCESS, "account list --ledger eur", "wallet:bob");
    shell.shows(SUCCESS, "balances --ledger eur --by code", "-50.00 EUR");
    shell.shows(SUCCESS, "balances --ledger eur --csv", ",-5000,bank");
}

fn takes_names_in_other_commands(shell: &Shell) {
    shell.shows(SUCCESS, "account show wallet:carol --ledger eur", "0.00 EUR");
    shell.shows(SUCCESS, "account open wallet:carol --ledger eur", "created");
    shell.shows(SUCCESS, "account freeze wallet:carol --against bank --ledger eur", "froze account wallet:carol");
    shell.shows(USAGE, "account set-limit wallet:bob --against bank --ledger eur --limit 5", "exactly 2 decimals");
    let close = "close-period --ledger eur --until 2020-01-31 --account bank --against fees";
    shell.shows(SUCCESS, close, "until 2020-01-31T14:59:59.999999999Z");
    assert_eq!(shell.json("token create shop --role reader --ledgers eur,7")["ledgers"], "7+978");
    shell.shows(USAGE, "token create other --role reader --ledgers usd", "isn't declared");

    // A label is kept only in the ledger of its account.
    shell.shows(SUCCESS, "account create --id 1 --ledger 410 --code 1", "created");
    shell.write("ledgers.410 = { name = 'Won', currency = 'KRW' }\nledgers.7.currency = 'points'\naccounts.1 = 'Till'");
    assert!(!shell.shows(SUCCESS, "ledger from-names FILE --ledger 7", "points").contains("Till"));
    shell.write(&shell.shows(SUCCESS, "ledger from-names FILE --ledger 410", "Till"));
    shell.shows(SUCCESS, "ledger apply FILE", "ledger won (410): declared");
    shell.shows(SUCCESS, "account show 1", "Till");
}

fn posts_and_refunds_in_the_currency(shell: &Shell) {
    shell.shows(SUCCESS, "account create --id 2 --ledger eur --code 1", "created");
    shell.shows(SUCCESS, "account create --id 3 --ledger eur --code 1", "created");
    let hold = "transfer create --id 301 --from 2 --to 3 --ledger eur --code 1 --amount 80.00 --pending";
    shell.shows(SUCCESS, hold, "80.00 EUR reserved");
    for command in ["transfer post 301 --id 302", "transfer refund 302 --id 303"] {
        shell.shows(USAGE, &format!("{command} --ledger eur --amount 50"), "exactly 2 decimals");
        shell.shows(USAGE, &format!("{command} --ledger won --amount 50"), "not in ledger won");
        shell.shows(USAGE, &format!("{command} --amount 50.00"), "minor units");
        shell.shows(SUCCESS, &format!("{command} --ledger eur --amount 50.00"), "50.00 EUR");
        shell.shows(SUCCESS, &format!("{command} --amount 5000"), "exists");
    }
}

fn explains_mistakes(shell: &Shell) {
    shell.shows(USAGE, "account show 1 --ledger eur", "account 1 is in ledger 410");
    shell.write("name = 'shop'\nnumber = 978\ncurrency = 'EUR'\ndecimals = 2");
    shell.shows(CONFLICT, "ledger apply FILE", "choose another `number`");
    fs::write(shell.path(), b"\xff\xfen\0").unwrap();
    shell.shows(USAGE, "ledger apply FILE", "save it as UTF-8");
    shell.write("ledgers.840.currency = 'USD'");
    shell.shows(SUCCESS, "ledger from-names FILE", "ISO 4217 gives 2 for USD");
}
