//! Values round-trip through their messages, and each malformed field is refused by its name.

use std::time::Duration;

use jangbu_ledger::{
    Account, AccountBalance, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Amount, Author, Balances,
    ChangeEventsFilter, CreateAccountStatus, CreateResult, CreateTransferStatus, Cursor, EFFECTIVE_TIME_MIN, EventKind,
    EventsStart, Fingerprint, Leg, LegRole, Name, QueryFilter, QueryFilterFlags, StepKind, Text, Transfer,
    TransferFlags, TransferId,
};
use proptest::{collection::vec, prelude::*};

use super::*;
use crate::{
    batch::{Operation, Packed, Replies, RepliesBuilder},
    entry::NodeInfo,
    jangbu::v1,
    request::PackedRequest,
};

// --- strategies

/// Numbers of 128 bits with the borders of their halves among them.
fn number() -> impl Strategy<Value = u128> {
    prop_oneof![Just(0), Just(1), Just(u64::MAX as u128), Just(1 << 64), Just(u128::MAX), any::<u128>()]
}

fn text() -> impl Strategy<Value = Text> {
    let texts = ("[ -~]{0,64}", "[가-힣]{0,85}").prop_map(|(reference, memo)| Text::new(&reference, &memo).unwrap());
    prop_oneof![Just(Text::NONE), texts]
}

fn account() -> impl Strategy<Value = Account> {
    let numbers = [number(), number(), number(), number(), number(), number()];
    (numbers, any::<(u64, u32, u32, u32, u16, u16, u64)>(), text()).prop_map(|(numbers, rest, text)| {
        let (user_data_64, user_data_32, reserved, ledger, code, flags, timestamp) = rest;
        Account {
            id: AccountId(numbers[0]),
            debits_pending: Amount(numbers[1]),
            debits_posted: Amount(numbers[2]),
            credits_pending: Amount(numbers[3]),
            credits_posted: Amount(numbers[4]),
            user_data_128: numbers[5],
            user_data_64,
            user_data_32,
            reserved,
            ledger,
            code,
            flags: AccountFlags(flags),
            timestamp,
            limit: Amount::ZERO,
            author: Author::NONE,
            text,
        }
    })
}

fn transfer() -> impl Strategy<Value = Transfer> {
    let numbers = [number(), number(), number(), number(), number(), number()];
    (numbers, any::<(u64, u32, u32, u32, u16, u16, u64)>(), text()).prop_map(|(numbers, rest, text)| {
        let (user_data_64, user_data_32, timeout, ledger, code, flags, timestamp) = rest;
        let mut flags = TransferFlags(flags);
        if flags.intersects(TransferFlags::NOT_POSTING) {
            flags = flags.without(TransferFlags::BACKDATED);
        }
        let has_time = flags.intersects(TransferFlags::CLOSING_PERIOD.with(TransferFlags::BACKDATED));
        let user_data_64 = if has_time { user_data_64.max(EFFECTIVE_TIME_MIN) } else { user_data_64 };
        Transfer {
            id: TransferId(numbers[0]),
            debit_account_id: AccountId(numbers[1]),
            credit_account_id: AccountId(numbers[2]),
            amount: Amount(numbers[3]),
            pending_id: TransferId(numbers[4]),
            user_data_128: numbers[5],
            user_data_64,
            user_data_32,
            timeout,
            ledger,
            code,
            flags,
            timestamp,
            text,
        }
    })
}

fn change_event() -> impl Strategy<Value = ChangeEvent> {
    (any::<(u64, u64, bool)>(), 0u8..5, transfer(), account(), account()).prop_map(
        |((number, timestamp, continues), kind, transfer, debit_account, credit_account)| ChangeEvent {
            number,
            timestamp,
            kind: EventKind::from_code(kind).expect("it is one of the five"),
            continues,
            author: Author::new("token:shop").unwrap(),
            transfer,
            debit_account,
            credit_account,
        },
    )
}

const READ_AT: v1::ReadAt = v1::ReadAt { log_index: 7, term: 2, timestamp: 99, staleness_ns: 5 };

