//! Converts the arguments of reads: ids, filters and consistency.

use std::time::Duration;

use jangbu_ledger::{
    AccountFilter, AccountFilterFlags, AccountId, ChangeEventsFilter, Cursor, EventsStart, Invalid, QueryFilter,
    QueryFilterFlags, TransferId,
};

use super::{
    number::{u16_from_wire, u128_from_wire, u128_to_wire, uint128},
    request::check_count,
};
use crate::{
    Malformed,
    jangbu::v1::{self, change_events_filter::Start, read_options},
};

/// The highest bound of a read with bounded staleness: an hour. Beyond it use [`Consistency::Local`].
pub const STALENESS_MAX: Duration = Duration::from_secs(3_600);

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before the read started, on every node.
    #[default]
    Linearizable,
    /// The state that is read is at most this stale, from 1 ms to [`STALENESS_MAX`]. The read needs no quorum.
    BoundedStaleness(Duration),
    /// The read sees the node's own state, however stale that is. It needs no quorum.
    Local,
}

/// Decodes the consistency level of a read, which is linearizable unless the request names another.
pub fn consistency(options: Option<&v1::ReadOptions>) -> Result<Consistency, Malformed> {
    use read_options::Consistency as Wire;
    match options.and_then(|options| options.consistency.as_ref()) {
        None | Some(Wire::Linearizable(_)) => Ok(Consistency::Linearizable),
        Some(Wire::Local(_)) => Ok(Consistency::Local),
        Some(Wire::BoundedStaleness(bound)) => {
            let max = Duration::from_millis(bound.max_ms.into());
            if max.is_zero() || max > STALENESS_MAX {
                let reason = format!("{} is not between 1 and {}", bound.max_ms, STALENESS_MAX.as_millis());
                return Err(Malformed::new("read.bounded_staleness.max_ms", reason));
            }
            Ok(Consistency::BoundedStaleness(max))
        }
    }
}

/// Encodes a consistency level. A bound is rounded down to whole milliseconds and limited to 1 ms to [`STALENESS_MAX`].
pub fn consistency_to_wire(consistency: Consistency) -> v1::ReadOptions {
    use read_options::Consistency as Wire;
    let consistency = match consistency {
        Consistency::Linearizable => Wire::Linearizable(v1::Linearizable {}),
        Consistency::Local => Wire::Local(v1::Local {}),
        Consistency::BoundedStaleness(max) => {
            let max_ms = max.min(STALENESS_MAX).as_millis().max(1) as u32;
            Wire::BoundedStaleness(v1::BoundedStaleness { max_ms })
        }
    };
    v1::ReadOptions { consistency: Some(consistency) }
}

/// Decodes the ids of a lookup, of which there must be 1 to 8,189.
pub fn ids(ids: &[v1::Uint128]) -> Result<Vec<u128>, Malformed> {
    check_count("ids", ids.len())?;
    Ok(ids.iter().map(|id| u128_from_wire(&Some(*id))).collect())
}

pub fn ids_to_wire(ids: impl IntoIterator<Item = u128>) -> Vec<v1::Uint128> {
    ids.into_iter().map(uint128).collect()
}

/// Decodes and validates the filter of a read of one account's history.
pub fn account_filter(filter: Option<&v1::AccountFilter>) -> Result<AccountFilter, Malformed> {
    let wire = present(filter)?;
    let filter = AccountFilter {
        account_id: AccountId(u128_from_wire(&wire.account_id)),
        user_data_128: u128_from_wire(&wire.user_data_128),
        user_data_64: wire.user_data_64,
        user_data_32: wire.user_data_32,
        code: u16_from_wire("filter.code", wire.code)?,
        timestamp_min: wire.timestamp_min,
        timestamp_max: wire.timestamp_max,
        limit: wire.limit,
        flags: AccountFilterFlags(wire.flags),
    };
    filter.validate().map_err(in_filter)?;
    Ok(filter)
}

