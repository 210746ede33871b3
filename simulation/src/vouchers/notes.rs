//! A hostile customer who copies paper notes, and the invariant `a_note_is_paid_once`.
//!
//! In each round two counters mostly race to sell the same notes. The customer offers a forgery of each, and then
//! copies at all shops at once, while instances end and the operator may cancel the note. Then each shop repeats its
//! request, and one gets another copy.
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
    MERCHANTS, Platform, Service, repeat,
    requests::{Response, response_of},
    responses::{Checked, require},
};
use crate::{auditor::records::ChangeEvent, marks, random::Rng};

/// Each sale has a reference of its own, and the auditor has `Text::LONGEST` of them.
const ROUNDS_COUNT: u32 = 6;
/// One for each shop, and the last for the operator's cancels. The first two also serve the counters.
const INSTANCES: Range<u64> = 21..25;
/// Above the wallets of the other workloads.
const FIRST_BUYER: u128 = 3_000_000;

/// All that was said about a note.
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

pub(super) fn printer() -> SigningKey {
    SigningKey::parse(&"07".repeat(32)).expect("a key")
}

/// Plays the rounds, unless the load ends before.
pub(super) async fn run(platform: &Platform) -> Vec<Note> {
    let services: Vec<Service> = INSTANCES.map(|number| platform.service(number)).collect();
    let (mut rng, mut notes) = (Rng::new(platform.seed, "notes"), Vec::new());
    for round in (0..ROUNDS_COUNT).take_while(|_| platform.is_running()) {
        let serials = [2 * round, 2 * round + 1].map(|it| Serial::new("SIM", 10_000 + it, it).expect("a serial"));
        let counters_count = if rng.percent(15) { 0 } else { 2 };
        let buyers = services[..counters_count].iter().zip((FIRST_BUYER + u128::from(2 * round))..);
        let sales = join_all(buyers.map(|(service, buyer)| sell(service, buyer, &serials))).await;
        let sales_count = sales.into_iter().filter_map(|sale| expect_no_error(platform, sale)).count();
        for serial in serials {
            let mut note = Note { serial, sales_count, cancel: None, offers: Vec::new() };
            note.copy(platform, &services, &mut rng).await;
            notes.push(note);
        }
        sleep(Duration::from_millis(rng.below(2_000))).await;
    }
    notes
}

/// Returns the result of a sale or a cancel. It may be refused; another failure is a violation.
fn expect_no_error<T>(platform: &Platform, result: Result<T, Failure>) -> Option<T> {
    let result = result.map_err(response_of);
    if let Err(Response::Broken(text)) = &result {
        platform.recorder.violation("a_note_is_paid_once", format!("a valid request failed: {text}"));
    }
    result.ok()
}

/// The id of a sale is its buyer's number, which `payouts.rs` relies on.
pub(super) async fn sell(service: &Service, buyer: u128, serials: &[Serial]) -> Result<(), Failure> {
    repeat(async || service.sell_notes(Actor::Operator, buyer, buyer, serials).await).await.map(drop)
}

async fn redeem(service: &Service, offer: Offer, code: &Code) -> Result<Response, Failure> {
    service.redeem(Actor::Merchant(offer.merchant), offer.id, offer.merchant, code).await.map(|_| Response::Done)
}

