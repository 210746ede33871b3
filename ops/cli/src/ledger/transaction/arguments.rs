//! The options of `jangbu transaction`, and the steps that they describe.
//!
//! A step with one simple item is described by options alone. Any other step comes from a file with the JSON that the
//! HTTP API takes, which the node's own parser reads.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
};

use clap::{ArgGroup, Args};
use jangbu_ledger::{AccountId, Action, Amount, Item, ItemAmount, Name, RefundItem, Selection, Source, Step, Text};
use jangbu_program::{failure::Failure, interruption, small_file, text};
use jangbu_proto::json::{StepRoute, read_step};

use crate::common::query::{TextArgs, account_id};

/// The options that name a transaction.
#[derive(Debug, Args)]
pub struct TransactionArgs {
    /// Your id for the transaction, such as an order number: up to 64 characters from A-Za-z0-9._:-
    pub(super) transaction_id: Name,
    /// The ledger of the transaction and all its accounts.
    #[arg(long)]
    pub(super) ledger: u32,
}

/// The options that every step has. An option that is given replaces the same field of a file.
#[derive(Debug, Args)]
pub struct StepArgs {
    #[command(flatten)]
    transaction: TransactionArgs,
    /// The attempt number. Increase it only to have a refused step evaluated again. Default: 1.
    #[arg(long, value_name = "N")]
    attempt: Option<u16>,
    #[command(flatten)]
    text: TextArgs,
}

/// The items of a step: either one item with its amount, or a file.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("items").required(true)))]
struct ItemsArgs {
    /// A file containing the JSON body of the HTTP API request, or - for standard input. Options override its fields.
    #[arg(long, group = "items")]
    file: Option<PathBuf>,
    /// The amount of a single-item step, in the ledger's smallest unit, or `all`.
    #[arg(long, group = "items", value_parser = item_amount)]
    amount: Option<ItemAmount>,
    /// The item name for a single-item step. Default: empty.
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    item: Option<Name>,
}

/// The accounts of the only item of a payment or hold.
#[derive(Debug, Args)]
struct PartiesArgs {
    /// An account that pays as much as it has available before --from is used. May be repeated; accounts are used in
    /// the order given.
    #[arg(long, value_name = "ACCOUNT", value_parser = account_id, conflicts_with = "file")]
    from_balance: Vec<AccountId>,
    /// The account that pays the rest.
    #[arg(long, value_name = "ACCOUNT", value_parser = account_id, conflicts_with = "file")]
    #[arg(required_unless_present_any = ["file", "from_balance"])]
    from: Option<AccountId>,
    /// The account that receives the payment.
    #[arg(long, value_name = "ACCOUNT", value_parser = account_id)]
    #[arg(conflicts_with = "file", required_unless_present = "file")]
    to: Option<AccountId>,
    /// An application-defined code for the type of transfer.
    #[arg(long, conflicts_with = "file", required_unless_present = "file")]
    code: Option<u16>,
}

#[derive(Debug, Args)]
struct EffectiveArgs {
    /// The effective time of the step for reports (RFC 3339, or nanoseconds since 1970). Must be in the past. Default:
    /// now.
    #[arg(long, value_name = "TIME", value_parser = text::timestamp)]
    effective_at: Option<u64>,
}

#[derive(Debug, Args)]
pub struct PayArgs {
    #[command(flatten)]
    common: StepArgs,
    #[command(flatten)]
    items: ItemsArgs,
    #[command(flatten)]
    parties: PartiesArgs,
    #[command(flatten)]
    effective: EffectiveArgs,
}

#[derive(Debug, Args)]
pub struct HoldArgs {
    #[command(flatten)]
    common: StepArgs,
    #[command(flatten)]
    items: ItemsArgs,
    #[command(flatten)]
    parties: PartiesArgs,
    /// Seconds until the hold expires. Default: 0, which means never.
    #[arg(long, value_name = "SECONDS")]
    expires_after: Option<u32>,
}

#[derive(Debug, Args)]
pub struct CaptureArgs {
    #[command(flatten)]
    common: StepArgs,
    #[command(flatten)]
    items: ItemsArgs,
    /// Post the full held amount of every item.
    #[arg(long, group = "items", conflicts_with = "item")]
    all: bool,
    #[command(flatten)]
    effective: EffectiveArgs,
}

#[derive(Debug, Args)]
pub struct RefundArgs {
    #[command(flatten)]
    common: StepArgs,
    /// Your id for this refund, such as a case number. It must be unique within the transaction.
    refund_id: Name,
    #[command(flatten)]
    items: ItemsArgs,
    /// Refund the full remaining amount of every item.
    #[arg(long, group = "items", conflicts_with = "item")]
    all: bool,
    #[command(flatten)]
    effective: EffectiveArgs,
}

impl PayArgs {
    pub(super) async fn step(&self) -> Result<Step, Failure> {
        let step = match &self.items.file {
            Some(file) => self.common.read(file, StepRoute::PayOrHold).await?,
            None => self.common.step(Action::Pay { items: vec![self.parties.complete(self.items.only_item())] }),
        };
        if matches!(step.action, Action::Hold { .. }) {
            return Err(Failure::usage("the file contains a `hold` field, which isn't allowed in a payment")
                .advise("remove the field, or use jangbu transaction hold"));
        }
        self.common.apply_to(self.effective.apply_to(step))
    }
}