/// What the other side makes of a message.
fn over_the_wire<M: prost::Message + Default>(message: M) -> M {
    M::decode(&message.encode_to_vec()[..]).expect("it was encoded just now")
}

// --- nothing is lost

proptest! {
    #[test]
    fn accounts_convert_to_their_records(accounts in vec(account(), 1..20)) {
        let request = over_the_wire(accounts_to_wire(&accounts));
        let packed = pack_accounts(&request).expect("any account can be packed").packed;
        prop_assert_eq!(packed.accounts().collect::<Vec<_>>(), accounts.clone());
        prop_assert_eq!(packed.ids().collect::<Vec<_>>(), accounts.iter().map(|a| a.id.0).collect::<Vec<_>>());
        let accounts = Vec::from_iter(accounts.into_iter().map(|account| Account { limit: Amount::MAX, ..account }));
        prop_assert_eq!(refused(pack_accounts(&accounts_to_wire(&accounts))), "accounts[0].limit");
        let reply = over_the_wire(lookup_accounts_reply(READ_AT, &accounts));
        prop_assert_eq!(super::accounts(&reply.accounts), Ok(accounts));
    }

    #[test]
    fn transfers_convert_to_their_records(transfers in vec(transfer(), 1..20), scanned_to: u64) {
        let request = over_the_wire(transfers_to_wire(&transfers));
        let packed = pack_transfers(&request).expect("any transfer can be packed").packed;
        prop_assert_eq!(packed.transfers().collect::<Vec<_>>(), transfers.clone());
        prop_assert_eq!(packed.ids().collect::<Vec<_>>(), transfers.iter().map(|t| t.id.0).collect::<Vec<_>>());
        let reply = over_the_wire(query_transfers_reply(READ_AT, &transfers, scanned_to));
        prop_assert_eq!((reply.read_at, reply.scanned_to), (Some(READ_AT), scanned_to));
        prop_assert_eq!(super::transfers(&reply.transfers), Ok(transfers));
    }

    #[test]
    fn the_details_of_a_transfer_round_trip(transfer in transfer(), refunded in number(), refunds in vec(transfer(), 0..3)) {
        let refunded = if transfer.is_refundable() { refunded } else { 0 };
        for found in [None, Some(TransferDetails { transfer, outcome: None, refunded: Amount(refunded), refunds })] {
            prop_assert_eq!(transfer_details(&over_the_wire(transfer_details_reply(READ_AT, found.clone()))), Ok(found));
        }
    }

    #[test]
    fn change_events_round_trip(events in vec(change_event(), 0..8), has_more in any::<bool>()) {
        let page = ChangeEvents { events, cursor: Cursor { number: 3, timestamp: 4 }, has_more };
        let reply = over_the_wire(change_events_reply(READ_AT, &page));
        prop_assert_eq!(change_events(&reply), Ok(page));
    }

    #[test]
    fn balances_round_trip(numbers in vec([number(), number(), number(), number()], 0..8), timestamp: u64) {
        let sent: Vec<AccountBalance> = numbers.into_iter().map(|[a, b, c, d]| AccountBalance {
            balances: Balances {
                debits_pending: Amount(a), debits_posted: Amount(b), credits_pending: Amount(c), credits_posted: Amount(d),
            },
            timestamp,
        }).collect();
        let reply = over_the_wire(balances_reply(READ_AT, &sent, 0));
        prop_assert_eq!(balances(&reply.balances), sent);
    }

    #[test]
    fn ids_round_trip(sent in vec(number(), 1..20)) {
        let request = over_the_wire(v1::LookupAccountsRequest { ids: ids_to_wire(sent.clone()), read: None });
        prop_assert_eq!(ids(&request.ids), Ok(sent));
    }

    #[test]
    fn typed_and_packed_results_round_trip(drawn in vec((0..CreateTransferStatus::ALL.len(), 1..u64::MAX), 1..60)) {
        let sent: Vec<_> = drawn.into_iter()
            .map(|(status, timestamp)| CreateResult { status: CreateTransferStatus::ALL[status], timestamp })
            .collect();
        let mut replies = RepliesBuilder::new();
        replies.push(10_000, sent.iter().map(event_result));
        let view = Replies::parse(replies.finish()).expect("it was built so").into_views().remove(0);
        let at = applied_at(3, 1, &view);

        let typed = over_the_wire(create_transfers_reply(at, &view));
        prop_assert_eq!(typed.applied_at, Some(v1::AppliedAt { log_index: 3, term: 1, timestamp: 10_000 }));
        prop_assert_eq!(results(&typed.results, sent.len()), Ok(sent.clone()));

        let packed = over_the_wire(applied(at, &view));
        let (packed_at, packed) = view_of_applied(&packed, sent.len()).expect("it was built so");
        prop_assert_eq!(packed_at, at);
        prop_assert_eq!(results_of::<CreateTransferStatus>(&packed), sent);
    }
}

