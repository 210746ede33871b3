//! A hostile customer who copies paper notes, and the invariant `a_note_is_paid_once`.
//!
//! In most rounds, two sales counters race to sell the same notes. The customer offers a forgery of each note, and then
//! copies at all shops at once, while instances crash and the operator may cancel the note. Then each shop repeats its
//! request, and one shop gets another copy.
//!
//! Each note has an amount of its own. So the check finds its transfers without the service's derivation of ids.

use std::{ops::Range, time::Duration};

use futures_util::future::{join, join_all};
use jangbu_vouchers::{
    actor::Actor,
    chart::code,
    note::{Code, Serial, SigningKey},
    service::{Failure, NoteState},
};
use tokio::time::{sleep, timeout};

use super::{
    MERCHANTS, Platform, Service, memo,
    requests::{Response, response_of},
    responses::{Checked, require},
    retry,
};
use crate::{auditor::records::ChangeEvent, marks, random::Rng};

pub(super) const INVARIANT: &str = "a_note_is_paid_once";

/// This many rounds last about as long as the load of a random plan.
const ROUNDS_COUNT: u32 = 6;

/// Each shop has an instance, and the last instance is the operator's. The first instances also serve the counters.
const INSTANCES: Range<u64> = 21..25;
const COUNTERS_COUNT: u32 = 2;

/// The buyers' numbers are above the wallets of `races.rs` and `attacker.rs`.
const FIRST_BUYER: u128 = 3_000_000;

/// The amount of the first note, in won. Each further note is worth one won more.
const FIRST_AMOUNT: u32 = 10_000;

/// The share of the rounds whose notes are never sold.
const UNSOLD_PERCENT: u64 = 15;
/// The share of the notes that the operator cancels while the shops redeem them.
const CANCELLED_PERCENT: u64 = 30;
/// The share of the concurrent offers whose instance crashes.
const CRASHED_PERCENT: u64 = 25;

/// How long a shop waits for an instance that doesn't crash.
const OFFER_TIMEOUT: Duration = Duration::from_secs(5);

/// A note, with all responses about it.
pub(super) struct Note {
    serial: Serial,
    /// How many counters were told that they sold it.
    sales_count: usize,
    /// The response to its cancel.
    cancel: Option<NoteState>,
    offers: Vec<(Offer, Response)>,
}

/// A request to redeem a note.
#[derive(Debug, Clone, Copy)]
struct Offer {
    merchant: u128,
    id: u128,
    is_genuine: bool,
}

impl Offer {
    /// Returns whether this offer is genuine, and a redemption has its merchant and its id.
    fn is_paid_by(&self, redemption: &ChangeEvent) -> bool {
        self.is_genuine
            && redemption.credit_account.user_data_128 == self.merchant
            && memo(&redemption.transfer).redemption == self.id
    }
}

/// Returns the key that signs genuine notes.
pub(super) fn printer_key() -> SigningKey {
    SigningKey::parse(&"07".repeat(32)).expect("a key")
}

/// Runs the rounds, with two notes in each, unless the load ends first. Returns the notes for the final check.
pub(super) async fn run(platform: &Platform) -> Vec<Note> {
    let services: Vec<Service> = INSTANCES.map(|number| platform.service(number)).collect();
    let mut rng = Rng::new(platform.seed, "notes");
    let mut notes = Vec::new();
    for round in (0..ROUNDS_COUNT).take_while(|_| platform.is_running()) {
        let serials = [serial_of(2 * round), serial_of(2 * round + 1)];
        let is_unsold = rng.percent(UNSOLD_PERCENT);
        let sales_count = if is_unsold { 0 } else { race_to_sell(platform, &services, round, &serials).await };

        for serial in serials {
            let mut note = Note { serial, sales_count, cancel: None, offers: Vec::new() };
            note.offer_forgery(platform, &services[0]).await;
            note.offer_copies_at_once(platform, &services, &mut rng).await;
            note.offer_copies_again(platform, &services, &mut rng).await;
            notes.push(note);
        }
        sleep(Duration::from_millis(rng.below(2_000))).await;
    }
    notes
}

fn serial_of(number: u32) -> Serial {
    Serial::new("SIM", FIRST_AMOUNT + number, number).expect("a serial")
}