impl HoldArgs {
    pub(super) async fn step(&self) -> Result<Step, Failure> {
        // The subcommand says that this is a hold, so a file may leave out the field `hold`, and is then a payment's.
        let mut step = match &self.items.file {
            Some(file) => self.common.read(file, StepRoute::PayOrHold).await?,
            None => self.common.step(Action::Pay { items: vec![self.parties.complete(self.items.only_item())] }),
        };
        let timeout = match (self.expires_after, &step.action) {
            (Some(timeout), _) | (None, &Action::Hold { timeout, .. }) => timeout,
            (None, _) => 0,
        };
        step.action = Action::Hold { items: step.items().to_vec(), timeout };
        self.common.apply_to(step)
    }
}

impl CaptureArgs {
    pub(super) async fn step(&self) -> Result<Step, Failure> {
        let capture = |items| self.common.step(Action::Capture { items });
        let step = match &self.items.file {
            Some(file) => self.common.read(file, StepRoute::Capture).await?,
            None if self.all => capture(Selection::All),
            None => capture(Selection::Listed(vec![self.items.only_item()])),
        };
        self.common.apply_to(self.effective.apply_to(step))
    }
}

impl RefundArgs {
    pub(super) async fn step(&self) -> Result<Step, Failure> {
        let refund = |items| self.common.step(Action::Refund { refund_id: self.refund_id.clone(), items });
        let step = match &self.items.file {
            Some(file) => self.common.read(file, StepRoute::Refund(self.refund_id.clone())).await?,
            None if self.all => refund(Selection::All),
            None => {
                let Item { name, amount, .. } = self.items.only_item();
                refund(Selection::Listed(vec![RefundItem { name, amount }]))
            }
        };
        self.common.apply_to(self.effective.apply_to(step))
    }
}

impl StepArgs {
    pub(super) fn void(&self) -> Result<Step, Failure> {
        self.apply_to(self.step(Action::Void))
    }

    fn step(&self, action: Action) -> Step {
        Step::new(self.transaction.ledger, self.transaction.transaction_id.clone(), action)
    }

    /// Returns the step that a file describes. The name `-` stands for standard input.
    async fn read(&self, file: &Path, route: StepRoute) -> Result<Step, Failure> {
        let (origin, body) = if file == Path::new("-") {
            ("standard input".to_owned(), read_standard_input().await?)
        } else {
            (file.display().to_string(), small_file::read(file)?)
        };
        interruption::check()?;
        read_step(self.transaction.ledger, self.transaction.transaction_id.clone(), route, body.as_bytes())
            .map_err(|malformed| Failure::usage(format!("{origin}: {malformed}")))
    }

    /// Returns the step with the attempt and the text of the command line. Fails if the step is malformed.
    fn apply_to(&self, mut step: Step) -> Result<Step, Failure> {
        step.attempt = self.attempt.unwrap_or(step.attempt);

        let given = self.text.checked()?;
        let reference = if given.reference().is_empty() { step.text.reference() } else { given.reference() };
        let memo = if given.memo().is_empty() { step.text.memo() } else { given.memo() };
        step.text = Text::new(reference, memo).expect("both parts come from valid texts");

        step.validate().map_err(|invalid| Failure::usage(invalid.to_string()))?;
        Ok(step)
    }
}

impl ItemsArgs {
    /// Returns the item that `--item` and `--amount` describe, without accounts.
    fn only_item(&self) -> Item {
        Item {
            name: self.item.clone().unwrap_or_default(),
            amount: self.amount.expect("--amount is required without --file and --all"),
            code: None,
            to: None,
            sources: Vec::new(),
            splits: Vec::new(),
        }
    }
}

impl PartiesArgs {
    /// Returns the item with these accounts and this code.
    fn complete(&self, item: Item) -> Item {
        let mut sources: Vec<Source> = self.from_balance.iter().copied().map(Source::up_to_balance).collect();
        sources.extend(self.from.map(Source::new));
        Item { code: self.code, to: self.to, sources, ..item }
    }
}

impl EffectiveArgs {
    fn apply_to(&self, step: Step) -> Step {
        Step { effective_at: self.effective_at.or(step.effective_at), ..step }
    }
}

fn item_amount(amount: &str) -> Result<ItemAmount, String> {
    match amount {
        "all" => Ok(ItemAmount::All),
        number => Ok(ItemAmount::Exactly(Amount(text::number(number)?))),
    }
}

/// Reads standard input on another thread, so that Ctrl-C ends the command while it waits for a terminal.
async fn read_standard_input() -> Result<String, Failure> {
    let read = || std::io::read_to_string(std::io::stdin().take(small_file::BYTES_MAX + 1));
    let body = tokio::task::spawn_blocking(read).await.expect("reading doesn't panic");
    let body = body.map_err(|error| Failure::usage(format!("failed to read standard input: {error}")))?;
    if body.len() as u64 > small_file::BYTES_MAX {
        return Err(Failure::usage(format!("standard input exceeds {} bytes", small_file::BYTES_MAX)));
    }
    Ok(body.trim_start_matches(small_file::BYTE_ORDER_MARK).to_owned())
}
