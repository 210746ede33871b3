//! Runs the golden scripts in `tests/scripts/`: each shows one rule of the scheme, as `terms.toml` has it.
//! Only the minimum payment is lowered, to 1 won.
//!
//! A script is a list of commands, and the expected output below `---`. It begins on 1 March 2025; `Script::command`
//! describes the commands. `UPDATE_GOLDENFILES=1 cargo test -p jangbu-vouchers` writes the output into the scripts.
//! Check it against the published terms before you commit it.

use std::{error::Error, fmt::Write as _, path::Path, time::Duration};

use goldenscript::{ArgumentConsumer, Command, Context};
use jangbu_vouchers::{
    actor::Actor,
    ledger::{Freshness, Ledger},
    note::Serial,
    opening::{COLUMNS, Import},
    recovery::ABANDONED_AFTER,
    service::{Execution, Failure, Payment, PaymentKey, PurchaseState, Receipt, Recipient, Sales},
    statement::History,
    terms::{Extension, Form},
};
use tokio::runtime::Runtime;

use crate::world::{ANY, Faults, Service, World, signed};

#[test]
fn golden_scripts_match() {
    let mut count = 0;
    for entry in std::fs::read_dir(Path::new("tests/scripts")).expect("the scripts are beside this file") {
        let path = entry.expect("an entry can be read").path();
        goldenscript::run(&mut Script::new(), &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        count += 1;
    }
    assert!(count > 0);
}

/// The merchant of all payments.
const SHOP: u128 = 1;

struct Script {
    runtime: Runtime,
    world: World,
    service: Service,
}

impl Script {
    fn new() -> Script {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
        // The world reads the runtime's paused clock.
        let world = runtime.block_on(async { World::new(0) });
        let service = runtime.block_on(world.service());
        Script { runtime, world, service }
    }

    /// Runs a command, and returns its output behind the command's name and first argument.
    async fn command(&self, command: &Command) -> Result<String, Box<dyn Error>> {
        let mut words = command.consume_args();
        let output = match command.name.as_str() {
            // buy P1 ann 50000; with the price that she has confirmed: buy P1 ann 50000 45000
            "buy" => {
                let id = name(&mut words)?;
                let wallet = name(&mut words)?;
                let amount = number(&mut words)?;
                let price = words.next_pos().map_or(Ok(ANY), str::parse)?;
                let bought = self.service.purchase(Actor::Person(wallet), id, wallet, amount, price).await;
                show_outcome(bought.map(|(made, purchase)| match purchase.is_refunded {
                    true => format!("{}refunded", repeat_prefix(made)),
                    false => format!("{}paid {}, discount {}", repeat_prefix(made), purchase.price(), purchase.subsidy),
                }))
            }
            // open ann bob: empty wallets
            "open" => {
                while let Some(word) = words.next_pos() {
                    self.world.open_wallet(&self.service.chart, id(word)).await;
                }
                String::new()
            }
            // import L1 ann 40000
            // With its purchase's amount, subsidy and day: import L1 ann 40000 100000 15000 20250115
            "import" => self.import(&mut words).await?,
            // pay T1 ann 3000; card T1 ann 3000
            "pay" | "card" => {
                let id = name(&mut words)?;
                let wallet = name(&mut words)?;
                let amount = number(&mut words)?;
                let payment = Payment { id, wallet, merchant: SHOP, amount, is_by_card: command.name == "card" };
                let made = self.service.pay(Actor::Person(wallet), &payment).await;
                show_outcome(made.map(|(made, state)| format!("{}{}", repeat_prefix(made), state.name())))
            }
            // withdraw T1 ann
            "withdraw" => {
                let key = key(&mut words)?;
                let booked = self.service.withdraw_payment(Actor::Person(key.wallet), key).await;
                show_outcome(booked.map(|booked| booked.map_or("withdrawn".to_string(), show_receipt)))
            }
            // capture T1 ann; cancel T1 ann: by the merchant
            "capture" => {
                let receipt = self.service.capture(Actor::Merchant(SHOP), key(&mut words)?).await;
                show_outcome(receipt.map(|receipt| receipt.state.name().into()))
            }
            "cancel" => {
                let cancelled = self.service.cancel_payment(Actor::Merchant(SHOP), key(&mut words)?).await;
                show_outcome(cancelled.map(|()| "cancelled".into()))
            }
            // operator-cancel T1 ann
            "operator-cancel" => {
                let cancelled = self.service.cancel_payment(Actor::Operator, key(&mut words)?).await;
                show_outcome(cancelled.map(|()| "cancelled".into()))
            }
            // refund P1 ann; with the rest that she has confirmed: refund P1 ann 20000
            "refund" => {
                let id = name(&mut words)?;
                let wallet = name(&mut words)?;
                let rest = words.next_pos().map_or(Ok(ANY), str::parse)?;
                let refunded = self.service.refund(Actor::Person(wallet), id, rest).await;
                show_outcome(refunded.map(|refunded| {
                    format!("{} {}", refunded.amount, if refunded.is_paid_out { "paid out" } else { "owed" })
                }))
            }
            // look-up P1 ann: the purchase and its refund
            "look-up" => {
                let id = name(&mut words)?;
                let person = Actor::Person(name(&mut words)?);
                let purchase = self.service.find_purchase(person, id).await.map(|state| match state {
                    PurchaseState::Done(purchase) => format!("paid {}", purchase.price()),
                    other => format!("{other:?}").to_lowercase(),
                });
                let refund = self.service.find_refund(person, id).await.ok().map(|refund| {
                    format!("; refund {} {}", refund.amount, if refund.is_paid_out { "paid out" } else { "owed" })
                });
                show_outcome(purchase) + &refund.unwrap_or_default()
            }
            // compensate C1 10000 ann bob shop1
            "compensate" => {
                let campaign = name(&mut words)?;
                let amount = number(&mut words)?;
                let mut recipients = Vec::new();
                while let Some(word) = words.next_pos() {
                    recipients.push(match word.strip_prefix("shop") {
                        Some(merchant) => Recipient::Merchant(merchant.parse()?),
                        None => Recipient::Wallet(id(word)),
                    });
                }
                let refused = self.service.compensate(Actor::Operator, campaign, &recipients, amount).await;
                show_outcome(refused.map(|refused| {
                    let refused = refused.iter().map(|(who, why)| format!("{} {}", show_recipient(*who), why.reason));
                    format!("refused: {:?}", refused.collect::<Vec<_>>())
                }))
            }
            // wallet ann: its balance and its lots, oldest first
            "wallet" => {
                let wallet = name(&mut words)?;
                let balance = self.service.balance(Actor::Person(wallet), wallet).await?;
                let balance = balance.value.ok_or("wallet not found")?;
                let mut output = format!("{} held {} arriving {}", balance.available, balance.held, balance.arriving);
                for lot in self.service.read_wallet(wallet, Freshness::Linearizable).await?.value.lots.iter().rev() {
                    write!(output, "\n  {} of {} from {}", lot.rest, lot.amount, lot.day.0)?;
                }
                output
            }
            // history ann 20: up to so many lines
            "history" => {
                let wallet = name(&mut words)?;
                let limit = number(&mut words)? as u32;
                show_history(&self.service.history(Actor::Person(wallet), wallet, limit, None).await?.value)
            }
            "expire-vouchers" => {
                let expired = self.service.expire_vouchers(|_| {}).await?;
                let skipped: Vec<String> = expired.skipped.into_iter().map(show_name).collect();
                format!("lots {}, amount {}, skipped {skipped:?}", expired.lots, expired.amount)
            }
            // bank refuses; bank silent; bank answers
            "bank" => {
                let behaviour = word(&mut words)?;
                let bank_refuses = behaviour == "refuses";
                let bank_is_silent = behaviour == "silent";
                self.world.set_faults(Faults { bank_refuses, bank_is_silent, ..Faults::default() });
                String::new()
            }
            // days 7, minutes 11: time passes
            "days" => self.pass_minutes(24 * 60 * number(&mut words)?),
            "minutes" => self.pass_minutes(number(&mut words)?),
            // recover: once no one waits any more
            "recover" => {
                self.pass_minutes(1);
                let done = self.service.recover(ABANDONED_AFTER).await?;
                format!("given up {}, paid out {}, waiting {}", done.given_up, done.paid_out, done.waiting)
            }
            // date 2025-03-05: time passes until that morning
            "date" => {
                self.world.wait_for(word(&mut words)?.parse()?);
                String::new()
            }
            other => self.shop_command(other, &mut words).await?,
        };
        words.reject_next()?;

        let subject = command.args.first().map_or(String::new(), |word| format!(" {word}"));
        Ok(if output.is_empty() { output } else { format!("{}{subject}: {output}", command.name) })
    }

    /// Imports one lot through a CSV file, and returns the status of its first transfer.
    async fn import(&self, words: &mut ArgumentConsumer<'_>) -> Result<String, Box<dyn Error>> {
        let lot = name(words)?;
        let wallet = name(words)?;
        let remaining = number(words)?;
        let purchase = match words.next_pos() {
            Some(amount) => {
                let subsidy = number(words)?;
                let day = number(words)?;
                format!("{amount},{subsidy},{}-{:02}-{:02}", day / 10_000, day / 100 % 100, day % 100)
            }
            None => ",,".to_string(),
        };
        let csv = format!("{}\n{wallet},{lot},{remaining},{purchase}", COLUMNS.join(","));

        let service = &self.service;
        let import = Import::read("lots", csv.as_bytes(), &service.chart, &service.scheme, service.today())?;
        self.world.create_accounts(&import.accounts).await?;
        let statuses = self.world.create_transfers(&import.transfers).await?;
        Ok(statuses[0].name().to_string())
    }

    /// Runs a command for the merchant, paper or settlement.
    async fn shop_command(&self, command: &str, words: &mut ArgumentConsumer<'_>) -> Result<String, Box<dyn Error>> {
        let service = &self.service;
        let shop = Actor::Merchant(SHOP);
        Ok(match command {
            // sell S1 ann A-10000-0000001 A-50000-0000001
            "sell" => {
                let id = name(words)?;
                let wallet = name(words)?;
                let mut serials = Vec::<Serial>::new();
                while let Some(serial) = words.next_pos() {
                    serials.push(serial.parse()?);
                }
                let sold = service.sell_notes(Actor::Operator, id, wallet, &serials).await;
                show_outcome(sold.map(|(made, sale)| {
                    format!("{}paid {}, discount {}", repeat_prefix(made), sale.price(), sale.subsidy)
                }))
            }
            // check A-10000-0000001
            "check" => {
                let note = service.check_note(shop, &signed(word(words)?.parse()?)).await?.value;
                let last_day = note.valid_until.map(|day| format!(", last day {day}"));
                format!("{}{}", note.state.name(), last_day.unwrap_or_default())
            }
            // redeem R1 A-10000-0000001; by merchant 2: redeem R1 A-10000-0000001 2
            "redeem" => {
                let id = name(words)?;
                let code = signed(word(words)?.parse()?);
                let merchant = words.next_pos().map_or(Ok(SHOP), str::parse)?;
                let redeemed = service.redeem(Actor::Merchant(merchant), id, merchant, &code).await;
                show_outcome(redeemed.map(|(made, _)| format!("{}paid", repeat_prefix(made))))
            }
            // cancel-note A-10000-0000001
            "cancel-note" => service.cancel_note(word(words)?.parse()?).await?.name().into(),
            "expire" => {
                let (count, amount) = service.expire_notes().await?;
                format!("count {count}, amount {amount}")
            }
            // settle; settle 2025-03-05: the amounts in the file of today, or of that day
            "settle" => {
                let day = words.next_pos().map_or(Ok(service.today()), str::parse)?;
                let file = service.settle(day, |_| {}).await;
                show_outcome(
                    file.map(|file| format!("{:?}", file.rows.iter().map(|row| row.amount).collect::<Vec<_>>())),
                )
            }
            // answer paid; answer rejected: the bank answers today's file, and that is booked
            "answer" => {
                let file = service.settle(service.today(), |_| {}).await?;
                let is_rejected = word(words)? == "rejected";
                let answer = self.world.pay_merchants(&file, is_rejected);
                let booked = service.book_answer(&answer).await?;
                format!("paid {}, rejected {}, before {}", booked.paid, booked.rejected, booked.booked_before)
            }
            // freeze: the merchant; freeze ann: a wallet
            "freeze" | "unfreeze" => {
                let chart = &service.chart;
                let account = words.next_pos().map_or(chart.merchant(SHOP), |wallet| chart.wallet(id(wallet)));
                self.world.set_frozen(chart, account, command == "freeze").await;
                String::new()
            }
            // sale T1: the payments of all wallets under this id
            "sale" => {
                let sale = service.sale_payments(shop, SHOP, name(words)?).await?;
                let mut payments = Vec::new();
                for (wallet, receipt) in sale.payments {
                    payments.push(format!("{} {}", show_name(wallet), show_receipt(receipt)));
                }
                format!("{payments:?}{}", if sale.has_withdrawal { ", withdrawn" } else { "" })
            }
            // shop: the merchant's balance
            "shop" => {
                let balance = service.merchant_balance(shop, SHOP).await?.value;
                let Sales { digital, paper } = balance.merchant.unpaid();
                let debt = balance.merchant.owes();
                let next = balance.next_payout.map_or("none".into(), |(day, amount)| format!("{amount} on {day}"));
                format!("digital {digital}, paper {paper}, debt {debt}, next payout {next}")
            }
            "cap-left" => service.merchant_balance(shop, SHOP).await?.value.paper_cap_left.to_string(),
            // shop-history 20: up to so many lines
            "shop-history" => {
                let limit = number(words)? as u32;
                show_history(&service.merchant_history(shop, SHOP, limit, None).await?.value)
            }
            // books: sums of the audit
            "books" => {
                let report = self.world.clean_audit(service);
                let notes = report.owed_by_notes;
                let payouts = report.owed_by_payouts;
                let budget = report.left_of_budgets;
                format!("notes {notes}, unanswered {payouts}, budget {budget}")
            }
            unknown => return Err(format!("no command {unknown}").into()),
        })
    }

    /// Changes the terms: `terms paper_payout_cap 60000`; `terms extend_paper 10 2030-03-04`, by days from a date on.
    /// `extend_digital` does the same for digital vouchers.
    fn amend(&mut self, command: &Command) -> Result<String, Box<dyn Error>> {
        let scheme = &mut self.service.scheme;
        let mut words = command.consume_args();
        let term = word(&mut words)?;
        let value = number(&mut words)?;
        match term {
            "paper_payout_cap" => {
                for terms in scheme.terms.iter_mut() {
                    terms.paper_payout_cap = value as u64;
                }
            }
            "extend_paper" | "extend_digital" => scheme.extensions.push(Extension {
                from: word(&mut words)?.parse()?,
                days: value as u16,
                vouchers: if term == "extend_paper" { Form::Paper } else { Form::Digital },
                bought_from: None,
                bought_until: None,
            }),
            unknown => return Err(format!("no term {unknown}").into()),
        }
        words.reject_next()?;
        Ok(String::new())
    }

    /// Advances the clock, and returns the new date.
    fn pass_minutes(&self, minutes: u128) -> String {
        self.world.wait(Duration::from_secs(60 * minutes as u64));
        format!("{}", self.service.today().0)
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        if command.name == "terms" { self.amend(command) } else { self.runtime.block_on(self.command(command)) }
    }

    fn end_script(&mut self) -> Result<(), Box<dyn Error>> {
        let breaches = self.world.audit(&self.service, true).breaches;
        if breaches.is_empty() { Ok(()) } else { Err(format!("{breaches:#?}").into()) }
    }
}

fn show_outcome(outcome: Result<String, Failure>) -> String {
    match outcome {
        Ok(text) => text,
        Err(Failure::Refused(refusal)) => format!("refused: {}", refusal.reason),
        Err(failure) => failure.to_string(),
    }
}

fn show_receipt(receipt: Receipt) -> String {
    format!("{} {}", receipt.state.name(), receipt.amount)
}

fn show_history(history: &History) -> String {
    let mut lines = Vec::new();
    for movement in &history.movements {
        let sign = if movement.is_credit { "+" } else { "-" };
        lines.push(format!("{sign}{} {}", movement.amount, movement.kind));
    }
    if history.earlier.is_some() {
        lines.push("and more".to_string());
    }
    lines.join("\n")
}

/// Returns the prefix that marks the output of an operation that an earlier request had already done.
fn repeat_prefix(made: Execution) -> &'static str {
    if made == Execution::Before { "again: " } else { "" }
}