#[test]
fn filters_round_trip() {
    let account_filter = AccountFilter {
        account_id: AccountId(u128::MAX - 1),
        user_data_128: 1 << 90,
        user_data_64: 2,
        user_data_32: 3,
        code: 4,
        timestamp_min: 5,
        timestamp_max: 6,
        limit: 7,
        flags: AccountFilterFlags::ALL.without(AccountFilterFlags::CONTROL).without(AccountFilterFlags::POSTED_ONLY),
    };
    let wire = over_the_wire(account_filter_to_wire(&account_filter));
    assert_eq!(super::account_filter(Some(&wire)), Ok(account_filter));

    let query_filter = QueryFilter {
        reference: "A-17".into(),
        user_data_128: 1,
        user_data_64: 2,
        user_data_32: 3,
        ledger: 4,
        code: 5,
        timestamp_min: 6,
        timestamp_max: 6,
        limit: 8_189,
        flags: QueryFilterFlags::REVERSED,
    };
    let wire = over_the_wire(query_filter_to_wire(&query_filter));
    assert_eq!(super::query_filter(Some(&wire)), Ok(query_filter));

    let after = EventsStart::After(Cursor { number: 3, timestamp: 4 });
    for start in [EventsStart::default(), after, EventsStart::Number(0), EventsStart::Transfer(TransferId(1 << 70))] {
        let events_filter = ChangeEventsFilter { start, timestamp_min: 1, timestamp_max: 2, ledger: 5, limit: 6 };
        let wire = over_the_wire(change_events_filter_to_wire(&events_filter));
        assert_eq!(change_events_filter(Some(&wire)), Ok(events_filter));
    }
}

#[test]
fn consistency_round_trips_and_is_linearizable_by_default() {
    for asked in [
        Consistency::Linearizable,
        Consistency::Local,
        Consistency::BoundedStaleness(Duration::from_millis(1)),
        Consistency::BoundedStaleness(STALENESS_MAX),
    ] {
        assert_eq!(consistency(Some(&over_the_wire(consistency_to_wire(asked)))), Ok(asked));
    }
    assert_eq!(consistency(None), Ok(Consistency::Linearizable));
    assert_eq!(consistency(Some(&v1::ReadOptions { consistency: None })), Ok(Consistency::Linearizable));
}

#[test]
fn a_node_round_trips() {
    let node = NodeInfo {
        peer_address: "a:1".into(),
        client_address: "a:2".into(),
        data_center: "seoul".into(),
        incarnation: [9; 16],
        cluster_version_max: 2,
        read_replica: true,
    };
    assert_eq!(node_from_wire(Some(&over_the_wire(node_to_wire(3, &node)))), Ok((3, node)));
}

#[test]
fn a_submitted_request_keeps_its_records() {
    let packed = Packed { records: vec![5; 256].into(), texts: vec![1, 0, 1, 0, b'a'].into() };
    let request = |operation: v1::Operation| v1::SubmitRequest {
        tag: 1,
        operation: operation.into(),
        records: packed.records.clone(),
        texts: packed.texts.clone(),
        deadline_ms: 0,
        steps: None,
    };
    for (requested, operation) in [
        (v1::Operation::CreateAccounts, Operation::CreateAccounts),
        (v1::Operation::CreateTransfers, Operation::CreateTransfers),
    ] {
        assert_eq!(submitted(request(requested)), PackedRequest::new(operation, packed.clone()));
    }
}

