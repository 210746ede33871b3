//! The client library for Rust applications, and the reference implementation for clients in other languages.
//!
//! ```no_run
#![doc = include_str!("../examples/pay.rs")]
//! ```
//!
//! The `examples/` directory also contains `hold_and_capture.rs`, `refund.rs` and `resolve_unknown_outcome.rs`. Without
//! a [`TlsTransport`] in [`ClientConfig::transport`], connections are unencrypted.
//!
//! | | |
//! |---|---|
//! | [`Client`] | the ledger operations, with automatic failover and batching of concurrent calls |
//! | [`NamedLedger`] | books transactions in a declared ledger, between accounts with [names](named) |
//! | [`Transactions`] | pays, holds, captures, voids and refunds a whole order under the application's own id |
//! | [`Steps`] | builds steps, which [`Client::together`] books atomically as a group |
//! | [`Pages`] | all results of a query, as a stream of pages |
//! | [`Page`] | one page of a query's results, and the filter for the next page |
//! | [`EventStream`] | a stream of change events, delivered page by page as they occur |
//! | [`IdGenerator`], [`id`] | time-ordered ids |
//! | [`account_id()`] | an account's id, derived from a name such as `rider:1` |
//!
//! Choose and store the id of a transfer before sending the request. From then on, retrying is always safe. This crate
//! retries automatically until the call's deadline, with the same ids, on any available node. For jobs that must
//! survive a longer outage, set a retry timeout ([`Client::with_retry_timeout`]).
//!
//! Invariants
//! * Every call returns by its deadline. With a retry timeout, each repetition counts as a separate call.
//! * A retry has the same ids and the same content, byte for byte.
//! * Every error indicates what the caller can do, and whether the request may have taken effect. If it may have, the
//!   error is [`ClientError::OutcomeUnknown`].
//! * All writes from a client go to the same cluster, regardless of its endpoints ([`ClientConfig::cluster_id`]).
//! * Retries are limited, use randomised delays, and increase the number of requests by at most a tenth in the long
//!   run. While all nodes are slow, at most one request in thirty is hedged to a second node.
//! * While a node is refusing calls because of overload, the client limits its calls to the rate the node requests.
//!
//! For the meaning of accounts, transfers and statuses, see `docs/reference/ledger.md`.

mod account_id;
mod attempts;
mod client;
mod cluster_pin;
mod endpoints;
mod environment;
mod error;
#[cfg(test)]
mod fake;
mod from_env;
mod headers;
mod id_generator;
pub mod named;
mod observer;
mod page;
mod read_endpoints;
mod response_time;
mod retry;
mod retry_timer;
mod session;
mod transactions;

pub use account_id::{account_id, account_id_unchecked};
pub use client::{Client, ClientConfig, Created, EventStream, Pages, Read, Resolution, has_gaps};
pub use environment::{Clock, Entropy, system_clock, system_entropy};
pub use error::ClientError;
pub use id_generator::{IdGenerator, id};
pub use jangbu_ledger::{
    Account, AccountBalance, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Action, Amount, Author,
    Balances, BookedStep, Breach, CONDITIONS_MAX, ChangeEventsFilter, Condition, CreateAccountStatus, CreateResult,
    CreateTransferStatus, Cursor, EventKind, EventsStart, Fingerprint, Invalid, Item, ItemAmount, ItemTotal, LEGS_MAX,
    Leg, LegRole, Measure, Name, PendingState, Portion, QueryFilter, QueryFilterFlags, RefundItem, Requirement,
    STEPS_MAX, Selection, SharedFields, SignedAmount, Source, Split, Step, StepKind, StepRefusal, StepResult,
    StepStatus, Text, Transaction, TransactionLookup, TransactionState, Transfer, TransferFlags, TransferId,
    item_amounts,
};
pub use jangbu_proto::{
    Malformed, Secret,
    batch::EVENTS_MAX,
    cluster_id::ClusterId,
    convert::{ChangeEvent, ChangeEvents, Consistency, PendingOutcome, PostedBalance, Refusal, TransferDetails},
    explain_refusal,
    jangbu::v1::{AccountKind, AccountType, AppliedAt, Declaration, ReadAt, TransferKind},
    reason,
};
pub use jangbu_transport::{
    CertificateFiles, ClientAuth, Http2Settings, TcpTransport, TlsCredentials, TlsFiles, TlsTransport, TokenSource,
    Transport,
};
pub use named::NamedLedger;
pub use observer::{AttemptHook, AttemptOutcome, AttemptReport};
pub use page::{Page, Timestamped};
pub use retry_timer::RetryTimer;
pub use session::SessionToken;
pub use transactions::{BookedEarlier, GroupError, StepError, Steps, Transactions};
