//! Parses the JSON of accounts, transfers and lists of ids into packed records.
//!
//! The parser consists of serde visitors, and builds no tree of the JSON. serde's errors can't carry the path of a
//! field. So a visitor stores its error in a `Refusal`, and returns a serde error only to end the parsing.

use std::{cell::Cell, fmt, marker::PhantomData};

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, SharedFields, Text, Transfer, TransferFlags, TransferId,
};
use serde::{
    Deserialize, Deserializer,
    de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor},
};

use super::value::{Value, shortened};
use crate::{
    Malformed,
    batch::{EVENTS_MAX, Operation, Packer},
    convert::{check_amount_set, check_times},
    request::PackedRequest,
};

/// The fields of an account in a request. The ledger maintains the others.
pub const ACCOUNT_FIELDS: &[&str] = &[
    "id",
    "user_data_128",
    "user_data_64",
    "user_data_32",
    "ledger",
    "code",
    "flags",
    "timestamp",
    "reference",
    "memo",
];

/// The fields of a transfer in a request.
pub const TRANSFER_FIELDS: &[&str] = &[
    "id",
    "debit_account_id",
    "credit_account_id",
    "amount",
    "pending_id",
    "original_id",
    "limit",
    "closed_until",
    "effective_at",
    "user_data_128",
    "user_data_64",
    "user_data_32",
    "timeout",
    "ledger",
    "code",
    "flags",
    "timestamp",
    "reference",
    "memo",
];

/// Reads `{"accounts": […]}`, with 1 to [`EVENTS_MAX`] accounts.
pub fn read_accounts(body: &[u8]) -> Result<PackedRequest, Malformed> {
    pack(Operation::CreateAccounts, &read_list::<Account>(body, "accounts")?)
}

/// Reads `{"transfers": […]}`, with 1 to [`EVENTS_MAX`] transfers.
pub fn read_transfers(body: &[u8]) -> Result<PackedRequest, Malformed> {
    pack(Operation::CreateTransfers, &read_list::<TransferEvent>(body, "transfers")?)
}

/// Reads one account. Its id is given beside the body, which may repeat it.
pub fn read_account(body: &[u8], id: u128) -> Result<PackedRequest, Malformed> {
    let mut account: Account = read_item(body)?;
    check_id(account.id.0, id)?;
    account.id = AccountId(id);
    pack(Operation::CreateAccounts, &[account])
}

/// Reads one transfer. Its id is given beside the body, which may repeat it.
pub fn read_transfer(body: &[u8], id: u128) -> Result<PackedRequest, Malformed> {
    let mut event: TransferEvent = read_item(body)?;
    check_id(event.transfer.id.0, id)?;
    event.transfer.id = TransferId(id);
    pack(Operation::CreateTransfers, &[event])
}

/// Reads `{"ids": […]}`, with 1 to [`EVENTS_MAX`] ids.
pub fn read_ids(body: &[u8]) -> Result<Vec<u128>, Malformed> {
    Ok(read_list::<Id>(body, "ids")?.into_iter().map(|Id(id)| id).collect())
}

/// Refuses an id in the body that differs from the id in the URL. A body without an id has the id 0.
fn check_id(in_body: u128, id: u128) -> Result<(), Malformed> {
    if in_body != 0 && in_body != id {
        return Err(Malformed::new("id", format!("{in_body} doesn't match the id in the URL, {id}")));
    }
    Ok(())
}

fn pack<R: Record>(operation: Operation, events: &[R]) -> Result<PackedRequest, Malformed> {
    let mut packer = Packer::with_capacity(events.len());
    for event in events {
        event.pack(&mut packer);
    }
    PackedRequest::new(operation, packer.finish())
}

