//! A service for gift vouchers on top of Jangbu: people buy them at a discount, digital or on paper, pay merchants with
//! them, and get refunds; merchants are paid out. It follows rules that no race and no failure can break.
//!
//! It is the example for services that are built on the ledger. It has no database: who owns what, which purchase is
//! open and what the bank still owes is all in the ledger. So any number of instances may run, and each may end at any
//! moment.
//!
//! ```text
//! api ─► service ─► rules, lots the business rules, and the lots that they apply to
//!   │        ├────► ledger      the client library
//!   │        └────► bank        takes money from people, and pays them and the merchants; simulated
//!   │    recovery               finishes what interrupted operations left
//!   ├──► statement              balances and histories, also without a quorum
//!   └──► status, metrics        what works now
//! notices                        what the operator announces about outages
//! serial, note                   serials and codes of paper
//! audit                         checks the rules over the whole ledger
//! opening                       converts the lots of another operator, for an import
//! lists, cell                   the operator's lists of shops and wallets; numbers and dates in tables
//! chart, transaction, secret     accounts and transactions, with ids that are derived from the secret
//! actor, terms, day              who calls; the dated terms of the scheme; the calendar
//! ```
//!
//! Not here: authenticating people and merchants: a gateway in front of this service does that.

pub mod actor;
pub mod api;
pub mod audit;
pub mod bank;
mod cell;
pub mod chart;
mod day;
pub mod json;
pub mod ledger;
pub mod lists;
pub mod lots;
pub mod metrics;
pub mod note;
pub mod notices;
pub mod opening;
pub mod problem;
pub mod recovery;
pub mod rules;
pub mod secret;
mod serial;
pub mod service;
pub mod statement;
pub mod status;
pub mod terms;
pub mod transaction;