#[test]
fn the_largest_messages_stay_within_their_bounds() {
    use prost::Message;

    use crate::{
        CLIENT_MESSAGE_BYTES_MAX, CLIENT_REPLY_BYTES_MAX,
        batch::{EVENTS_MAX, REQUEST_BYTES_MAX},
    };
    let text = Text::new(&"r".repeat(Text::REFERENCE_BYTES_MAX), &"m".repeat(Text::MEMO_BYTES_MAX)).unwrap();
    let transfer = Transfer { text: text.clone(), ..Transfer::decode(&[0xff; 128]) };
    let account = Account { text, limit: Amount::MAX, ..Account::decode(&[0xff; 128]) };
    let transfers = vec![transfer.clone(); EVENTS_MAX];
    assert_eq!(Packed::of_transfers(&transfers).bytes(), REQUEST_BYTES_MAX);
    let request = transfers_to_wire(&transfers);
    assert!(
        (REQUEST_BYTES_MAX..CLIENT_MESSAGE_BYTES_MAX).contains(&request.encoded_len()),
        "{}",
        request.encoded_len()
    );
    let request = accounts_to_wire(&vec![account.clone(); EVENTS_MAX]);
    assert!(request.encoded_len() < CLIENT_MESSAGE_BYTES_MAX, "{}", request.encoded_len());
    let event = ChangeEvent {
        continues: false,
        author: Author::NONE,
        number: u64::MAX,
        timestamp: u64::MAX,
        kind: EventKind::Expired,
        transfer: as_largest_leg(transfer),
        debit_account: account.clone(),
        credit_account: account,
    };
    let page = ChangeEvents { cursor: event.cursor(), events: vec![event; EVENTS_MAX], has_more: true };
    let reply = change_events_reply(READ_AT, &page);
    assert!(reply.encoded_len() < CLIENT_REPLY_BYTES_MAX, "{}", reply.encoded_len());
}

#[test]
fn a_full_page_with_the_longest_authors_fits_into_a_reply() {
    use prost::Message as _;

    use crate::{CLIENT_REPLY_BYTES_MAX, batch::EVENTS_MAX};
    // A page of change events ends with 1 MiB of text. Twice that covers the framing of the texts too.
    const PAGE_TEXT_BYTES: usize = 2 << 20;
    let account = Account::decode(&[0xff; 128]);
    let event = ChangeEvent {
        continues: true,
        author: Author::new(&"a".repeat(Author::BYTES_MAX)).unwrap(),
        number: u64::MAX,
        timestamp: u64::MAX,
        kind: EventKind::Posted,
        transfer: Transfer::decode(&[0xff; 128]),
        debit_account: account.clone(),
        credit_account: account,
    };
    let page = ChangeEvents { cursor: event.cursor(), events: vec![event; EVENTS_MAX], has_more: true };
    assert!(change_events_reply(READ_AT, &page).encoded_len() + PAGE_TEXT_BYTES < CLIENT_REPLY_BYTES_MAX);
}

fn as_largest_leg(transfer: Transfer) -> Transfer {
    let name = |letter: &str| Name::new(&letter.repeat(Name::BYTES_MAX)).unwrap();
    let leg = Leg {
        transaction_id: name("t"),
        step: StepKind::Refund,
        refund_id: name("r"),
        item: name("i"),
        role: LegRole::Split,
        index: 0,
        count: 64,
        effective_at: 5,
        fingerprint: Some(Fingerprint([7; 16])),
    };
    Transfer { text: transfer.text.with_leg(leg).unwrap(), ..transfer }
}

// --- each refusal

#[test]
fn a_reply_may_have_a_leg_and_a_request_may_not() {
    let legs = [as_largest_leg(Transfer::default())];
    let wire = over_the_wire(transfers_to_wire(&legs));
    assert_eq!(transfers(&wire.transfers).unwrap(), legs);
    assert_eq!(refused(pack_transfers(&wire)), "transfers[0].leg");
}