pub fn account_filter_to_wire(filter: &AccountFilter) -> v1::AccountFilter {
    v1::AccountFilter {
        account_id: u128_to_wire(filter.account_id.0),
        user_data_128: u128_to_wire(filter.user_data_128),
        user_data_64: filter.user_data_64,
        user_data_32: filter.user_data_32,
        code: filter.code as u32,
        timestamp_min: filter.timestamp_min,
        timestamp_max: filter.timestamp_max,
        limit: filter.limit,
        flags: filter.flags.0,
    }
}

/// Decodes and validates the filter of a query for accounts or transfers.
pub fn query_filter(filter: Option<&v1::QueryFilter>) -> Result<QueryFilter, Malformed> {
    let wire = present(filter)?;
    let filter = QueryFilter {
        reference: wire.reference.clone(),
        user_data_128: u128_from_wire(&wire.user_data_128),
        user_data_64: wire.user_data_64,
        user_data_32: wire.user_data_32,
        ledger: wire.ledger,
        code: u16_from_wire("filter.code", wire.code)?,
        timestamp_min: wire.timestamp_min,
        timestamp_max: wire.timestamp_max,
        limit: wire.limit,
        flags: QueryFilterFlags(wire.flags),
    };
    filter.validate().map_err(in_filter)?;
    Ok(filter)
}

pub fn query_filter_to_wire(filter: &QueryFilter) -> v1::QueryFilter {
    v1::QueryFilter {
        reference: filter.reference.clone(),
        user_data_128: u128_to_wire(filter.user_data_128),
        user_data_64: filter.user_data_64,
        user_data_32: filter.user_data_32,
        ledger: filter.ledger,
        code: filter.code as u32,
        timestamp_min: filter.timestamp_min,
        timestamp_max: filter.timestamp_max,
        limit: filter.limit,
        flags: filter.flags.0,
    }
}

pub fn change_events_filter(filter: Option<&v1::ChangeEventsFilter>) -> Result<ChangeEventsFilter, Malformed> {
    let v1::ChangeEventsFilter { start, timestamp_min, timestamp_max, ledger, limit } = *present(filter)?;
    let start = match start {
        None => EventsStart::default(),
        Some(Start::Cursor(cursor)) => EventsStart::After(cursor.into()),
        Some(Start::NumberMin(number)) => EventsStart::Number(number),
        Some(Start::TransferId(id)) => EventsStart::Transfer(TransferId(u128_from_wire(&Some(id)))),
    };
    let filter = ChangeEventsFilter { start, timestamp_min, timestamp_max, ledger, limit };
    filter.validate().map_err(in_filter)?;
    Ok(filter)
}

pub fn change_events_filter_to_wire(filter: &ChangeEventsFilter) -> v1::ChangeEventsFilter {
    let ChangeEventsFilter { start, timestamp_min, timestamp_max, ledger, limit } = *filter;
    let start = match start {
        EventsStart::After(cursor) => Start::Cursor(cursor.into()),
        EventsStart::Number(number) => Start::NumberMin(number),
        EventsStart::Transfer(id) => Start::TransferId(uint128(id.0)),
    };
    v1::ChangeEventsFilter { start: Some(start), timestamp_min, timestamp_max, ledger, limit }
}

impl From<v1::Cursor> for Cursor {
    fn from(v1::Cursor { number, timestamp }: v1::Cursor) -> Cursor {
        Cursor { number, timestamp }
    }
}

impl From<Cursor> for v1::Cursor {
    fn from(Cursor { number, timestamp }: Cursor) -> v1::Cursor {
        v1::Cursor { number, timestamp }
    }
}

/// Refuses a missing filter, which would otherwise match everything.
fn present<T>(filter: Option<&T>) -> Result<&T, Malformed> {
    filter.ok_or_else(|| Malformed::new("filter", "is missing"))
}

fn in_filter(invalid: Invalid) -> Malformed {
    Malformed::from(invalid).within("filter")
}
