//! Receipts (c2sp.org/tlog-proof): a record with its text, its inclusion proof, and a signed checkpoint.
//!
//! Invariants
//! * A receipt is issued only if it passes [`verify`].

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use jangbu_client::{ChangeEventsFilter, ClientError, EventsStart, TransferId};
use jangbu_program::{Failure, connection, failure::Kind};
use tokio::time::{Instant, sleep};

use crate::{
    log::{Log, Stored, alarm},
    note::{self, Policy, Signed},
    record::Record,
    replay::Source,
    tree::{self, Hash},
};

/// The pause between two reads of a checkpoint that doesn't cover an event yet.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a valid receipt proves.
pub(crate) struct Proven {
    pub(crate) number: u64,
    pub(crate) record: Record,
    pub(crate) checkpoint: Signed,
}

/// Checks that a receipt's checkpoint has the policy's signatures, and that its proof leads from its record to the
/// signed root. Needs neither the cluster nor the log.
pub(crate) fn verify(receipt: &[u8], policy: &Policy) -> Result<Proven, String> {
    // Mail or an editor may have changed the white space around the receipt and its lines, which isn't signed.
    let text = str::from_utf8(receipt).map_err(|_| MALFORMED)?;
    let lines: Vec<&str> = text.trim_ascii().lines().map(str::trim_ascii).collect();
    let text = lines.join("\n") + "\n";

    let (head, note) = text.split_once("\n\n").ok_or(MALFORMED)?;
    let extra = parse_extra(head).ok_or(MALFORMED)?;
    if Record::has_other_text(&extra) {
        return Err(
            "the receipt was altered: its reference, memo or leg doesn't match the hash in its record".to_owned()
        );
    }
    let Head { record, number, proof } = Head::parse(head, &extra).ok_or(MALFORMED)?;

    let checkpoint = policy.open(note.as_bytes())?;
    if tree::root_by_proof(&record.entry(), number, checkpoint.size, &proof) != Some(checkpoint.root) {
        return Err(NOT_INCLUDED.to_owned());
    }
    Ok(Proven { number, record, checkpoint })
}

const MALFORMED: &str = "the file isn't a receipt, or is damaged";
const NOT_INCLUDED: &str = "the receipt was altered or damaged: this transfer is not the one that the log signed \
     (the inclusion proof doesn't match the signed root)";

/// The part of a receipt before its checkpoint.
struct Head {
    record: Record,
    /// The event's number, which is the index of its leaf.
    number: u64,
    proof: Vec<Hash>,
}

impl Head {
    fn encode(&self) -> String {
        let extra = BASE64_STANDARD.encode(self.record.encode());
        let mut text = format!("c2sp.org/tlog-proof@v1\nextra {extra}\nindex {}", self.number);
        for hash in &self.proof {
            text.push('\n');
            text += &BASE64_STANDARD.encode(hash);
        }
        text
    }

    /// Accepts exactly what `encode` returns. `extra` is the result of `parse_extra` for the same text.
    fn parse(text: &str, extra: &[u8]) -> Option<Head> {
        let record = Record::decode(extra)?;
        let mut lines = text.split('\n').skip(2);
        let number = lines.next()?.strip_prefix("index ")?.parse().ok()?;
        let proof = lines.map(note::parse_hash).collect::<Option<Vec<Hash>>>()?;
        let head = Head { record, number, proof };
        if head.encode() == text { Some(head) } else { None }
    }
}

/// Decodes a head's line `extra`, which holds the encoded record with the transfer's text.
fn parse_extra(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text.split('\n').nth(1)?.strip_prefix("extra ")?).ok()
}

pub(crate) struct Issuer {
    pub(crate) source: Source,
    pub(crate) policy: Policy,
    /// The location of the checkpoint for the receipts: the log, or an auditor's output.
    pub(crate) signed: Log,
    /// How long to wait for a checkpoint that covers an event.
    pub(crate) wait: Duration,
}

impl Issuer {
    /// Returns the receipt of the event that recorded a transfer.
    pub(crate) async fn receipt(&self, id: TransferId) -> Result<Vec<u8>, Failure> {
        let Source { log, client, salts } = &self.source;
        let filter = ChangeEventsFilter { start: EventsStart::Transfer(id), limit: 1, ..ChangeEventsFilter::default() };
        let event = match client.get_change_events(&filter).await {
            // The cluster refuses to start at a transfer that doesn't exist.
            Err(ClientError::InvalidRequest(_)) => None,
            // The page also has the rest of the transfer's chain.
            page => page.map_err(connection::failure)?.value.events.into_iter().next(),
        };
        let event = event.ok_or_else(|| Failure::general(format!("transfer {id} not found")))?;

        let Stored { checkpoint: Signed { size, .. }, note } = self.checkpoint_with(event.number).await?;
        if let Some(own) = log.checkpoint_below(&self.policy, size).await? {
            return Err(log.behind(own.size, size));
        }

        let (tiles, edge) = tokio::try_join!(log.tiles_above(event.number, size), log.tiles_above(size, size))?;
        let proof = tree::prove(event.number, &tiles, &edge);
        let head = Head { record: salts.record(&event), number: event.number, proof };
        let receipt = [head.encode().as_bytes(), b"\n\n", &note].concat();

        let differs = |reason| alarm(format!("transfer {id}, event {}, isn't in the log: {reason}", event.number));
        verify(&receipt, &self.policy).map_err(differs)?;
        Ok(receipt)
    }

    /// Waits for a checkpoint that covers the event with this number.
    async fn checkpoint_with(&self, number: u64) -> Result<Stored, Failure> {
        let deadline = Instant::now() + self.wait;
        loop {
            if let Some(stored) = self.signed.checkpoint(&self.policy).await?
                && stored.checkpoint.size > number
            {
                return Ok(stored);
            }
            if Instant::now() >= deadline {
                let message = format!("{} has no checkpoint that covers event {number} yet", self.signed.location);
                let advice = "check that `write` and `audit` are running; then try again, or increase --wait";
                return Err(Failure::new(Kind::Unavailable, message).advise(advice));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
