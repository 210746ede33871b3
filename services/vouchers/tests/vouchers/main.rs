//! Tests of the service on the ledger's own rules in memory, with a bank that can misbehave.
//!
//! | | |
//! |---|---|
//! | `scripts` | the scheme's terms, as scripts that people can read |
//! | `races` | many clients change one wallet at once |
//! | `hostile` | callers and other writers try to take or block what isn't theirs |
//! | `opening` | lots of another operator are imported |
//! | `interruptions` | the service ends between any two steps of any operation |
//! | `paper` | notes: forged codes, and races for one note |
//! | `settlement` | payouts under races and interruptions, and the bank's answer |
//! | `audit` | the audit reports each breach of the rules for notes and payouts, and each forged transfer |
//!
//! Tests end with an audit of all that happened, and a comparison with the bank's own books.

mod audit;
mod clock;
mod hostile;
mod interruptions;
mod opening;
mod paper;
mod races;
mod scripts;
mod settlement;
mod world;
