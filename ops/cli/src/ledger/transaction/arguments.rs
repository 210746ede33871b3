//! The options of `jangbu transaction`, and the steps that they describe.
//!
//! A step with one simple item is described by options alone. Any other step comes from a file with the JSON that the
//! HTTP API takes. The options are converted to that JSON, so that both forms have the same rules (`request.rs`).

use std::{
    io::Read as _,
    path::{Path, PathBuf},
};

use clap::{ArgGroup, Args};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_ledger::{Action, Name, Text};
use jangbu_program::{charts::LedgerArgument, failure::Failure, interruption, small_file, text};
use jangbu_proto::json::StepRoute;
use serde_json::{Value, json};

use super::request::{Body, Request};
use crate::common::{
    named_options::{AccountArgument, ChosenLedger},
    query::TextArgs,
};

/// The options that name a transaction.
#[derive(Debug, Args)]
pub struct TransactionArgs {
    /// Your id for the transaction, such as an order number: up to 64 characters from A-Za-z0-9._:-
    pub(super) transaction_id: Name,
    /// The name or number of the ledger. With a name, every amount has exactly the declared decimals, such as 50.00.
    /// With a number, every amount counts minor units.
    #[arg(long)]
    pub(super) ledger: LedgerArgument,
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
    /// The amount of a single-item step, or `all`. Its form depends on --ledger.
    #[arg(long, group = "items")]
    amount: Option<String>,
    /// The item name for a single-item step. Default: empty.
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    item: Option<Name>,
}

/// The accounts of the only item of a payment or hold.
#[derive(Debug, Args)]
struct PartiesArgs {
    /// An account that pays as much as it has available before --from is used. May be repeated; accounts are used in
    /// the order given.
    #[arg(long, value_name = "ACCOUNT", conflicts_with = "file")]
    from_balance: Vec<AccountArgument>,
    /// The name or id of the account that pays the rest.
    #[arg(long, value_name = "ACCOUNT", conflicts_with = "file")]
    #[arg(required_unless_present_any = ["file", "from_balance"])]
    from: Option<AccountArgument>,
    /// The name or id of the account that receives the payment.
    #[arg(long, value_name = "ACCOUNT")]
    #[arg(conflicts_with = "file", required_unless_present = "file")]
    to: Option<AccountArgument>,
    /// The kind of transfer, from the ledger's declaration. If --to is a name, the default is --item up to its first
    /// colon, or else `payment`.
    #[arg(long, conflicts_with_all = ["file", "code"])]
    kind: Option<String>,
    /// An application-defined code for the type of transfer, instead of --kind.
    #[arg(long, conflicts_with = "file")]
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
    /// The name or id of the account that pays for the refund. The splits then return nothing. To keep a fee at the
    /// payee's expense, specify the payee.
    #[arg(long, value_name = "ACCOUNT", conflicts_with = "file")]
    paid_by: Option<AccountArgument>,
    #[command(flatten)]
    effective: EffectiveArgs,
}

impl PayArgs {
    pub(super) async fn request(&self, global: &GlobalOptions) -> Result<Request, Failure> {
        let body = self.items.body(StepRoute::PayOrHold, self.parties.item()).await?;
        let request = self.common.request(&body, self.effective.effective_at, global).await?;
        if matches!(request.step.action, Action::Hold { .. }) {
            return Err(Failure::usage("the file contains a `hold` field, which isn't allowed in a payment")
                .advise("remove the field, or use jangbu transaction hold"));
        }
        Ok(request)
    }
}

impl HoldArgs {
    pub(super) async fn request(&self, global: &GlobalOptions) -> Result<Request, Failure> {
        // The subcommand says that this is a hold, so a file may leave out the field `hold`, and is then a payment's.
        let body = self.items.body(StepRoute::PayOrHold, self.parties.item()).await?;
        let mut request = self.common.request(&body, None, global).await?;
        let timeout = match (self.expires_after, &request.step.action) {
            (Some(timeout), _) | (None, &Action::Hold { timeout, .. }) => timeout,
            (None, _) => 0,
        };
        request.step.action = Action::Hold { items: request.step.items().to_vec(), timeout };
        Ok(request)
    }
}

