//! The body of a log entry: the requests of many clients, packed.
//!
//! ```text
//! body     header 16   { version u8 = 1, kind u8, zero u16, requests_count u32, time u64 }
//!          request 16  { operation u8, zero u8, author_bytes u16, events_count u32, texts_bytes u64 }
//!                      then its author's name, then its records and texts (`Packed`), or its steps (`batch/steps.rs`)
//!          request …
//! or       header 16, then an administrative action, a protobuf message
//! ```
//!
//! All integers are little-endian. Other nodes forward requests to the leader in the same form; the leader packs them
//! into the body of an entry, with a time, which then reaches every log and every replica unchanged. Requests stay
//! separate: a chain of linked events ends with its request.
//!
//! Invariants
//! * A body is parsed whole: every length is checked before the first record is read.
//! * The times of a body's requests follow from the body and the replica's last timestamp alone ([`Batch::stamped`]).
//!
//! Not here: what a record means (`ledger`), typed messages (`convert`).

mod packed;
mod replies;
mod steps;

use bytes::{BufMut, Bytes, BytesMut};
use jangbu_ledger::{Author, LEGS_MAX, Step};

pub use jangbu_ledger::EVENTS_MAX;
pub(crate) use packed::Packer;
pub use packed::{Packed, REQUEST_BYTES_MAX};
pub use replies::{EventResult, Exception, Replies, RepliesBuilder, ReplyView};

use crate::{Malformed, reader::Reader};

/// The size of a packed account or transfer.
pub const RECORD_BYTES: usize = 128;

/// The largest body. A peer message ([`crate::PEER_MESSAGE_BYTES_MAX`]) has space for two, each with its envelope.
pub const BODY_BYTES_MAX: usize = 31 * 1024 * 1024;

/// The largest administrative action.
pub const ADMIN_BYTES_MAX: usize = 64 * 1024;

/// The latest time of a body: the data model's own limit, 2^63 - 1. It keeps all arithmetic here from overflowing.
pub const TIME_MAX: u64 = jangbu_ledger::TIMESTAMP_MAX;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 16;
/// The offset of a body's kind.
const KIND_AT: usize = 1;

/// What a request creates. The number is the stored value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Operation {
    CreateAccounts = 1,
    CreateTransfers = 2,
    /// The request's events are steps of transactions.
    CreateSteps = 3,
}

impl Operation {
    /// Returns how much log time each event uses up. A step reserves a nanosecond for each leg that it may book.
    fn nanoseconds_per_event(self) -> u64 {
        match self {
            Operation::CreateAccounts | Operation::CreateTransfers => 1,
            Operation::CreateSteps => LEGS_MAX as u64,
        }
    }
}

/// What a body holds. The number is the stored value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// The body holds requests of clients.
    Batch = 1,
    /// An expiry entry has no requests. It expires the pending transfers that are due at the body's time.
    Expiry = 2,
    /// An administrative action (`cluster.v1.AdminCommand`) follows the header. This kind needs cluster version 2.
    Admin = 3,
    /// The body holds requests of clients that an operator has marked as skipped: they stopped every replica that
    /// executed them.
    Skipped = 4,
}

/// Packs requests into one body.
#[derive(Debug)]
pub struct BatchBuilder {
    body: BytesMut,
    requests_count: u32,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    pub fn new() -> Self {
        Self { body: BytesMut::zeroed(HEADER_BYTES), requests_count: 0 }
    }

    /// Returns the number of bytes that a request takes whose author, records and texts have this many bytes.
    pub const fn bytes_of(packed_bytes: usize) -> usize {
        HEADER_BYTES + packed_bytes
    }

    /// Adds one request without an author, for tests. A node calls [`Self::push_by`].
    pub fn push(&mut self, operation: Operation, packed: &Packed) {
        self.push_by(&Author::NONE, operation, packed);
    }