#[test]
fn the_end_of_a_period_in_the_wrong_unit_is_refused_unless_it_is_imported() {
    let closing = |time| Transfer::closing_period(TransferId(1), AccountId(1), AccountId(2), time);
    let typed = |transfer| pack_transfers(&transfers_to_wire(&[transfer]));
    assert_eq!(typed(closing(EFFECTIVE_TIME_MIN)).unwrap().roles.to_string(), "account-admin");
    assert_eq!(refused(typed(closing(EFFECTIVE_TIME_MIN - 1))), "transfers[0].closed_until");
    let flags = TransferFlags::CLOSING_PERIOD.with(TransferFlags::IMPORTED);
    assert!(typed(Transfer { flags, ..closing(5) }).is_ok());

    let records = Packed::of_transfers(&[closing(5)]).records;
    let packed = v1::SubmitRequest { operation: v1::Operation::CreateTransfers.into(), records, ..Default::default() };
    assert_eq!(refused(submitted(packed)), "records[0].closed_until");
}

#[test]
fn an_effective_time_needs_the_right_unit_and_a_transfer_that_posts_money() {
    let typed = |transfer: &Transfer| pack_transfers(&transfers_to_wire(std::slice::from_ref(transfer)));
    let packed = |transfer: &Transfer| {
        let records = Packed::of_transfers(std::slice::from_ref(transfer)).records;
        submitted(v1::SubmitRequest { operation: v1::Operation::CreateTransfers.into(), records, ..Default::default() })
    };
    let valid = Transfer::default().with_effective_at(EFFECTIVE_TIME_MIN);
    assert_eq!(typed(&valid).unwrap().packed.transfers().next(), Some(valid.clone()));
    assert!(packed(&valid).is_ok());

    let too_early = Transfer::default().with_effective_at(EFFECTIVE_TIME_MIN - 1);
    let pending = Transfer { flags: valid.flags.with(TransferFlags::PENDING), ..valid };
    for transfer in [too_early, pending] {
        assert_eq!(refused(typed(&transfer)), "transfers[0].effective_at");
        assert_eq!(refused(packed(&transfer)), "records[0].effective_at");
    }
}

#[test]
fn a_step_needs_an_action_and_each_item_exactly_one_amount() {
    let field = |action| {
        let step = v1::Step { action, ..Default::default() };
        refused(steps(&v1::CreateTransactionStepsRequest { steps: vec![step] }))
    };
    let pay = |item| Some(v1::step::Action::Pay(v1::step::Pay { items: vec![item] }));
    assert_eq!(field(None), "steps[0].action");
    assert_eq!(field(pay(v1::Item::default())), "steps[0].items[0].amount");
    let both = v1::Item { amount: u128_to_wire(1), all: true, ..Default::default() };
    assert_eq!(field(pay(both)), "steps[0].items[0].all");
}

/// The field that is named.
fn refused<T: std::fmt::Debug>(outcome: Result<T, crate::Malformed>) -> String {
    outcome.expect_err("it must be refused").field
}

fn of_zero() -> v1::Transfer {
    v1::Transfer { amount: Some(v1::Uint128::default()), ..Default::default() }
}

fn three_transfers(alter: impl Fn(&mut v1::Transfer)) -> v1::CreateTransfersRequest {
    let mut transfers = vec![of_zero(); 3];
    alter(&mut transfers[2]);
    v1::CreateTransfersRequest { transfers }
}

#[test]
fn a_request_without_events_is_refused() {
    assert_eq!(refused(pack_transfers(&v1::CreateTransfersRequest::default())), "transfers");
    assert_eq!(refused(pack_accounts(&v1::CreateAccountsRequest::default())), "accounts");
    assert_eq!(refused(ids(&[])), "ids");
}