/// Lets all counters sell the same notes at once, each to a new buyer. Returns how many sales were confirmed.
async fn race_to_sell(platform: &Platform, services: &[Service], round: u32, serials: &[Serial]) -> usize {
    let mut sales = Vec::new();
    for counter in 0..COUNTERS_COUNT {
        let buyer = FIRST_BUYER + u128::from(round * COUNTERS_COUNT + counter);
        sales.push(sell(&services[counter as usize], buyer, serials));
    }

    let mut confirmed_count = 0;
    for sale in join_all(sales).await {
        let confirmation = expect_no_error(platform, sale);
        if confirmation.is_some() {
            confirmed_count += 1;
        }
    }
    confirmed_count
}

/// Returns the result of a sale or a cancel, if it succeeded. A failure that no request may cause is a violation.
fn expect_no_error<T>(platform: &Platform, result: Result<T, Failure>) -> Option<T> {
    let result = result.map_err(response_of);
    if let Err(Response::Broken(text)) = &result {
        platform.recorder.violation(INVARIANT, format!("a valid request failed: {text}"));
    }
    result.ok()
}

/// Sells notes, and retries until the outcome is known. The sale's id is the buyer's number.
pub(super) async fn sell(service: &Service, buyer: u128, serials: &[Serial]) -> Result<(), Failure> {
    retry(async || service.sell_notes(Actor::Operator, buyer, buyer, serials).await).await.map(drop)
}

/// Makes one attempt to redeem a note, as the offer's merchant.
async fn redeem(service: &Service, offer: Offer, code: &Code) -> Result<Response, Failure> {
    service.redeem(Actor::Merchant(offer.merchant), offer.id, offer.merchant, code).await?;
    Ok(Response::Done)
}

/// Returns the content of a note's QR code, signed with `key`.
pub(super) fn signed_code(platform: &Platform, key: &SigningKey, serial: Serial) -> Code {
    key.code(platform.scheme.ledger, serial).parse().expect("a code")
}

impl Note {
    /// Returns the offer of a genuine copy at a shop. All shops use the same id.
    fn copy_at(&self, merchant: u128) -> Offer {
        Offer { merchant, id: self.serial.0, is_genuine: true }
    }

    /// Offers the first shop a code that has the right serial, and is signed with the wrong key.
    async fn offer_forgery(&mut self, platform: &Platform, service: &Service) {
        let forger_key = SigningKey::parse(&"66".repeat(32)).expect("a key");
        let code = signed_code(platform, &forger_key, self.serial);
        let offer = Offer { is_genuine: false, ..self.copy_at(MERCHANTS[0]) };
        self.offer(platform, service, offer, &code).await;
    }

    /// Offers a copy at each shop at about the same time, by its QR code or by its short code. Meanwhile instances may
    /// crash, and the operator may cancel the note.
    async fn offer_copies_at_once(&mut self, platform: &Platform, services: &[Service], rng: &mut Rng) {
        let serial = self.serial;
        let signed = signed_code(platform, &printer_key(), serial);
        let short: Code = serial.short_code(&platform.chart()).parse().expect("a code");

        let mut sending = Vec::new();
        for (service, merchant) in services.iter().zip(MERCHANTS) {
            let offer = self.copy_at(merchant);
            let code = if rng.percent(50) { &signed } else { &short };
            let delay = Duration::from_millis(rng.below(30));
            let crashes = rng.percent(CRASHED_PERCENT);
            let lifetime = if crashes { Duration::from_millis(rng.below(60)) } else { OFFER_TIMEOUT };
            sending.push(async move {
                sleep(delay).await;
                let response = match timeout(lifetime, redeem(service, offer, code)).await {
                    Ok(result) => result.unwrap_or_else(response_of),
                    Err(_elapsed) => Response::Unknown,
                };
                (offer, response)
            });
        }

        let is_cancelled = rng.percent(CANCELLED_PERCENT);
        let cancel_delay_ms = if is_cancelled { rng.below(20) } else { 0 };
        let cancelling = async {
            if !is_cancelled {
                return None;
            }
            sleep(Duration::from_millis(cancel_delay_ms)).await;
            let operator = &services[MERCHANTS.len()];
            let result = retry(async || operator.cancel_note(serial).await).await;
            expect_no_error(platform, result)
        };

        let (offers, cancel) = join(join_all(sending), cancelling).await;
        self.offers.extend(offers);
        self.cancel = cancel;
    }