/// An event that is read field by field.
trait Record: Default {
    /// Sets one field, or returns what is wrong with its name or value. A field that is never set stays zero.
    fn set(&mut self, field: &str, value: &Value<'_>) -> Result<(), String>;
    /// Completes the event after its last field, and checks what depends on several fields.
    fn finish(&mut self) -> Result<(), Malformed>;
    fn pack(&self, packer: &mut Packer);
}

impl Record for Account {
    fn set(&mut self, field: &str, value: &Value<'_>) -> Result<(), String> {
        match field {
            "id" => self.id = AccountId(value.id()?),
            "user_data_128" => self.user_data_128 = value.id()?,
            "user_data_64" => self.user_data_64 = value.decimal_string()?,
            "user_data_32" => self.user_data_32 = value.number()?,
            "ledger" => self.ledger = value.number()?,
            "code" => self.code = value.number()?,
            "flags" => self.flags = value.flags(&AccountFlags::NAMES)?,
            "timestamp" => self.timestamp = value.decimal_string()?,
            "reference" => self.text = new_text(value.text()?, self.text.memo())?,
            "memo" => self.text = new_text(self.text.reference(), value.text()?)?,
            _ => return Err(unknown(ACCOUNT_FIELDS)),
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), Malformed> {
        Ok(())
    }

    fn pack(&self, packer: &mut Packer) {
        self.encode(packer.push(&self.text));
    }
}

/// A transfer while its fields are being read.
#[derive(Default)]
struct TransferEvent {
    transfer: Transfer,
    has_amount: bool,
    /// These fields are stored last, because their places depend on the flags.
    shared: SharedFields,
}

impl Record for TransferEvent {
    fn set(&mut self, field: &str, value: &Value<'_>) -> Result<(), String> {
        let transfer = &mut self.transfer;
        match field {
            "id" => transfer.id = TransferId(value.id()?),
            "debit_account_id" => transfer.debit_account_id = AccountId(value.id()?),
            "credit_account_id" => transfer.credit_account_id = AccountId(value.id()?),
            "amount" => {
                transfer.amount = Amount(value.decimal_string()?);
                self.has_amount = true;
            }
            "pending_id" => self.shared.pending_id = TransferId(value.id()?),
            "original_id" => self.shared.original_id = TransferId(value.id()?),
            "limit" => self.shared.limit = Some(Amount(value.decimal_string()?)),
            "user_data_128" => self.shared.user_data_128 = value.id()?,
            "user_data_64" => self.shared.user_data_64 = value.decimal_string()?,
            "user_data_32" => transfer.user_data_32 = value.number()?,
            "timeout" => transfer.timeout = value.number()?,
            "ledger" => transfer.ledger = value.number()?,
            "code" => transfer.code = value.number()?,
            "flags" => transfer.flags = value.flags(&TransferFlags::NAMES)?,
            "timestamp" => transfer.timestamp = value.decimal_string()?,
            "reference" => transfer.text = new_text(value.text()?, transfer.text.memo())?,
            "memo" => transfer.text = new_text(transfer.text.reference(), value.text()?)?,
            "closed_until" => self.shared.closed_until = Some(value.time()?),
            "effective_at" => self.shared.effective_at = Some(value.time()?),
            _ => return Err(unknown(TRANSFER_FIELDS)),
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), Malformed> {
        self.transfer.set_shared_fields(self.shared)?;
        check_times(&self.transfer)?;
        check_amount_set(self.transfer.flags, self.has_amount)
    }

    fn pack(&self, packer: &mut Packer) {
        self.transfer.encode(packer.push(&self.transfer.text));
    }
}

/// Creates a text. The error leaves the field out, because the caller adds the field's path.
fn new_text(reference: &str, memo: &str) -> Result<Text, String> {
    Text::new(reference, memo).map_err(|invalid| invalid.reason.to_owned())
}

pub(super) fn unknown(fields: &[&str]) -> String {
    format!("is not recognised; valid fields are {}", fields.join(", "))
}

/// Holds the error of a refused field, with its path, while serde returns from the parsing.
#[derive(Default)]
pub(super) struct Refusal(Cell<Option<Malformed>>);

impl Refusal {
    /// Stores the error, and returns a serde error that ends the parsing.
    pub(super) fn raise<E: de::Error>(&self, malformed: Malformed) -> E {
        self.0.set(Some(malformed));
        E::custom("refused")
    }