#[test]
fn a_request_of_8190_events_is_refused_and_one_of_8189_is_not() {
    let of = |count| v1::CreateTransfersRequest { transfers: vec![of_zero(); count] };
    assert!(pack_transfers(&of(8_189)).is_ok());
    assert_eq!(refused(pack_transfers(&of(8_190))), "transfers");
    let of = |count| v1::CreateAccountsRequest { accounts: vec![v1::Account::default(); count] };
    assert!(pack_accounts(&of(8_189)).is_ok());
    assert_eq!(refused(pack_accounts(&of(8_190))), "accounts");
    assert!(ids(&vec![v1::Uint128::default(); 8_189]).is_ok());
    assert_eq!(refused(ids(&vec![v1::Uint128::default(); 8_190])), "ids");
}

#[test]
fn a_code_or_flags_above_16_bits_are_refused() {
    assert_eq!(refused(pack_transfers(&three_transfers(|transfer| transfer.code = 65_536))), "transfers[2].code");
    assert_eq!(refused(pack_transfers(&three_transfers(|transfer| transfer.flags = 65_536))), "transfers[2].flags");
    let account = |alter: fn(&mut v1::Account)| {
        let mut accounts = vec![v1::Account::default(); 2];
        alter(&mut accounts[1]);
        v1::CreateAccountsRequest { accounts }
    };
    assert_eq!(refused(pack_accounts(&account(|account| account.code = u32::MAX))), "accounts[1].code");
    assert_eq!(refused(pack_accounts(&account(|account| account.flags = u32::MAX))), "accounts[1].flags");
    assert_eq!(refused(pack_accounts(&account(|account| account.author = "boss".into()))), "accounts[1].author");
}

#[test]
fn invalid_text_is_refused_by_its_field() {
    let long = three_transfers(|transfer| transfer.reference = "r".repeat(65));
    assert_eq!(refused(pack_transfers(&long)), "transfers[2].reference");
    let accounts = vec![v1::Account { memo: "a\n".into(), ..Default::default() }];
    assert_eq!(refused(pack_accounts(&v1::CreateAccountsRequest { accounts })), "accounts[0].memo");
    let filter = v1::QueryFilter { reference: "r".repeat(65), limit: 1, ..Default::default() };
    assert_eq!(refused(query_filter(Some(&filter))), "filter.reference");
}

#[test]
fn an_amount_that_is_not_set_is_refused_in_all_but_voids_and_control_transfers() {
    for flags in (0..=TransferFlags::ALL.without(TransferFlags::BACKDATED).0).map(TransferFlags) {
        let unset = |transfer: &mut v1::Transfer| {
            transfer.amount = None;
            transfer.flags = flags.0.into();
            if flags.contains(TransferFlags::SETTING_LIMIT) {
                transfer.limit = Some(Box::default());
            }
            if flags.contains(TransferFlags::CLOSING_PERIOD) {
                transfer.closed_until = Some(EFFECTIVE_TIME_MIN);
            }
        };
        let packed = pack_transfers(&three_transfers(unset));
        if flags.intersects(TransferFlags::VOID_PENDING_TRANSFER.with(TransferFlags::CONTROL)) {
            let packed = packed.expect("a void").packed;
            assert!(packed.transfers().all(|transfer| transfer.amount == Amount::ZERO), "{flags:?}");
        } else {
            assert_eq!(refused(packed), "transfers[2].amount", "{flags:?}");
        }
    }
}

#[test]
fn an_amount_of_zero_in_the_reply_of_an_older_node_is_zero() {
    let unset = v1::Transfer { amount: None, ..Default::default() };
    assert_eq!(transfers(&[unset]), Ok(vec![Transfer::default()]));
}

#[test]
fn conversion_leaves_validation_to_the_ledgers_rules() {
    let strange = |transfer: &mut v1::Transfer| {
        transfer.flags = 0x7fff;
        transfer.timestamp = u64::MAX;
        transfer.limit = u128_to_wire(1).map(Box::new);
        transfer.closed_until = Some(u64::MAX);
    };
    assert!(pack_transfers(&three_transfers(strange)).is_ok());
}

