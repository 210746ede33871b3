//! Marks this replica's stored state as damaged. The *mark* is a [`Damage`]: a kind and a description.
//!
//! The mark is published to other tasks and stored in the state's directory. Compaction is paused while the state is
//! marked. If the cause was an I/O error during a read, the mark can be cleared, because the data may still be intact.
//! Any other mark remains until the state is replaced.
//!
//! Not here: finding damage (`reader/scrub.rs`), and repairing it (`snapshot/repair.rs`).

use jangbu_raft_log::{Damage, DamageKind, panics::poisoned};

use crate::{
    engine::{DAMAGE_MARKER, Engine},
    snapshot::Snapshots,
};

impl Snapshots {
    /// Marks a state as damaged, unless it is no longer in use or has such a mark already. Blocks on the disk.
    pub(crate) fn record_damage(&self, state_number: u64, engine: &dyn Engine, damage: &Damage) {
        let _marking = self.shared().marking.lock().unwrap_or_else(poisoned);
        if self.publish_damage(state_number, damage) {
            self.shared().directory.write_damage(state_number, damage);
            engine.set_compaction_paused(true);
        }
    }

    /// Clears the mark on the state in use if a read error has caused it. Blocks on the disk.
    pub(crate) fn clear_read_error(&self, engine: &dyn Engine) {
        let _marking = self.shared().marking.lock().unwrap_or_else(poisoned);
        let directory = &self.shared().directory;
        let kind = directory.damage.borrow().as_ref().map(|damage| damage.kind);
        if kind != Some(DamageKind::ReadError) {
            return;
        }
        // If the file remains or returns after a crash, the next start only verifies the state again.
        if let Err(error) = directory.vfs.remove_file(&directory.state(self.state_number()).join(DAMAGE_MARKER)) {
            tracing::warn!(%error, "failed to remove the file that marks the state as damaged");
        }
        engine.set_compaction_paused(false);
        directory.damage.send_replace(None);
    }
}
