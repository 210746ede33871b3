//! The client library for Rust applications, and the model for clients in other languages.
//!
//! ```no_run
#![doc = include_str!("../examples/pay.rs")]
//! ```
//!
//! The directory `examples/` also has `hold_and_capture.rs` and `resolve_unknown_outcome.rs`. Without a
//! [`TlsTransport`] in [`ClientConfig::transport`], a client uses plain text.
//!
//! | | |
//! |---|---|
//! | [`Client`] | the operations of the ledger; tries another node if one fails, and batches concurrent calls |
//! | [`Transactions`] | pays, holds, captures, voids and refunds a whole order under the application's own id |
//! | [`Steps`] | builds steps, of which [`Client::together`] books several, all or none |
//! | [`Pages`] | all results of a query, as a stream of pages |
//! | [`Page`] | a part of a query's results, and the filter of the next part |
//! | [`EventStream`] | an event stream: the change events, page by page, as they happen |
//! | [`IdGenerator`], [`id`] | time-ordered ids |
//! | [`account_id()`] | an account's id, derived from a name such as `rider:1` |
//!
//! A service chooses the id of a transfer, stores it, and only then sends the request. From then on a retry is always
//! safe. This crate retries by itself until the call's deadline: with the same ids, on any node that answers. A job
//! that must outlast a longer outage sets a retry timeout ([`Client::with_retry_timeout`]).
//!
//! Invariants
//! * Every call ends by its deadline. With a retry timeout, each repetition counts as a call of its own.
//! * A retry has the same ids and the same content, byte for byte.
//! * An error says what the caller can do, and whether the request may have been carried out: if so, it is
//!   [`ClientError::OutcomeUnknown`].
//! * All calls of a client go to one cluster, whatever its endpoints are ([`ClientConfig::cluster_id`]).
//! * Retries are few, have random pauses, and add at most a tenth to the requests in the long run. While all nodes are
//!   slow, at most a thirtieth are sent to a second node.
//! * While a node refuses calls for overload, it gets only as many calls as it asks for.
//!
//! Not here: the meaning of accounts, transfers and statuses (`docs/reference/ledger.md`).

mod account_id;
mod attempts;
mod client;
mod cluster_pin;
mod endpoints;
mod environment;
mod error;
#[cfg(test)]
mod fake;
mod headers;
mod id_generator;
mod observer;
mod page;
mod read_endpoints;
mod response_time;
mod retry;
mod retry_timer;
mod session;
mod transactions;

pub use account_id::account_id;
pub use client::{Client, ClientConfig, Created, EventStream, Pages, Read, Resolution, has_gaps};
pub use environment::{Clock, Entropy, system_clock, system_entropy};
pub use error::ClientError;
pub use id_generator::{IdGenerator, id};
pub use jangbu_ledger::{
    Account, AccountBalance, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Action, Amount, Author,
    Balances, BookedStep, CONDITIONS_MAX, ChangeEventsFilter, Condition, CreateAccountStatus, CreateResult,
    CreateTransferStatus, Cursor, EventKind, EventsStart, Fingerprint, Invalid, Item, ItemAmount, ItemTotal, LEGS_MAX,
    Leg, LegRole, Name, PendingState, Portion, QueryFilter, QueryFilterFlags, RefundItem, Requirement, STEPS_MAX,
    Selection, SharedFields, SignedAmount, Source, Split, Step, StepKind, StepRefusal, StepResult, StepStatus, Text,
    Transaction, TransactionLookup, TransactionState, Transfer, TransferFlags, TransferId, item_amounts,
};
pub use jangbu_proto::{
    Malformed, Secret,
    batch::EVENTS_MAX,
    cluster_id::ClusterId,
    convert::{ChangeEvent, ChangeEvents, Consistency, PendingOutcome, PostedBalance, Refusal, TransferDetails},
    jangbu::v1::{AppliedAt, ReadAt},
    reason,
};
pub use jangbu_transport::{
    CertificateFiles, ClientAuth, Http2Settings, TcpTransport, TlsCredentials, TlsFiles, TlsTransport, TokenSource,
    Transport,
};
pub use observer::{AttemptHook, AttemptOutcome, AttemptReport};
pub use page::{Page, Timestamped};
pub use retry_timer::RetryTimer;
pub use session::SessionToken;
pub use transactions::{GroupError, StepError, Steps, Transactions};