    /// Adds one request. The caller has checked that `packed` holds 1 to [`EVENTS_MAX`] events and that the body stays
    /// within [`BODY_BYTES_MAX`].
    pub fn push_by(&mut self, author: &Author, operation: Operation, packed: &Packed) {
        let events_count = match operation {
            Operation::CreateAccounts | Operation::CreateTransfers => {
                events_count(packed.records.len()).expect("the records were checked when they arrived")
            }
            Operation::CreateSteps => packed.steps_count(),
        };
        let name = author.as_str().as_bytes();
        let request_bytes = Self::bytes_of(name.len() + packed.bytes());
        assert!(self.bytes() + request_bytes <= BODY_BYTES_MAX, "a body stays within its limit");

        self.body.reserve(request_bytes);
        self.body.put_u8(operation as u8);
        self.body.put_u8(0);
        self.body.put_u16_le(name.len() as u16);
        self.body.put_u32_le(events_count);
        self.body.put_u64_le(packed.texts.len() as u64);
        self.body.put_slice(name);
        self.body.put_slice(&packed.records);
        self.body.put_slice(&packed.texts);
        self.requests_count += 1;
    }

    /// Returns the number of requests.
    pub fn len(&self) -> usize {
        self.requests_count as usize
    }

    pub fn is_empty(&self) -> bool {
        self.requests_count == 0
    }

    /// Returns the size of the body so far.
    pub fn bytes(&self) -> usize {
        self.body.len()
    }

    /// Returns the body. The leader sets `time`; a node that forwards requests to the leader passes 0.
    pub fn finish(mut self, time: u64) -> Bytes {
        write_header(&mut self.body, Kind::Batch, self.requests_count, time);
        self.body.freeze()
    }
}

/// Returns the body of an expiry entry, which expires the pending transfers due at `time`.
pub fn expiry(time: u64) -> Bytes {
    let mut body = BytesMut::zeroed(HEADER_BYTES);
    write_header(&mut body, Kind::Expiry, 0, time);
    body.freeze()
}

/// Returns the body of an administrative action, at `time`.
pub fn admin(command: &[u8], time: u64) -> Bytes {
    assert!(command.len() <= ADMIN_BYTES_MAX, "an administrative action stays within its limit");
    let mut body = BytesMut::zeroed(HEADER_BYTES);
    write_header(&mut body, Kind::Admin, 0, time);
    body.put_slice(command);
    body.freeze()
}

/// Returns a copy of `body` that is marked as skipped, or `None` unless its kind is [`Kind::Batch`]. The copy has the
/// same length, so that it can replace the original in the log.
pub fn skipped(body: &Bytes) -> Option<Bytes> {
    with_kind(body, Kind::Batch, Kind::Skipped)
}

/// Returns a copy of `body` as it was before it was marked as skipped, or `None` if it isn't marked.
pub fn unskipped(body: &Bytes) -> Option<Bytes> {
    with_kind(body, Kind::Skipped, Kind::Batch)
}

fn with_kind(body: &Bytes, from: Kind, to: Kind) -> Option<Bytes> {
    if body.get(KIND_AT) != Some(&(from as u8)) {
        return None;
    }
    let mut bytes = BytesMut::from(&body[..]);
    bytes[KIND_AT] = to as u8;
    Some(bytes.freeze())
}

fn write_header(body: &mut [u8], kind: Kind, requests_count: u32, time: u64) {
    assert!(time <= TIME_MAX, "the clock stays below 2^63 ns");
    let mut header = &mut body[..HEADER_BYTES];
    header.put_u8(VERSION);
    header.put_u8(kind as u8);
    header.put_u16_le(0);
    header.put_u32_le(requests_count);
    header.put_u64_le(time);
}

/// A parsed body. The records and texts of its requests are slices of it, and their steps are decoded.
#[derive(Debug, Clone)]
pub struct Batch {
    kind: Kind,
    time: u64,
    requests: Vec<RequestView>,
    /// The administrative action, which is empty unless the kind is `Admin`.
    admin: Bytes,
}

/// One client's request in a body.
#[derive(Debug, Clone)]
pub struct RequestView {
    pub author: Author,
    pub operation: Operation,
    pub events_count: u32,
    pub packed: Packed,
    /// The decoded and validated steps of `packed`. A request of accounts or transfers has none.
    pub steps: Vec<Step>,
}