    /// Extends the path of a refused field by the element that holds it.
    fn within(&self, list: &str, index: usize) {
        let extended = self.0.take().map(|malformed| malformed.within(&format!("{list}[{index}]")));
        self.0.set(extended);
    }
}

/// An element of a list, or a whole body: an account, a transfer, a step or an id. `C` is the context that the
/// elements of a list share.
pub(super) trait Item<C = ()>: Sized {
    /// The most elements of one list.
    const COUNT_MAX: usize = EVENTS_MAX;

    fn read<'de, D: Deserializer<'de>>(json: D, refusal: &Refusal, context: &mut C) -> Result<Self, D::Error>;
}

struct Id(u128);

impl Item for Id {
    fn read<'de, D: Deserializer<'de>>(json: D, refusal: &Refusal, _context: &mut ()) -> Result<Self, D::Error> {
        let id = Value::deserialize(json)?.id();
        id.map(Id).map_err(|reason| refusal.raise(Malformed::new("", reason)))
    }
}

impl<R: Record> Item for R {
    fn read<'de, D: Deserializer<'de>>(json: D, refusal: &Refusal, _context: &mut ()) -> Result<Self, D::Error> {
        json.deserialize_map(RecordVisitor { refusal, record: PhantomData })
    }
}

/// Reads an object as an account or a transfer. Refuses unknown and repeated fields.
struct RecordVisitor<'r, R> {
    refusal: &'r Refusal,
    record: PhantomData<R>,
}

impl<'de, R: Record> Visitor<'de> for RecordVisitor<'_, R> {
    type Value = R;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<R, A::Error> {
        let refuse = |field: &str, reason| self.refusal.raise(Malformed::new(shortened(field), reason));
        let mut record = R::default();
        let mut seen = Vec::new();
        while let Some(Value::Text(field)) = fields.next_key()? {
            if seen.contains(&field) {
                return Err(refuse(&field, "is specified more than once".to_owned()));
            }
            let value: Value<'de> = fields.next_value()?;
            record.set(&field, &value).map_err(|reason| refuse(&field, reason))?;
            seen.push(field);
        }
        record.finish().map_err(|malformed| self.refusal.raise::<A::Error>(malformed))?;
        Ok(record)
    }
}

/// Reads an object whose only field is a list.
struct BodyVisitor<'r, T, C> {
    list: &'static str,
    refusal: &'r Refusal,
    context: &'r mut C,
    items: PhantomData<T>,
}

impl<'de, T: Item<C>, C> Visitor<'de> for BodyVisitor<'_, T, C> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object with the list `{}`", self.list)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Vec<T>, A::Error> {
        let Self { list, refusal, context, .. } = self;
        let mut items = None;
        while let Some(Value::Text(field)) = fields.next_key()? {
            if field != list {
                return Err(refusal.raise(Malformed::new(shortened(&field), unknown(&[list]))));
            }
            if items.is_some() {
                return Err(refusal.raise(Malformed::new(list, "is specified more than once")));
            }
            items =
                Some(fields.next_value_seed(ListSeed { list, refusal, context: &mut *context, items: PhantomData })?);
        }
        let items: Vec<T> = items.unwrap_or_default();
        if items.is_empty() {
            return Err(
                refusal.raise(Malformed::new(list, format!("is empty; 1 to {} elements are allowed", T::COUNT_MAX)))
            );
        }
        Ok(items)
    }
}

/// Reads a list of at most [`Item::COUNT_MAX`] items, and adds an item's index to the path of its error.
struct ListSeed<'r, T, C> {
    list: &'static str,
    refusal: &'r Refusal,
    context: &'r mut C,
    items: PhantomData<T>,
}

impl<'de, T: Item<C>, C> DeserializeSeed<'de> for ListSeed<'_, T, C> {
    type Value = Vec<T>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Vec<T>, D::Error> {
        json.deserialize_seq(self)
    }
}

impl<'de, T: Item<C>, C> Visitor<'de> for ListSeed<'_, T, C> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list in `{}`", self.list)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<T>, A::Error> {
        let Self { list, refusal, context, .. } = self;
        let mut items = Vec::new();
        loop {
            let item = elements.next_element_seed(ItemSeed { refusal, context: &mut *context, item: PhantomData });
            if item.is_err() {
                refusal.within(list, items.len());
            }
            match item? {
                None => return Ok(items),
                Some(_) if items.len() == T::COUNT_MAX => {
                    let reason = format!("contains more than {} elements", T::COUNT_MAX);
                    return Err(refusal.raise(Malformed::new(list, reason)));
                }
                Some(item) => items.push(item),
            }
        }
    }
}