#[test]
fn a_missing_filter_is_refused() {
    assert_eq!(refused(account_filter(None)), "filter");
    assert_eq!(refused(query_filter(None)), "filter");
    assert_eq!(refused(change_events_filter(None)), "filter");
}

#[test]
fn each_field_of_an_account_filter_is_checked() {
    let check = |alter: fn(&mut v1::AccountFilter)| {
        let mut filter = v1::AccountFilter { account_id: u128_to_wire(1), limit: 10, flags: 3, ..Default::default() };
        assert!(account_filter(Some(&filter)).is_ok());
        alter(&mut filter);
        refused(account_filter(Some(&filter)))
    };
    assert_eq!(check(|filter| filter.account_id = None), "filter.account_id");
    assert_eq!(check(|filter| filter.account_id = u128_to_wire(u128::MAX)), "filter.account_id");
    assert_eq!(check(|filter| filter.code = 65_536), "filter.code");
    assert_eq!(check(|filter| filter.timestamp_min = 1 << 63), "filter.timestamp_min");
    assert_eq!(check(|filter| filter.timestamp_max = u64::MAX), "filter.timestamp_max");
    assert_eq!(check(|filter| (filter.timestamp_min, filter.timestamp_max) = (3, 2)), "filter.timestamp_max");
    assert_eq!(check(|filter| filter.limit = 0), "filter.limit");
    assert_eq!(check(|filter| filter.limit = 8_190), "filter.limit");
    assert_eq!(check(|filter| filter.flags = 0b1_0011), "filter.flags");
    assert_eq!(check(|filter| filter.flags = 0b100), "filter.flags", "neither debits nor credits");
}

#[test]
fn each_field_of_a_query_filter_is_checked() {
    let check = |alter: fn(&mut v1::QueryFilter)| {
        let mut filter = v1::QueryFilter { limit: 10, ..Default::default() };
        assert!(query_filter(Some(&filter)).is_ok());
        alter(&mut filter);
        refused(query_filter(Some(&filter)))
    };
    assert_eq!(check(|filter| filter.code = 65_536), "filter.code");
    assert_eq!(check(|filter| filter.timestamp_min = 1 << 63), "filter.timestamp_min");
    assert_eq!(check(|filter| (filter.timestamp_min, filter.timestamp_max) = (3, 2)), "filter.timestamp_max");
    assert_eq!(check(|filter| filter.limit = 0), "filter.limit");
    assert_eq!(check(|filter| filter.limit = 8_190), "filter.limit");
    assert_eq!(check(|filter| filter.flags = 2), "filter.flags");
}

#[test]
fn each_field_of_a_change_events_filter_is_checked() {
    let check = |timestamp_min, timestamp_max, limit| {
        let filter = v1::ChangeEventsFilter { timestamp_min, timestamp_max, limit, ..Default::default() };
        refused(change_events_filter(Some(&filter)))
    };
    assert_eq!(check(1 << 63, 0, 1), "filter.timestamp_min");
    assert_eq!(check(3, 2, 1), "filter.timestamp_max");
    assert_eq!(check(0, 0, 0), "filter.limit");
    assert_eq!(check(0, 0, 8_190), "filter.limit");
}

#[test]
fn a_staleness_of_zero_or_above_an_hour_is_refused() {
    for max_ms in [0, 3_600_001] {
        let bound = read_options_of(v1::BoundedStaleness { max_ms });
        assert_eq!(refused(consistency(Some(&bound))), "read.bounded_staleness.max_ms");
    }
}

fn read_options_of(bound: v1::BoundedStaleness) -> v1::ReadOptions {
    v1::ReadOptions { consistency: Some(v1::read_options::Consistency::BoundedStaleness(bound)) }
}

#[test]
fn a_malformed_submitted_request_is_refused() {
    let submit = |operation: i32, bytes: usize| {
        refused(submitted(v1::SubmitRequest {
            tag: 1,
            operation,
            records: vec![0; bytes].into(),
            ..Default::default()
        }))
    };
    assert_eq!(submit(0, 128), "operation");
    assert_eq!(submit(3, 128), "operation");
    assert_eq!(submit(1, 0), "records");
    assert_eq!(submit(1, 127), "records");
    assert_eq!(submit(2, 8_190 * 128), "records");
}

