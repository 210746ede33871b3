//! Tests of the service on the ledger's own rules in memory, with a bank that can misbehave.
//!
//! | | |
//! |---|---|
//! | `scripts` | the scheme's terms, as scripts that people can read |
//! | `races` | many clients change one wallet at once |
//! | `hostile` | callers and other writers try to take or block what isn't theirs |
//! | `opening` | lots of another operator are imported |
//! | `interruptions` | the service ends between any two steps of any operation |
//!
//! Tests end with an audit of all that happened, and a comparison with the bank's own books.

mod hostile;
mod interruptions;
mod opening;
mod races;
mod scripts;
mod world;