/// Reads one element of a list.
struct ItemSeed<'r, T, C> {
    refusal: &'r Refusal,
    context: &'r mut C,
    item: PhantomData<T>,
}

impl<'de, T: Item<C>, C> DeserializeSeed<'de> for ItemSeed<'_, T, C> {
    type Value = T;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<T, D::Error> {
        T::read(json, self.refusal, self.context)
    }
}

fn read_item<T: Item>(body: &[u8]) -> Result<T, Malformed> {
    read(body, |json, refusal| T::read(json, refusal, &mut ()))
}

fn read_list<T: Item>(body: &[u8], list: &'static str) -> Result<Vec<T>, Malformed> {
    read_list_with(body, list, &mut ())
}

pub(super) fn read_list_with<T: Item<C>, C>(
    body: &[u8],
    list: &'static str,
    context: &mut C,
) -> Result<Vec<T>, Malformed> {
    read(body, |json, refusal| json.deserialize_map(BodyVisitor { list, refusal, context, items: PhantomData }))
}

type Json<'de> = serde_json::Deserializer<serde_json::de::SliceRead<'de>>;

/// Parses the whole of `body` with `read`. The error is that of a refused field if there is one, and otherwise serde's.
pub(super) fn read<'de, T>(
    body: &'de [u8],
    read: impl FnOnce(&mut Json<'de>, &Refusal) -> serde_json::Result<T>,
) -> Result<T, Malformed> {
    let refusal = Refusal::default();
    let mut json = Json::from_slice(body);
    let value = read(&mut json, &refusal).and_then(|value| json.end().map(|()| value));
    value.map_err(|error| {
        if let Some(malformed) = refusal.0.take() {
            return malformed;
        }
        // serde's message is cut off, because it repeats a misplaced string, however long that is.
        Malformed::new("body", format!("does not match this endpoint's JSON schema: {:.200}", error.to_string()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{AccountView, TransferView};

    const PAYMENT: &str =
        r#""debit_account_id": "1", "credit_account_id": "0x2", "amount": "100", "ledger": 700, "code": 1"#;

    fn one(fields: &str) -> Result<Transfer, Malformed> {
        let request = read_transfer(format!("{{{fields}}}").as_bytes(), 7)?;
        Ok(Vec::from_iter(request.packed.transfers()).remove(0))
    }

    /// The field that a refusal names.
    fn refused<T>(read: Result<T, Malformed>) -> String {
        read.err().expect("it is refused").field
    }

    #[test]
    fn a_transfer_is_read_as_it_is_written() {
        let transfer = Transfer {
            id: TransferId(7),
            debit_account_id: AccountId(u128::MAX - 1),
            credit_account_id: AccountId(2),
            amount: Amount(u128::MAX),
            pending_id: TransferId(4),
            user_data_128: 5,
            user_data_64: u64::MAX,
            user_data_32: u32::MAX,
            timeout: 8,
            ledger: 9,
            code: u16::MAX,
            flags: TransferFlags::ALL.without(TransferFlags::BACKDATED),
            timestamp: 11,
            text: Text::new("A-17", "\"사과\" \\").unwrap(),
        };
        let json = serde_json::to_string(&TransferView::from(&transfer)).unwrap();
        let request = read_transfer(json.as_bytes(), 7).unwrap();
        assert_eq!(request.packed.transfers().next(), Some(transfer));
        let written: serde_json::Map<String, serde_json::Value> = serde_json::from_str(&json).unwrap();
        assert!(written.keys().all(|field| TRANSFER_FIELDS.contains(&field.as_str())));
        assert_eq!(written.len(), TRANSFER_FIELDS.len() - 1, "all but `effective_at`");
    }

    #[test]
    fn an_effective_time_backdates_a_transfer_and_is_written_back() {
        let transfer = one(&format!(r#"{PAYMENT}, "effective_at": "2001-09-09T01:46:40Z""#)).unwrap();
        assert_eq!(transfer.backdated_to(), Some(1_000_000_000_000_000_000));

        let view = TransferView::from(&transfer);
        assert_eq!(view.effective_at.as_deref(), Some("1000000000000000000"));
        assert_eq!((view.user_data_64.as_str(), &view.flags[..]), ("0", &["backdated"][..]));
        let json = serde_json::to_string(&view).unwrap();
        assert_eq!(read_transfer(json.as_bytes(), 7).unwrap().packed.transfers().next(), Some(transfer));
    }

    #[test]
    fn an_account_is_read_without_what_the_ledger_maintains() {
        let body = br#"{"accounts": [{"id": "1", "ledger": 700, "code": 3, "flags": ["history", "closed"],
            "user_data_128": "00000000-0000-0000-0000-000000000004", "user_data_64": "5", "user_data_32": 6}]}"#;
        let flags = AccountFlags::HISTORY.with(AccountFlags::CLOSED);
        let account = Account { id: AccountId(1), ledger: 700, code: 3, flags, ..Account::default() };
        let account = Account { user_data_128: 4, user_data_64: 5, user_data_32: 6, ..account };
        assert!(read_accounts(body).unwrap().packed.accounts().eq([account.clone()]));
        for field in serde_json::to_value(AccountView::from(&account)).unwrap().as_object().unwrap().keys() {
            let is_maintained =
                field == "balance" || field == "limit" || field.starts_with("debits_") || field.starts_with("credits_");
            assert_ne!(ACCOUNT_FIELDS.contains(&field.as_str()), is_maintained, "{field}");
        }
        assert_eq!(refused(read_accounts(br#"{"accounts": [{"id": "1", "balance": "5"}]}"#)), "accounts[0].balance");
    }

    #[test]
    fn ambiguous_input_is_refused_by_its_field() {
        assert_eq!(one(PAYMENT).unwrap().amount, Amount(100));
        let with = |amount: &str| one(&PAYMENT.replace("\"100\"", amount));
        for amount in
            ["100", "1e2", "-1", "1.5", "null", "true", "\"\"", "\"-1\"", "\"1.5\"", "\"0100\"", "\"1e2\"", "[]", "{}"]
        {
            assert_eq!(refused(with(amount)), "amount", "{amount}");
        }
        let more = |field: &str| refused(one(&format!("{PAYMENT}, {field}")));
        assert_eq!(more(r#""amount": "100""#), "amount", "twice the same");
        assert_eq!(more(r#""amount_": "100""#), "amount_");
        assert_eq!(more(r#""flags": "pending""#), "flags");
        assert_eq!(more(r#""flags": ["held"]"#), "flags");
        assert_eq!(more(r#""flags": [["pending"]]"#), "flags");
        assert_eq!(more(r#""memo": "a\nb""#), "memo");
        assert_eq!(more(r#""reference": 17"#), "reference");
        assert_eq!(more(r#""flags": ["setting_limit"]"#), "limit");
        assert_eq!(more(r#""user_data_128": "5", "flags": ["setting_limit"]"#), "user_data_128");
        assert_eq!(more(r#""limit": "0""#), "limit");
        assert_eq!(more(r#""closed_until": "2026-02-01T00:00:00Z""#), "closed_until");
        assert_eq!(more(r#""closed_until": "1790000000", "flags": ["closing_period"]"#), "closed_until");
        assert_eq!(more(r#""effective_at": "1790000000""#), "effective_at");
        assert_eq!(more(r#""effective_at": "2026-02-01T00:00:00Z", "flags": ["pending"]"#), "effective_at");
        assert_eq!(more(r#""effective_at": "2026-02-01T00:00:00Z", "user_data_64": "5""#), "user_data_64");
        assert_eq!(more(r#""flags": ["backdated"]"#), "effective_at");
        assert_eq!(more(r#""leg": {}"#), "leg");
        assert_eq!(more(r#""pending_id": "1", "flags": ["refund"]"#), "pending_id");
        assert_eq!(more(r#""original_id": "1""#), "original_id");
        assert_eq!(more(r#""timeout": "5""#), "timeout");
        assert_eq!(more(r#""timeout": 4294967296"#), "timeout");
        assert_eq!(more(r#""id": "8""#), "id", "another than that of the URL");
        assert!(one(&format!(r#"{PAYMENT}, "id": "7""#)).is_ok());
    }

    #[test]
    fn invalid_text_is_refused_and_not_repeated() {
        let too_long = format!("\"{}\"", "secret".repeat(43));
        for value in [too_long.as_str(), r#""secret\n""#, r#""secret\u202e""#, r#"["secret"]"#, "null"] {
            for field in ["reference", "memo"] {
                let error = one(&format!(r#"{PAYMENT}, "{field}": {value}"#)).unwrap_err();
                assert!(error.field == field && !error.reason.contains("secret"), "{error}");
            }
        }
        assert_eq!(refused(one(&format!(r#"{PAYMENT}, "memo": "\ud83c""#))), "body", "half a surrogate pair");
    }

    #[test]
    fn a_new_account_has_text_but_no_limit() {
        let request = read_account(br#"{"memo": "caf\u00e9", "reference": "wallet:1"}"#, 1).unwrap();
        assert_eq!(request.packed.accounts().next().unwrap().text, Text::new("wallet:1", "café").unwrap());
        assert_eq!(refused(read_account(br#"{"limit": "5"}"#, 1)), "limit");
    }

    #[test]
    fn an_escaped_name_is_the_same_name() {
        assert_eq!(refused(one(&format!(r#"{PAYMENT}, "\u0061mount": "1""#))), "amount");
    }

    #[test]
    fn only_a_void_or_a_control_transfer_may_leave_the_amount_out() {
        assert_eq!(refused(one(r#""pending_id": "1", "flags": ["post_pending_transfer"]"#)), "amount");
        assert!(one(r#""pending_id": "1", "flags": ["void_pending_transfer"]"#).is_ok());
        assert_eq!(refused(one(r#""original_id": "1", "flags": ["refund"]"#)), "amount");
        assert!(one(r#""flags": ["freezing"]"#).is_ok());
    }

    #[test]
    fn a_list_names_the_element_that_is_refused() {
        let list = |second: &str| read_transfers(format!(r#"{{"transfers": [{{{PAYMENT}}}, {second}]}}"#).as_bytes());
        assert_eq!(list(&format!("{{{PAYMENT}}}")).unwrap().events_count, 2);
        assert_eq!(refused(list("{}")), "transfers[1].amount");
        assert_eq!(refused(list(r#"{"code": 65536}"#)), "transfers[1].code");
        assert_eq!(refused(read_ids(br#"{"ids": ["1", 2]}"#)), "ids[1]");
        assert_eq!(read_ids(br#"{"ids": ["1", "0xff"]}"#), Ok(vec![1, 255]));
        assert_eq!(refused(read_ids(br#"{"ids": []}"#)), "ids");
        assert_eq!(refused(read_ids(br#"{}"#)), "ids");
        assert_eq!(refused(read_ids(br#"{"ids": ["1"], "ids": ["2"]}"#)), "ids");
        assert_eq!(refused(read_ids(br#"{"id": ["1"]}"#)), "id");
        let ids = |count| format!(r#"{{"ids": [{}]}}"#, vec!["\"1\""; count].join(","));
        assert_eq!(read_ids(ids(EVENTS_MAX).as_bytes()).unwrap().len(), EVENTS_MAX);
        assert_eq!(refused(read_ids(ids(EVENTS_MAX + 1).as_bytes())), "ids");
    }

    #[test]
    fn invalid_json_is_refused_at_any_depth() {
        for body in ["", "[]", "{", "nothing", "{} {}", "{\"ids\": [\"1\"]} x", "\u{feff}{}"] {
            assert!(read_ids(body.as_bytes()).is_err(), "{body}");
        }
        assert_eq!(refused(read_ids(b"{\"ids\": [\"\xff\"]}")), "body");
        for (open, close) in [("[", "]"), ("{\"a\":", "}")] {
            let deep = format!("{{\"amount\": {}1{}}}", open.repeat(100_000), close.repeat(100_000));
            assert!(read_transfer(deep.as_bytes(), 1).is_err());
        }
    }
}