impl RequestView {
    /// Creates a request without an author, from accounts or transfers that were checked.
    pub(crate) fn of_records(operation: Operation, events_count: u32, packed: Packed) -> RequestView {
        RequestView { author: Author::NONE, operation, events_count, packed, steps: Vec::new() }
    }
}

impl Batch {
    /// Parses a body, and checks all its lengths, texts and steps. Records and administrative actions are not decoded.
    pub fn parse(body: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body, "body");
        if reader.remaining() > BODY_BYTES_MAX {
            let reason = format!("is {} bytes long; at most {BODY_BYTES_MAX} are allowed", reader.remaining());
            return Err(Malformed::new("body", reason));
        }

        reader.expect(VERSION as u64, 1, "version")?;
        let kind = match reader.u8("kind")? {
            1 => Kind::Batch,
            2 => Kind::Expiry,
            3 => Kind::Admin,
            4 => Kind::Skipped,
            other => return Err(reader.malformed("kind", format!("unknown kind {other}"))),
        };
        reader.expect(0, 2, "reserved")?;
        let requests_count = reader.u32("requests_count")?;
        let time = reader.u64("time")?;
        if time > TIME_MAX {
            return Err(reader.malformed("time", "exceeds 2^63 - 1"));
        }
        match (kind, requests_count) {
            (Kind::Batch | Kind::Skipped, 0) => return Err(reader.malformed("requests_count", "is zero")),
            (Kind::Expiry | Kind::Admin, 1..) => {
                return Err(reader.malformed("requests_count", "must be zero when there are no requests"));
            }
            _ => {}
        }

        if kind == Kind::Admin {
            if !(1..=ADMIN_BYTES_MAX).contains(&reader.remaining()) {
                return Err(reader.malformed("admin", format!("is not between 1 and {ADMIN_BYTES_MAX} bytes")));
            }
            let admin = reader.take(reader.remaining(), "admin")?;
            return Ok(Self { kind, time, requests: Vec::new(), admin });
        }

        // The sender's count may be wrong: no more is allocated than the bytes can hold.
        let requests_max = reader.remaining() / BatchBuilder::bytes_of(RECORD_BYTES);
        let mut requests = Vec::with_capacity(requests_max.min(requests_count as usize));
        for _ in 0..requests_count {
            requests.push(read_request(&mut reader)?);
        }
        reader.end()?;
        Ok(Self { kind, time, requests, admin: Bytes::new() })
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the body's time in nanoseconds since the Unix epoch. It is 0 in a forwarded body.
    pub fn time(&self) -> u64 {
        self.time
    }

    /// Returns the encoded administrative action, which is empty in a body of another kind.
    pub fn admin(&self) -> &Bytes {
        &self.admin
    }

    pub fn requests(&self) -> impl ExactSizeIterator<Item = &RequestView> {
        self.requests.iter()
    }

    pub fn into_requests(self) -> impl ExactSizeIterator<Item = RequestView> {
        self.requests.into_iter()
    }

    pub fn events_count(&self) -> usize {
        self.requests.iter().map(|request| request.events_count as usize).sum()
    }

    /// Iterates over the requests, each with its log time, which is the time of its last event.
    ///
    /// The first event of the body happens at the body's time, or right after `last_timestamp` if that is later; the
    /// others follow, a nanosecond apart. So log time never goes back, whatever the clocks of the leaders say. A step
    /// takes [`LEGS_MAX`] nanoseconds, and the time of its request is the last nanosecond of the last step.
    pub fn stamped(&self, last_timestamp: u64) -> impl ExactSizeIterator<Item = (u64, &RequestView)> {
        let mut time = self.time.max(last_timestamp + 1) - 1;
        self.requests.iter().map(move |request| {
            time += request.events_count as u64 * request.operation.nanoseconds_per_event();
            (time, request)
        })
    }
}