impl Note {
    async fn copy(&mut self, platform: &Platform, services: &[Service], rng: &mut Rng) {
        let (serial, ledger) = (self.serial, platform.scheme.ledger);
        let forger = SigningKey::parse(&"66".repeat(32)).expect("a key");
        let [signed, short, forged] =
            [printer().code(ledger, serial), serial.short_code(&platform.chart()), forger.code(ledger, serial)]
                .map(|text| text.parse::<Code>().expect("a code"));
        // All shops use the same id.
        let copy_at = |merchant| Offer { merchant, id: serial.0, is_genuine: true };
        self.offer(platform, &services[0], Offer { is_genuine: false, ..copy_at(MERCHANTS[0]) }, &forged).await;

        let mut sending = Vec::new();
        for (service, offer) in services.iter().zip(MERCHANTS.map(copy_at)) {
            let code = if rng.percent(50) { &signed } else { &short };
            let delay = Duration::from_millis(rng.below(30));
            let lifetime = Duration::from_millis(if rng.percent(25) { rng.below(60) } else { 5_000 });
            sending.push(async move {
                sleep(delay).await;
                let response = timeout(lifetime, redeem(service, offer, code)).await;
                (offer, response.unwrap_or(Ok(Response::Unknown)).unwrap_or_else(response_of))
            });
        }
        let cancel_after = rng.percent(30).then(|| Duration::from_millis(rng.below(20)));
        let cancel = async {
            sleep(cancel_after?).await;
            expect_no_error(platform, repeat(async || services[MERCHANTS.len()].cancel_note(serial).await).await)
        };
        let (offers, cancel) = join(join_all(sending), cancel).await;
        self.offers.extend(offers);
        self.cancel = cancel;

        let mut again = MERCHANTS.map(copy_at).to_vec();
        again.push(Offer { id: serial.0 + 1, ..copy_at(*rng.pick(&MERCHANTS)) });
        rng.shuffle(&mut again);
        for offer in again {
            self.offer(platform, rng.pick(services), offer, &signed).await;
        }
    }

    /// Repeats an offer until its outcome is known.
    async fn offer(&mut self, platform: &Platform, service: &Service, offer: Offer, code: &Code) {
        let response = repeat(async || redeem(service, offer, code).await).await.unwrap_or_else(response_of);
        platform.recorder.line("vouchers", "answered", format!("note {}, {offer:?} -> {response:?}", self.serial));
        if response == Response::Refused("note_redeemed") {
            platform.recorder.mark(&marks::COPY_REFUSED);
        }
        self.offers.push((offer, response));
    }

    /// Describes what is wrong with the note's transfers, or with a response about it.
    pub(super) fn check(&self, events: &[ChangeEvent]) -> Option<String> {
        self.compare(events).err().map(|why| format!("{why}: note {}, {:?}", self.serial, self.offers))
    }

    fn compare(&self, events: &[ChangeEvent]) -> Checked {
        let is_sale = |it: &&ChangeEvent| (it.transfer.code, it.transfer.user_data_128) == (code::NOTE, self.serial.0);
        let is_end = |it: &&ChangeEvent| {
            [code::REDEMPTION, code::NOTE_CANCELLED, code::NOTE_EXPIRED].contains(&it.transfer.code)
                && it.transfer.amount == self.serial.amount()
        };
        let (sales_count, ends) = (events.iter().filter(is_sale).count(), Vec::from_iter(events.iter().filter(is_end)));
        require(sales_count <= 1 && sales_count == self.sales_count, "it wasn't sold as the counters were told")?;
        require(ends.len() <= sales_count, "its money was moved twice, or without a sale")?;
        let redemption = ends.first().filter(|end| end.transfer.code == code::REDEMPTION);
        let paid = redemption.map(|it| (it.credit_account.user_data_128, it.transfer.user_data_128));
        let is_paid = |offer: &Offer| offer.is_genuine && paid == Some((offer.merchant, offer.id));
        require(
            paid.is_some() == self.offers.iter().any(|(offer, _)| is_paid(offer)),
            "no request caused its payment",
        )?;
        let state = if paid.is_some() { NoteState::Redeemed } else { NoteState::Cancelled };
        let is_true = |told: NoteState| told == state && ends.len() == sales_count;
        require(self.cancel.is_none_or(is_true), "the response to its cancel is false")?;
        self.offers.iter().try_for_each(|(offer, response)| match response {
            Response::Refused("note_not_genuine") => require(!offer.is_genuine, "it was taken for a forgery"),
            _ if !offer.is_genuine => Err("a forgery wasn't refused"),
            Response::Unknown => Ok(()),
            Response::Done => require(is_paid(offer), "a shop was told that it is paid, and isn't"),
            Response::Refused("note_redeemed") => require(paid.is_some() && !is_paid(offer), "no other shop was paid"),
            Response::Refused("note_cancelled") => {
                require(self.cancel.is_some() && paid.is_none(), "it isn't cancelled")
            }
            Response::Refused("note_unsold") => require(sales_count == 0, "it was taken for unsold"),
            _ => Err("a valid request failed"),
        })
    }
}