impl CaptureArgs {
    pub(super) async fn request(&self, global: &GlobalOptions) -> Result<Request, Failure> {
        let body = self.items.selection(StepRoute::Capture, self.all).await?;
        self.common.request(&body, self.effective.effective_at, global).await
    }
}

impl RefundArgs {
    pub(super) async fn request(&self, global: &GlobalOptions) -> Result<Request, Failure> {
        let mut body = self.items.selection(StepRoute::Refund(self.refund_id.clone()), self.all).await?;
        if let Some(account) = &self.paid_by {
            let mut fields: Value = serde_json::from_str(&body.json).expect("without --file, the body is valid JSON");
            fields["paid_by"] = account.to_string().into();
            body.json = fields.to_string();
        }
        self.common.request(&body, self.effective.effective_at, global).await
    }
}

impl StepArgs {
    pub(super) async fn void(&self, global: &GlobalOptions) -> Result<Request, Failure> {
        self.request(&Body { route: StepRoute::Void, json: String::new(), file: None }, None, global).await
    }

    /// Returns the body's step with the attempt, the effective time and the text of the command line.
    async fn request(
        &self,
        body: &Body,
        effective_at: Option<u64>,
        global: &GlobalOptions,
    ) -> Result<Request, Failure> {
        let given = self.text.checked()?;
        let client = global.client()?;
        let ledger = ChosenLedger::read(&self.transaction.ledger, &client).await?;
        let mut request = body.parse(&ledger, &self.transaction.transaction_id, &client).await?;

        let step = &mut request.step;
        step.attempt = self.attempt.unwrap_or(step.attempt);
        step.effective_at = effective_at.or(step.effective_at);
        let reference = if given.reference().is_empty() { step.text.reference() } else { given.reference() };
        let memo = if given.memo().is_empty() { step.text.memo() } else { given.memo() };
        step.text = Text::new(reference, memo).expect("both parts come from valid texts");
        Ok(request)
    }
}

impl ItemsArgs {
    /// Returns the body of a capture or a refund.
    async fn selection(&self, route: StepRoute, all: bool) -> Result<Body, Failure> {
        if all {
            return Ok(Body { route, json: json!({"all": true}).to_string(), file: None });
        }
        self.body(route, json!({})).await
    }

    /// Returns the body in the file, or else a body whose only item is `item` with `--item` and `--amount`.
    async fn body(&self, route: StepRoute, mut item: Value) -> Result<Body, Failure> {
        let Some(file) = &self.file else {
            item["name"] = self.item.clone().unwrap_or_default().as_str().into();
            item["amount"] = self.amount.as_deref().expect("--amount is required without --file and --all").into();
            return Ok(Body { route, json: json!({"items": [item]}).to_string(), file: None });
        };
        let (origin, json) = if file == Path::new("-") {
            ("standard input".to_owned(), read_standard_input().await?)
        } else {
            (file.display().to_string(), small_file::read(file)?)
        };
        interruption::check()?;
        Ok(Body { route, json, file: Some(origin) })
    }
}

impl PartiesArgs {
    /// Returns the JSON of an item with these accounts, and this kind or code.
    fn item(&self) -> Value {
        let up_to_balance =
            self.from_balance.iter().map(|account| json!({"account_id": account.to_string(), "up_to_balance": true}));
        let rest = self.from.iter().map(|account| json!({"account_id": account.to_string()}));
        let sources: Vec<Value> = up_to_balance.chain(rest).collect();
        let mut item = json!({"sources": sources, "to": self.to.as_ref().map(AccountArgument::to_string)});
        if let Some(kind) = &self.kind {
            item["kind"] = kind.as_str().into();
        }
        if let Some(code) = self.code {
            item["code"] = code.into();
        }
        item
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