/// Returns the id whose bytes are the letters of a name.
fn id(word: &str) -> u128 {
    word.bytes().fold(0, |id, letter| id << 8 | u128::from(letter))
}

/// Returns the name that [`id`] has made this wallet's id from.
fn show_name(wallet: u128) -> String {
    let letters = wallet.to_be_bytes();
    letters.into_iter().skip_while(|letter| *letter == 0).map(char::from).collect()
}

fn show_recipient(recipient: Recipient) -> String {
    match recipient {
        Recipient::Wallet(wallet) => show_name(wallet),
        Recipient::Merchant(merchant) => format!("shop{merchant}"),
    }
}

fn word<'a>(words: &mut ArgumentConsumer<'a>) -> Result<&'a str, &'static str> {
    words.next_pos().ok_or("an argument is missing")
}

/// Takes the next word as a name, and returns its id.
fn name(words: &mut ArgumentConsumer<'_>) -> Result<u128, Box<dyn Error>> {
    Ok(id(words.next_pos().ok_or("a name is missing")?))
}

/// Takes the names of a payment and of its wallet.
fn key(words: &mut ArgumentConsumer<'_>) -> Result<PaymentKey, Box<dyn Error>> {
    Ok(PaymentKey { id: name(words)?, wallet: name(words)?, merchant: SHOP })
}

fn number(words: &mut ArgumentConsumer<'_>) -> Result<u128, Box<dyn Error>> {
    Ok(words.next_pos().ok_or("a number is missing")?.parse()?)
}