/// Takes one request from the front of `reader`, and checks its lengths and texts.
fn read_request(reader: &mut Reader) -> Result<RequestView, Malformed> {
    let operation = match reader.u8("operation")? {
        1 => Operation::CreateAccounts,
        2 => Operation::CreateTransfers,
        3 => Operation::CreateSteps,
        other => return Err(reader.malformed("operation", format!("unknown operation {other}"))),
    };
    reader.expect(0, 1, "reserved")?;
    let author_bytes = usize::from(reader.u16("author_bytes")?);
    let events_count = reader.u32("events_count")?;
    let texts_bytes = usize::try_from(reader.u64("texts_bytes")?).unwrap_or(usize::MAX);
    if events_count == 0 || events_count as usize > EVENTS_MAX {
        return Err(reader.malformed("events_count", format!("{events_count} is not between 1 and {EVENTS_MAX}")));
    }
    let name = reader.take(author_bytes, "author")?;
    let author = Author::decode(&name).map_err(|invalid| reader.malformed("author", invalid.reason))?;
    if operation == Operation::CreateSteps {
        return read_steps(reader, author, events_count, texts_bytes);
    }

    let records = reader.take(events_count as usize * RECORD_BYTES, "records")?;
    let texts = reader.take(texts_bytes, "texts")?;
    let packed = Packed { records, texts };
    packed.check().map_err(|malformed| malformed.within("body"))?;
    Ok(RequestView { author, operation, events_count, packed, steps: Vec::new() })
}

/// Takes what follows the author of a request of steps, and checks each step.
fn read_steps(
    reader: &mut Reader,
    author: Author,
    events_count: u32,
    steps_bytes: usize,
) -> Result<RequestView, Malformed> {
    let packed = Packed { records: Bytes::new(), texts: reader.take(steps_bytes, "steps")? };
    let steps = packed.decode_steps().map_err(|malformed| malformed.within("body"))?;
    if steps.len() != events_count as usize {
        return Err(reader.malformed("events_count", format!("is {events_count}, but {} steps follow", steps.len())));
    }
    Ok(RequestView { author, operation: Operation::CreateSteps, events_count, packed, steps })
}