    /// Repeats the offer of each shop, and offers one shop a further copy under a new id, in a random order.
    async fn offer_copies_again(&mut self, platform: &Platform, services: &[Service], rng: &mut Rng) {
        let mut offers = MERCHANTS.map(|merchant| self.copy_at(merchant)).to_vec();
        let further_copy = self.copy_at(*rng.pick(&MERCHANTS));
        offers.push(Offer { id: further_copy.id + 1, ..further_copy });
        rng.shuffle(&mut offers);

        let code = signed_code(platform, &printer_key(), self.serial);
        for offer in offers {
            let service = rng.pick(services);
            self.offer(platform, service, offer, &code).await;
        }
    }

    /// Retries an offer until its outcome is known, and records the response.
    async fn offer(&mut self, platform: &Platform, service: &Service, offer: Offer, code: &Code) {
        let response = retry(async || redeem(service, offer, code).await).await.unwrap_or_else(response_of);
        platform.recorder.line("vouchers", "answered", format!("note {}, {offer:?} -> {response:?}", self.serial));
        if response == Response::Refused("note_redeemed") {
            platform.recorder.mark(&marks::COPY_REFUSED);
        }
        self.offers.push((offer, response));
    }

    /// Describes what is wrong with the note's transfers, or with a response about it.
    pub(super) fn check(&self, events: &[ChangeEvent]) -> Option<String> {
        let why = self.compare(events).err()?;
        Some(format!("{why}: note {}, {:?}", self.serial, self.offers))
    }

    /// Checks that the note was sold at most once and ended at most once, and that all responses agree with the ledger.
    fn compare(&self, events: &[ChangeEvent]) -> Checked {
        let sales_count = events.iter().filter(|event| self.is_sold_by(event)).count();
        let ends: Vec<&ChangeEvent> = events.iter().filter(|event| self.is_ended_by(event)).collect();
        require(sales_count <= 1 && sales_count == self.sales_count, "it wasn't sold as the counters were told")?;
        require(ends.len() <= sales_count, "its money was moved twice, or without a sale")?;

        let redemption = ends.first().copied().filter(|end| end.transfer.code == code::REDEMPTION);
        if let Some(redemption) = redemption {
            let was_requested = self.offers.iter().any(|(offer, _)| offer.is_paid_by(redemption));
            require(was_requested, "no request caused its payment")?;
        }

        if let Some(reported) = self.cancel {
            let state = if redemption.is_some() { NoteState::Redeemed } else { NoteState::Cancelled };
            let is_still_valid = ends.len() < sales_count;
            require(reported == state && !is_still_valid, "the response to its cancel is false")?;
        }

        for (offer, response) in &self.offers {
            self.check_response(offer, response, redemption)?;
        }
        Ok(())
    }

    /// Checks the response to one offer. `redemption` is the transfer that paid the note to a shop, if there is one.
    fn check_response(&self, offer: &Offer, response: &Response, redemption: Option<&ChangeEvent>) -> Checked {
        if !offer.is_genuine {
            return require(*response == Response::Refused("note_not_genuine"), "a forgery wasn't refused");
        }
        let is_redeemed = redemption.is_some();
        let is_paid = redemption.is_some_and(|redemption| offer.is_paid_by(redemption));
        match response {
            Response::Unknown => Ok(()),
            Response::Done => require(is_paid, "a shop was told that it is paid, and isn't"),
            Response::Refused("note_not_genuine") => Err("it was taken for a forgery"),
            Response::Refused("note_redeemed") => require(is_redeemed && !is_paid, "no other shop was paid"),
            Response::Refused("note_cancelled") => require(self.cancel.is_some() && !is_redeemed, "it isn't cancelled"),
            Response::Refused("note_unsold") => require(self.sales_count == 0, "it was taken for unsold"),
            _ => Err("a valid request failed"),
        }
    }

    fn is_sold_by(&self, event: &ChangeEvent) -> bool {
        event.transfer.code == code::NOTE && event.transfer.amount == self.serial.amount()
    }

    /// Returns whether the event redeems, cancels or expires this note, which its amount identifies.
    fn is_ended_by(&self, event: &ChangeEvent) -> bool {
        let ends_a_note = matches!(event.transfer.code, code::REDEMPTION | code::NOTE_CANCELLED | code::NOTE_EXPIRED);
        ends_a_note && event.transfer.amount == self.serial.amount()
    }
}
