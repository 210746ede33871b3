//! Converts the filters and the packed pages of `BatchGetAccountTransfers`.
//!
//! Texts and legs are protobuf messages, so that the journal's encoding of a leg doesn't become a public format.

use jangbu_ledger::{AccountFilter, Text, Transfer};

use super::{
    read::account_filter,
    record::{leg_from_wire, leg_to_wire},
    reply::read_list,
};
use crate::{Malformed, batch::EVENTS_MAX, jangbu::v1};

/// The maximum number of filters in a batch. With so many, the fixed cost of a request is negligible.
pub const BATCH_FILTERS_MAX: usize = 64;

/// The highest `limit` of a filter in a batch.
const BATCH_LIMIT_MAX: u32 = 100;

// The reply to a batch has no more transfers than the largest page of a single query.
const _: () = assert!(BATCH_FILTERS_MAX * (BATCH_LIMIT_MAX as usize) <= EVENTS_MAX);

/// Decodes the filters of a batch. Fails unless there are 1 to [`BATCH_FILTERS_MAX`], and each passes
/// [`check_batch_filter`].
pub fn batch_filters(filters: &[v1::AccountFilter]) -> Result<Vec<AccountFilter>, Malformed> {
    if !(1..=BATCH_FILTERS_MAX).contains(&filters.len()) {
        return Err(Malformed::new("filters", format!("must contain 1 to {BATCH_FILTERS_MAX} filters")));
    }
    read_list("filters", filters, batch_filter)
}

fn batch_filter(wire: &v1::AccountFilter) -> Result<AccountFilter, Malformed> {
    let without_prefix = |error: Malformed| Malformed::new(error.field.trim_start_matches("filter."), error.reason);
    let filter = account_filter(Some(wire)).map_err(without_prefix)?;
    check_batch_filter(&filter)?;
    Ok(filter)
}

/// Fails, naming the field, if a filter is invalid, has a `limit` above 100, or selects anything but an account's
/// [newest](AccountFilter::newest) transfers. Any other filter can need a long scan.
pub fn check_batch_filter(filter: &AccountFilter) -> Result<(), Malformed> {
    filter.validate()?;
    if filter.limit > BATCH_LIMIT_MAX {
        return Err(Malformed::new("limit", format!("must be at most {BATCH_LIMIT_MAX} in a batch")));
    }
    let newest = AccountFilter::newest(filter.account_id, filter.limit);
    if filter.flags != newest.flags {
        return Err(Malformed::new("flags", "must be exactly debits, credits and reversed in a batch"));
    }
    let conditions = [
        ("user_data_128", filter.user_data_128 != 0),
        ("user_data_64", filter.user_data_64 != 0),
        ("user_data_32", filter.user_data_32 != 0),
        ("code", filter.code != 0),
        ("timestamp_min", filter.timestamp_min != 0),
        ("timestamp_max", filter.timestamp_max != 0),
    ];
    if let Some((field, _)) = conditions.into_iter().find(|(_, is_set)| *is_set) {
        return Err(Malformed::new(field, "must not be set in a batch"));
    }
    Ok(())
}

/// Encodes a page of recorded transfers.
pub fn pack_page(transfers: &[Transfer], scanned_to: u64) -> v1::PackedPage {
    let mut records = vec![[0_u8; Transfer::BYTES]; transfers.len()];
    let mut texts = Vec::new();
    for (index, transfer) in transfers.iter().enumerate() {
        transfer.encode(&mut records[index]);
        if !transfer.text.is_empty() {
            texts.push(v1::RecordText {
                index: index as u32,
                reference: transfer.text.reference().to_owned(),
                memo: transfer.text.memo().to_owned(),
                leg: transfer.text.leg().map(leg_to_wire),
            });
        }
    }
    v1::PackedPage { records: records.into_flattened().into(), texts, scanned_to }
}

/// Decodes the transfers of a page. Fails if a record is incomplete, or if a text is invalid or has no record.
pub fn unpack_page(page: &v1::PackedPage) -> Result<Vec<Transfer>, Malformed> {
    let (records, rest) = page.records.as_chunks::<{ Transfer::BYTES }>();
    if !rest.is_empty() {
        return Err(Malformed::new("records", "ends with an incomplete record"));
    }

    let mut transfers: Vec<Transfer> = records.iter().map(Transfer::decode).collect();
    for wire in &page.texts {
        let Some(transfer) = transfers.get_mut(wire.index as usize) else {
            return Err(Malformed::new("texts", "has an index without a record"));
        };
        let text = Text::new(&wire.reference, &wire.memo)?;
        transfer.text = match &wire.leg {
            Some(leg) => text.with_leg(leg_from_wire(leg)?)?,
            None => text,
        };
    }
    Ok(transfers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::u128_to_wire;

    #[test]
    fn a_batch_that_exceeds_a_bound_is_refused_with_the_field() {
        let valid = v1::AccountFilter { account_id: u128_to_wire(1), limit: 100, flags: 7, ..Default::default() };
        let field = |filters: &[v1::AccountFilter]| batch_filters(filters).unwrap_err().field;
        assert!(batch_filters(&[valid; BATCH_FILTERS_MAX]).is_ok());
        assert_eq!(field(&[valid; BATCH_FILTERS_MAX + 1]), "filters");
        assert_eq!(field(&[]), "filters");
        assert_eq!(field(&[valid, v1::AccountFilter { limit: 0, ..valid }]), "filters[1].limit");
        assert_eq!(field(&[valid, v1::AccountFilter { limit: 101, ..valid }]), "filters[1].limit");
        assert_eq!(field(&[v1::AccountFilter { flags: 3, ..valid }]), "filters[0].flags");
        assert_eq!(field(&[v1::AccountFilter { flags: 32 | 7, ..valid }]), "filters[0].flags");
        assert_eq!(field(&[v1::AccountFilter { code: 1, ..valid }]), "filters[0].code");
        assert_eq!(field(&[v1::AccountFilter { timestamp_max: 1, ..valid }]), "filters[0].timestamp_max");
    }

    #[test]
    fn a_packed_page_keeps_its_texts_and_is_refused_if_truncated() {
        let with_text = Transfer { text: Text::new("order-1", "Tea").unwrap(), ..Transfer::default() };
        let transfers = [Transfer { timestamp: 5, ..Transfer::default() }, with_text];
        let mut page = pack_page(&transfers, 0);
        assert_eq!(unpack_page(&page).unwrap(), transfers);

        page.records.truncate(Transfer::BYTES);
        assert_eq!(unpack_page(&page).unwrap_err().field, "texts");
        page.records.truncate(1);
        assert_eq!(unpack_page(&page).unwrap_err().field, "records");
    }
}