/// Returns the number of records in this many bytes. Fails, naming the field `records`, unless there are 1 to
/// [`EVENTS_MAX`] whole ones.
pub fn events_count(records_bytes: usize) -> Result<u32, Malformed> {
    if !records_bytes.is_multiple_of(RECORD_BYTES) {
        return Err(Malformed::new(
            "records",
            format!("{records_bytes} bytes are not a whole number of {RECORD_BYTES}-byte records"),
        ));
    }
    let count = records_bytes / RECORD_BYTES;
    if count == 0 || count > EVENTS_MAX {
        return Err(Malformed::new("records", format!("contains {count} elements; 1 to {EVENTS_MAX} are allowed")));
    }
    Ok(count as u32)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const CREATED: u32 = u32::MAX;

    fn records(events_count: usize) -> Bytes {
        (0..events_count * RECORD_BYTES).map(|at| at as u8).collect()
    }

    fn body(requests: &[(Operation, usize)], time: u64) -> Bytes {
        let mut builder = BatchBuilder::new();
        for (operation, events_count) in requests {
            builder.push(*operation, &Packed { records: records(*events_count), ..Packed::default() });
        }
        builder.finish(time)
    }

    fn operation() -> impl Strategy<Value = Operation> {
        prop_oneof![Just(Operation::CreateAccounts), Just(Operation::CreateTransfers)]
    }

    proptest! {
        #[test]
        fn the_requests_of_a_body_round_trip(requests in vec((operation(), 1usize..40), 1..20), time in 0..=TIME_MAX) {
            let body = body(&requests, time);
            let batch = Batch::parse(body).expect("it was built so");
            prop_assert_eq!((batch.kind(), batch.time()), (Kind::Batch, time));
            let found: Vec<_> = batch.requests().map(|request| (request.operation, request.packed.records.clone())).collect();
            let pushed: Vec<_> = requests.iter().map(|(operation, count)| (*operation, records(*count))).collect();
            prop_assert_eq!(found, pushed);
        }

        #[test]
        fn no_bytes_make_the_parsers_panic(bytes in vec(any::<u8>(), 0..400), version in any::<bool>()) {
            let mut bytes = bytes;
            if let (true, Some(first)) = (version, bytes.first_mut()) {
                *first = VERSION;
            }
            let _ = Batch::parse(bytes.clone().into());
            let _ = Replies::parse(bytes.into());
        }

        #[test]
        fn a_body_cut_off_anywhere_is_refused(cut in 0usize..(16 + 16 + 3 * RECORD_BYTES)) {
            let whole = body(&[(Operation::CreateTransfers, 3)], 1);
            prop_assert!(Batch::parse(whole.slice(..cut)).is_err());
        }

        #[test]
        fn the_results_of_replies_round_trip(
            requests in vec((EVENTS_MAX as u64..TIME_MAX, vec(prop_oneof![3 => Just(None), 1 => any::<(u32, u64)>().prop_map(Some)], 1..60)), 0..10)
        ) {
            let results: Vec<(u64, Vec<EventResult>)> = requests.into_iter().map(|(timestamp, drawn)| {
                let count = drawn.len() as u32;
                let created = |index| EventResult { status: CREATED, timestamp: timestamp - count as u64 + index as u64 + 1 };
                let result = |(index, drawn): (u32, Option<(u32, u64)>)| {
                    drawn.map_or(created(index), |(status, timestamp)| EventResult { status, timestamp })
                };
                (timestamp, (0..).zip(drawn).map(result).collect())
            }).collect();
            let mut builder = RepliesBuilder::new();
            for (timestamp, results) in &results {
                builder.push(*timestamp, results.iter().copied());
            }
            let replies = Replies::parse(builder.finish()).expect("they were built so");
            prop_assert_eq!(replies.len(), results.len());
            for (view, (timestamp, results)) in replies.iter().zip(&results) {
                prop_assert_eq!(view.timestamp, *timestamp);
                prop_assert_eq!(&view.results().collect::<Vec<_>>(), results);
            }
        }
    }

    #[test]
    fn an_event_created_at_its_own_time_costs_a_reply_no_bytes() {
        let mut builder = RepliesBuilder::new();
        let results =
            [993, 994, 995, 996, 997, 998, 999, 1_000].map(|timestamp| EventResult { status: CREATED, timestamp });
        builder.push(1_000, results.into_iter());
        assert_eq!(builder.finish().len(), 16);
    }

    #[test]
    fn the_layout_of_a_body_is_fixed() {
        let body = body(&[(Operation::CreateTransfers, 1)], 0x0102_0304_0506_0708);
        assert_eq!(body[..16], [1, 1, 0, 0, 1, 0, 0, 0, 8, 7, 6, 5, 4, 3, 2, 1]);
        assert_eq!(body[16..32], [2, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(body[32..], records(1));
        assert_eq!(expiry(5)[..], [1, 2, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn an_author_follows_its_header_and_is_checked() {
        let author = Author::new("token:a").unwrap();
        let mut builder = BatchBuilder::new();
        builder.push_by(&author, Operation::CreateTransfers, &Packed { records: records(1), ..Packed::default() });
        let body = builder.finish(1);
        assert_eq!(body[16..20], [2, 0, 7, 0]);
        assert_eq!(body[32..39], *b"token:a");
        assert_eq!(Batch::parse(body.clone()).unwrap().requests[0].author, author);

        assert_eq!(refused(&body[..35]), "body.author");
        for invalid_byte in [b'\n', 0xff] {
            let mut damaged = body.to_vec();
            damaged[32] = invalid_byte;
            assert_eq!(refused(&damaged), "body.author");
        }
    }

    #[test]
    fn skipped_requests_differ_from_the_original_in_one_byte() {
        let original = body(&[(Operation::CreateTransfers, 2)], 9);
        let marked = skipped(&original).expect("it has requests");
        assert_eq!((marked[1], &marked[2..]), (4, &original[2..]));
        let batch = Batch::parse(marked.clone()).expect("it is read like the original");
        assert_eq!((batch.kind(), batch.events_count()), (Kind::Skipped, 2));
        assert_eq!((unskipped(&marked), unskipped(&original)), (Some(original), None));
        assert_eq!([skipped(&marked), skipped(&expiry(5)), skipped(&admin(b"x", 5))], [None, None, None]);
    }

    #[test]
    fn requests_follow_each_other_a_nanosecond_per_event() {
        let batch =
            Batch::parse(body(&[(Operation::CreateTransfers, 3), (Operation::CreateTransfers, 1)], 100)).unwrap();
        let times = |last| batch.stamped(last).map(|(time, _)| time).collect::<Vec<_>>();
        assert_eq!(times(50), [102, 103], "the first event happens at the stamped time");
        assert_eq!(times(99), [102, 103]);
        assert_eq!(times(100), [103, 104], "log time neither goes back nor stands still");
        assert_eq!(times(500), [503, 504]);
    }

    fn refused(body: &[u8]) -> String {
        Batch::parse(Bytes::copy_from_slice(body)).expect_err("it must be refused").field
    }

    #[test]
    fn each_field_of_a_body_is_checked() {
        let good = body(&[(Operation::CreateTransfers, 2)], 9);
        let with = |at: usize, value: u8| {
            let mut body = good.to_vec();
            body[at] = value;
            body
        };
        assert_eq!(refused(&[]), "body.version");
        assert_eq!(refused(&with(0, 2)), "body.version");
        assert_eq!(refused(&with(1, 5)), "body.kind");
        assert_eq!(refused(&with(1, 3)), "body.requests_count", "an administrative action has no requests");
        assert_eq!(refused(&admin(b"x", 9)[..16]), "body.admin");
        assert_eq!(Batch::parse(admin(b"x", 9)).unwrap().admin()[..], b"x"[..]);
        assert_eq!(refused(&with(1, 2)), "body.requests_count", "an expiry entry has no requests");
        assert_eq!(refused(&with(2, 1)), "body.reserved");
        assert_eq!(refused(&with(4, 0)), "body.requests_count");
        assert_eq!(refused(&with(4, 2)), "body.operation", "a second request isn't there");
        assert_eq!(refused(&with(15, 0x80)), "body.time");
        assert_eq!(refused(&with(16, 0)), "body.operation");
        assert_eq!(refused(&with(17, 1)), "body.reserved");
        assert_eq!(refused(&with(20, 0)), "body.events_count");
        assert_eq!(refused(&with(21, 0x20)), "body.events_count", "8,194 events are too many");
        assert_eq!(refused(&with(20, 3)), "body.records");
        assert_eq!(refused(&with(20, 1)), "body", "there are extra bytes");
        assert_eq!(refused(&with(24, 1)), "body.texts");
        let with_text = |memo: u8| [with(24, 5), vec![1, 0, 0, 1, memo]].concat();
        assert_eq!(refused(&with_text(b'\n')), "body.texts[1].memo");
        let batch = Batch::parse(with_text(b'm').into()).unwrap();
        assert_eq!(batch.requests[0].packed.transfers().last().unwrap().text.memo(), "m");
        assert_eq!(refused(&vec![0; BODY_BYTES_MAX + 1]), "body");
    }

    #[test]
    fn exceptions_out_of_order_or_out_of_the_request_are_refused() {
        let exception = |index: u32| [index.to_le_bytes(), [1, 0, 0, 0], [9, 0, 0, 0], [0; 4]].concat();
        let view =
            |indexes: &[u32]| ReplyView::new(100, 4, indexes.iter().flat_map(|index| exception(*index)).collect());
        assert!(view(&[0, 1, 3]).is_ok());
        for indexes in [&[4][..], &[1, 1], &[2, 1]] {
            assert_eq!(view(indexes).unwrap_err().field, "exceptions");
        }
        assert_eq!(ReplyView::new(100, 4, Bytes::from_static(&[0; 15])).unwrap_err().field, "exceptions");
        assert_eq!(ReplyView::new(3, 4, Bytes::new()).unwrap_err().field, "timestamp");
        assert_eq!(ReplyView::new(3, 0, Bytes::new()).unwrap_err().field, "events_count");
    }
}
