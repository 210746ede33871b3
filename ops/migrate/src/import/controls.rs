//! Checks, before an import creates anything, that its credential may create the control transfers among its rows.

use jangbu_client::Client;
use jangbu_ledger::{EFFECTIVE_TIME_MIN, Transfer, TransferFlags};
use jangbu_program::failure::{Failure, Kind};

/// A probe: one transfer that has the flags of all control transfers of an import. Its id is 0, so the ledger refuses
/// it without a trace.
#[derive(Default)]
pub struct Controls(Transfer);

impl Controls {
    /// Adds a transfer's control flags to the probe, if it has any.
    pub fn note(&mut self, transfer: &Transfer) {
        if transfer.flags.intersects(TransferFlags::CONTROL) {
            self.0.flags.0 |= transfer.flags.0 & TransferFlags::CONTROL.0;
            self.0.ledger = transfer.ledger;
            // This is `closed_until` if the probe closes a period. An earlier time would make the probe malformed.
            self.0.user_data_64 = EFFECTIVE_TIME_MIN;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.flags == TransferFlags::NONE
    }

    /// Fails if the credential may not send the noted control transfers, so that an import doesn't stop halfway. Blocks
    /// on a quorum.
    pub async fn check_role(&self, client: &Client) -> Result<(), Failure> {
        if self.is_empty() {
            return Ok(());
        }
        match client.create_transfers(std::slice::from_ref(&self.0)).await.map_err(Failure::from) {
            Err(failure) if failure.kind == Kind::Denied => {
                let message =
                    format!("nothing was imported: the files contain freezes, limits or closings; {}", failure.message);
                Err(Failure::new(Kind::Denied, message)
                    .advise("use a credential with the writer and account-admin roles"))
            }
            sent => sent.map(drop),
        }
    }
}