#[test]
fn an_incomplete_node_is_refused() {
    let node = v1_node();
    assert_eq!(refused(node_from_wire(None)), "node");
    assert_eq!(
        refused(node_from_wire(Some(&crate::cluster::v1::NodeInfo { node_id: 0, ..node.clone() }))),
        "node.node_id"
    );
    let long = crate::cluster::v1::NodeInfo { data_center: "a".repeat(70_000), ..node.clone() };
    assert_eq!(node_from_wire(Some(&long)).unwrap_err().field, "node.data_center");
    let short = crate::cluster::v1::NodeInfo { incarnation: vec![0; 15].into(), ..node };
    assert_eq!(refused(node_from_wire(Some(&short))), "node.incarnation");
}

fn v1_node() -> crate::cluster::v1::NodeInfo {
    node_to_wire(1, &NodeInfo::default())
}

#[test]
fn an_unknown_status_is_passed_on_with_its_code() {
    let sent = [CreateAccountStatus::Unknown(27), CreateAccountStatus::Created];
    let sent = sent.map(|status| CreateResult { status, timestamp: 1 });
    let mut replies = RepliesBuilder::new();
    replies.push(10_000, sent.iter().map(event_result));
    let view = Replies::parse(replies.finish()).expect("it was built so").into_views().remove(0);
    assert_eq!(results_of::<CreateAccountStatus>(&view), sent);

    let chain = vec![Refusal::of_burnt(jangbu_ledger::TransferId(1))];
    let sent = [Refusal { transfer: Transfer::default(), status: CreateTransferStatus::Unknown(99), chain }];
    assert_eq!(refusals(&refusals_reply(v1::ReadAt::default(), &sent).refusals).unwrap(), sent);
}

#[test]
fn an_incomplete_response_is_refused() {
    let result = |status| v1::Result { timestamp: 1, status };
    assert_eq!(refused(results::<CreateTransferStatus>(&[result(1)], 2)), "results");

    let applied_at = Some(v1::AppliedAt { log_index: 1, term: 1, timestamp: 9 });
    let applied = |applied_at, events_count, exceptions: &'static [u8]| {
        refused(view_of_applied(&v1::Applied { applied_at, events_count, exceptions: exceptions.into() }, 2))
    };
    assert_eq!(applied(None, 2, &[]), "applied.applied_at");
    assert_eq!(applied(applied_at, 1, &[]), "applied.events_count");
    assert_eq!(applied(applied_at, 2, &[0; 15]), "applied.exceptions");

    let code = v1::Transfer { code: 65_536, ..Default::default() };
    assert_eq!(refused(transfers(&[v1::Transfer::default(), code])), "transfers[1].code");
    let flags = v1::Account { flags: 65_536, ..Default::default() };
    assert_eq!(refused(accounts(&[flags])), "accounts[0].flags");
}

#[test]
fn an_incomplete_change_event_is_refused() {
    let whole = v1::ChangeEvent {
        transfer: Some(v1::Transfer::default()),
        debit_account: Some(v1::Account::default()),
        credit_account: Some(v1::Account::default()),
        ..Default::default()
    };
    let check = |alter: fn(&mut v1::ChangeEvent)| {
        let events = vec![whole.clone()];
        let cursor = Some(v1::Cursor::default());
        let mut reply = v1::GetChangeEventsReply { events, cursor, ..Default::default() };
        assert!(change_events(&reply).is_ok());
        alter(&mut reply.events[0]);
        refused(change_events(&reply))
    };
    assert_eq!(check(|event| event.r#type = 5), "events[0].type");
    assert_eq!(check(|event| event.r#type = -1), "events[0].type");
    assert_eq!(check(|event| event.transfer = None), "events[0].transfer");
    assert_eq!(check(|event| event.debit_account = None), "events[0].debit_account");
    assert_eq!(check(|event| event.credit_account.as_mut().unwrap().code = 65_536), "events[0].credit_account.code");
}
