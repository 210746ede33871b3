//! Notes at the end of their validity, and the invariant `notes_expire_by_their_terms`.
//!
//! No run lasts for years, so these notes are sold by counters whose clocks are years behind. One note has expired a
//! month ago, and the other is valid for another month. A shop is offered the expired note. Then an instance begins to
//! expire notes and crashes, and two instances expire notes at once. Finally the shop is offered both notes.
//!
//! Each note has an amount of its own, as in `notes.rs`. So the check finds its transfers without the service's
//! derivation of ids.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_vouchers::{
    actor::Actor,
    chart::{Chart, code},
    note::Serial,
    service::Failure,
    terms::Day,
};
use tokio::time::{sleep, timeout};

use super::{
    MERCHANT, Platform, Service, is_transient, notes,
    requests::{Response, response_of},
    retry,
};
use crate::{
    auditor::records::ChangeEvent,
    random::Rng,
    time::{EPOCH_NS, NS_PER_DAY},
};

pub(super) const INVARIANT: &str = "notes_expire_by_their_terms";

/// The instances with right clocks.
const INSTANCES: [u64; 2] = [41, 42];

/// The instances that serve the counters: one for the expired note, and one for the valid note.
const COUNTERS: [u64; 2] = [43, 44];

/// The days between today and a note's last day. Faults of the nodes' clocks move log time by much less.
const MARGIN_DAYS: i64 = 30;

/// The bank refuses some buyers, and recovery gives some sales up. So a note is offered to this many buyers.
const BUYERS_COUNT: u128 = 8;

/// The buyers are above those of `notes.rs`.
const FIRST_BUYER: u128 = 3_100_000;

/// The amounts of the notes are above those of `notes.rs`.
const FIRST_AMOUNT: u32 = 20_000;

/// The longest time for which the first instance runs. Expiring a note takes about as long.
const LIFETIME_MS_MAX: u64 = 200;

/// A note that was sold years ago.
pub(super) struct OldNote {
    serial: Serial,
    is_expired: bool,
}

/// Sells the notes, expires them, and offers them to a shop. Returns those that were sold.
pub(super) async fn run(platform: &Platform) -> Vec<OldNote> {
    let mut rng = Rng::new(platform.seed, "expiry of notes");
    let services = INSTANCES.map(|number| platform.service(number));
    sleep(Duration::from_millis(rng.below(4_000))).await;
    let expired = sell(platform, COUNTERS[0], -MARGIN_DAYS).await;
    let valid = sell(platform, COUNTERS[1], MARGIN_DAYS).await;
    if let Some(note) = &expired {
        note.offer(platform, &services[0]).await;
    }

    // The first instance crashes after its lifetime. The later runs finish its work.
    let lifetime = Duration::from_millis(rng.below(LIFETIME_MS_MAX));
    let _ = timeout(lifetime, services[0].expire_notes()).await;
    for run in join_all(services.iter().map(expire_notes)).await {
        match run {
            Ok(()) => {}
            Err(failure) if is_transient(&failure) => {}
            Err(failure) => platform.recorder.violation(INVARIANT, format!("expiring notes failed: {failure}")),
        }
    }

    let sold: Vec<OldNote> = expired.into_iter().chain(valid).collect();
    for note in &sold {
        note.offer(platform, &services[1]).await;
    }
    sold
}

async fn expire_notes(service: &Service) -> Result<(), Failure> {
    retry(async || service.expire_notes().await).await.map(drop)
}

/// Sells a note so long ago that about `days_left` days of its validity are left today. `counter` is the number of the
/// selling instance. Returns `None` if the sale failed for every buyer.
async fn sell(platform: &Platform, counter: u64, days_left: i64) -> Option<OldNote> {
    let valid_days = 365 * i64::from(platform.scheme.on(Day::at(EPOCH_NS)).valid_years);
    let service = platform.service_with_clock_offset(counter, (days_left - valid_days) * NS_PER_DAY as i64);
    let serial = Serial::new("OLD", FIRST_AMOUNT + counter as u32, counter as u32).expect("a serial");

    let first_buyer = FIRST_BUYER + u128::from(counter) * BUYERS_COUNT;
    for buyer in first_buyer..first_buyer + BUYERS_COUNT {
        // The future of a sale is large, so it is boxed.
        let sale = Box::pin(notes::sell(&service, buyer, &[serial])).await;
        match sale.map_err(response_of) {
            Ok(()) => return Some(OldNote { serial, is_expired: days_left < 0 }),
            Err(Response::Broken(text)) => platform.recorder.violation(INVARIANT, format!("a sale failed: {text}")),
            Err(_) => {}
        }
    }
    None
}

impl OldNote {
    /// Offers the note to a shop, and checks the response.
    async fn offer(&self, platform: &Platform, service: &Service) {
        let code = notes::signed_code(platform, &notes::printer_key(), self.serial);
        let shop = Actor::Merchant(MERCHANT);
        let response = match retry(async || service.redeem(shop, self.serial.0, MERCHANT, &code).await).await {
            Ok(_) => Response::Done,
            Err(failure) => response_of(failure),
        };
        let expected = if self.is_expired { Response::Refused("note_expired") } else { Response::Done };
        if response != expected && response != Response::Unknown {
            let text = format!("a shop got {response:?} for note {}, and not {expected:?}", self.serial);
            platform.recorder.violation(INVARIANT, text);
        }
    }

    /// Describes a note whose money wasn't moved exactly once: to the budget if the note has expired, and else by its
    /// redemption.
    pub(super) fn check(&self, chart: &Chart, events: &[ChangeEvent]) -> Option<String> {
        let moves_its_money = |event: &&ChangeEvent| {
            event.transfer.debit_account_id == chart.paper.0 && event.transfer.amount == self.serial.amount()
        };
        let ends: Vec<_> = events.iter().filter(moves_its_money).map(|event| event.transfer).collect();
        let is_right = match &ends[..] {
            [end] if self.is_expired => end.code == code::NOTE_EXPIRED && end.credit_account_id == chart.subsidy.0,
            [end] => end.code == code::REDEMPTION,
            _ => false,
        };
        (!is_right).then(|| format!("note {} (expired: {}) has ended by {ends:?}", self.serial, self.is_expired))
    }
}
