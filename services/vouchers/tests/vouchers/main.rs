//! Tests of the service on the ledger's own rules in memory, with a bank that can misbehave.
//!
//! | | |
//! |---|---|
//! | `scripts` | the scheme's terms, as scripts that people can read |
//! | `races` | many clients change one wallet at once |
//! | `hostile` | callers and other writers try to take or block what isn't theirs |
//! | `opening` | lots of another operator are imported |
//! | `interruptions` | the service ends, or an account is frozen, between any two steps of any operation |
//! | `payments` | the limit of card holds, and the lookup of a sale |
//! | `costs` | the calls and the reads that an operation takes |
//! | `expiry` | expired vouchers are ended while other things happen |
//! | `paper` | notes: forged codes, and races for one note |
//! | `settlement` | payouts under races and interruptions, and the bank's answer |
//! | `audit` | the audit reports each breach of the rules for notes and payouts, and each forged transfer |
//!
//! Tests end with an audit of all that happened, and a comparison with the bank's own books.

mod audit;
mod clock;
mod costs;
mod expiry;
mod hostile;
mod interruptions;
mod opening;
mod paper;
mod payments;
mod races;
mod scripts;
mod settlement;
mod world;
