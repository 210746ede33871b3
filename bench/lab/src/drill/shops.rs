//! The shops of a drill: they check and redeem paper notes beside the people's load, at a constant rate.
//!
//! A shop checks a note once, and redeems it whatever the check said. It repeats the redemption with the same id until
//! it has a result, as the merchant's page does.

use std::{
    cell::RefCell,
    collections::HashSet,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use jangbu_cli::development::load::tally::{Outcome, Tally};
use jangbu_client::id;
use serde::Serialize;
use serde_json::json;
use tokio::time::{sleep, sleep_until};

use super::people::{MERCHANTS_COUNT, fields, pools, send};
use crate::http_pool::{Pool, request_with};

/// Few beside the payments. The rush is one of phones, so it doesn't raise this.
pub const NOTES_PER_SECOND: u64 = 5;
/// Won.
pub const NOTE_AMOUNT: u64 = 10_000;
/// One of so many notes was copied, and two shops offer it at the same moment.
const COPIED_EVERY: u64 = 5;

/// The service's `Retry-After`.
pub const RETRY: Duration = Duration::from_secs(1);
/// For how long a redemption is still repeated after the last phase.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The classes of the shops' tally.
pub const CHECK: usize = 0;
pub const REDEMPTION: usize = 1;

/// A redemption's id, merchant and amount.
pub type Redemption = [u128; 3];

/// A note that a shop has tried to redeem.
pub struct Offer {
    note: u64,
    redemption: Redemption,
    /// What the shop was told. `None`: it has no result.
    is_paid: Option<bool>,
}

struct Shops<'a> {
    instances: Vec<Pool>,
    token: &'a str,
    tally: RefCell<Tally>,
    deadline: Instant,
}

/// Offers the notes with these codes. Returns the tally of all requests, with repetitions, and the offers in the notes'
/// order.
pub async fn trade(addresses: &[String], token: &str, codes: &[String], began: Instant) -> (Tally, Vec<Offer>) {
    let due = |note: u64| began + Duration::from_millis(1_000 * note / NOTES_PER_SECOND);
    let tally = RefCell::new(Tally::new(began));
    let deadline = due(codes.len() as u64) + DRAIN_TIMEOUT;
    let shops = Shops { instances: pools(addresses), token, tally, deadline };
    let mut offers = Vec::new();
    for (note, code) in (0u64..).zip(codes) {
        // Neighbouring numbers use different instances.
        for merchant in note..=note + u64::from(note.is_multiple_of(COPIED_EVERY)) {
            offers.push(shops.offer(note, code, merchant % MERCHANTS_COUNT + 1, due(note)));
        }
    }
    let offers = join_all(offers).await;
    (shops.tally.into_inner(), offers)
}

impl Shops<'_> {
    async fn offer(&self, note: u64, code: &str, merchant: u64, due: Instant) -> Offer {
        sleep_until(due.into()).await;
        let id = id().0;
        let fields = fields(self.token, format!("merchant:{merchant}"));
        let check = request_with("POST", "/v1/notes/check", &fields, &json!({"code": code}).to_string());
        self.call(CHECK, merchant, &check).await;
        let body = json!({"merchant": merchant.to_string(), "code": code}).to_string();
        let request = request_with("PUT", &format!("/v1/redemptions/{id}"), &fields, &body);
        let is_paid = loop {
            match self.call(REDEMPTION, merchant, &request).await {
                Some(status) => break Some(matches!(status, 200 | 201)),
                None if Instant::now() > self.deadline => break None,
                None => sleep(RETRY).await,
            }
        };
        Offer { note, redemption: [id, merchant.into(), NOTE_AMOUNT.into()], is_paid }
    }

    /// Returns the status of a final response.
    async fn call(&self, class: usize, merchant: u64, request: &str) -> Option<u16> {
        let due = Instant::now();
        let (status, outcome) = send(&self.instances, merchant, request, due).await;
        // Each note is genuine, so its check is never refused by the rules.
        let outcome = if class == CHECK && status == Some(422) { Outcome::failed("status 422") } else { outcome };
        let status = status.filter(|_| outcome == Outcome::Answered);
        self.tally.borrow_mut().record(class, due, due.elapsed(), outcome);
        status
    }
}

/// What shops were told, compared with the ledger.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Notes {
    pub sold: u64,
    /// Offered by two shops.
    pub copied: u64,
    /// Results of offers.
    pub paid: u64,
    pub refused: u64,
    pub unanswered: u64,
    /// Redemptions in the ledger beyond one for each note, or that no shop asked for.
    pub duplicated: u64,
    /// Results that the ledger contradicts: "paid" without a transfer; "refused" with one, or of an unused note.
    pub wrong: u64,
}

impl Notes {
    /// `made`: the redemptions in the ledger.
    pub fn compare(offers: &[Offer], made: &[Redemption]) -> Notes {
        let mut notes = Notes::default();
        let found = made.iter().collect::<HashSet<_>>();
        let is_made = |offer: &Offer| found.contains(&offer.redemption);
        notes.duplicated = made.len() as u64;
        for offers in offers.chunk_by(|one, other| one.note == other.note) {
            let is_used = offers.iter().any(is_made);
            notes.sold += 1;
            notes.copied += u64::from(offers.len() > 1);
            notes.duplicated -= u64::from(is_used);
            for offer in offers {
                let (count, is_wrong) = match offer.is_paid {
                    Some(true) => (&mut notes.paid, !is_made(offer)),
                    Some(false) => (&mut notes.refused, is_made(offer) || !is_used),
                    None => (&mut notes.unanswered, false),
                };
                *count += 1;
                notes.wrong += u64::from(is_wrong);
            }
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_that_is_paid_twice_lost_or_wrongly_refused_is_found() {
        let paid = Some(true);
        let refused = Some(false);
        let told = [(1, paid), (1, refused), (2, paid), (2, paid), (3, paid), (4, refused), (5, None)];
        let offers: Vec<Offer> =
            (0..).zip(told).map(|(id, (note, is_paid))| Offer { note, redemption: [id, 1, 10], is_paid }).collect();
        let notes = Notes::compare(&offers, &[0, 2, 3, 99].map(|id| [id, 1, 10]));
        assert_eq!(notes, Notes { sold: 5, copied: 2, paid: 4, refused: 2, unanswered: 1, duplicated: 2, wrong: 2 });
    }
}
