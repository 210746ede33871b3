//! A page of a query's results, and the filter that reads the next one.

use jangbu_ledger::{Account, AccountBalance, AccountFilter, Balances, QueryFilter, TIMESTAMP_MAX, Transfer};
use jangbu_proto::statement::Line;

/// The transfers or balances that match a filter, up to its limit.
///
/// A node limits the work done per call, so a page may be short or empty even if more results follow. To read all
/// pages, use a [`Pages`](crate::Pages) stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    /// The results in timestamp order, descending if the filter is reversed.
    pub items: Vec<T>,
    /// The timestamp (nanoseconds since 1970) at which the node stopped the scan early. The page contains all results
    /// up to this timestamp, or down to it if the filter is reversed.
    ///
    /// The value is zero if the scan completed or reached the filter's limit.
    pub scanned_to: u64,
}

impl<T: Timestamped> Page<T> {
    /// Returns the filter for the next page of an account's results, or `None` if this is the last page. `filter` is
    /// the filter that was used for this page.
    pub fn next_account_filter(&self, filter: &AccountFilter) -> Option<AccountFilter> {
        let (timestamp_min, timestamp_max) =
            self.next_range(filter.timestamp_min, filter.timestamp_max, filter.limit, filter.is_reversed())?;
        Some(AccountFilter { timestamp_min, timestamp_max, ..*filter })
    }

    /// Returns the filter for the next page of a query, or `None` if this is the last page. `filter` is the filter that
    /// was used for this page.
    ///
    /// To use this method with the results of an account query, wrap them in a page whose `scanned_to` is zero.
    pub fn next_query_filter(&self, filter: &QueryFilter) -> Option<QueryFilter> {
        let (timestamp_min, timestamp_max) =
            self.next_range(filter.timestamp_min, filter.timestamp_max, filter.limit, filter.is_reversed())?;
        Some(QueryFilter { timestamp_min, timestamp_max, ..filter.clone() })
    }

    /// Returns the minimum and maximum timestamp of the next page, or `None` if nothing of `min..=max` is left.
    fn next_range(&self, min: u64, max: u64, limit: u32, is_reversed: bool) -> Option<(u64, u64)> {
        let reached = match self.scanned_to {
            0 if self.items.len() < limit as usize => return None,
            0 => self.items.last()?.timestamp(),
            scanned_to => scanned_to,
        };
        // A node refuses an empty range, and reads a maximum of 0 as no bound.
        if is_reversed {
            let end = min.max(1);
            if reached > end { Some((min, reached - 1)) } else { None }
        } else {
            let end = if max == 0 { TIMESTAMP_MAX } else { max };
            if reached < end { Some((reached + 1, max)) } else { None }
        }
    }
}

/// An item in a [`Page`].
pub trait Timestamped {
    /// Returns the timestamp by which the item is ordered, in nanoseconds since 1970.
    fn timestamp(&self) -> u64;
}

impl Timestamped for Account {
    fn timestamp(&self) -> u64 {
        self.timestamp
    }
}

impl Timestamped for Transfer {
    fn timestamp(&self) -> u64 {
        self.timestamp
    }
}

impl Timestamped for AccountBalance {
    fn timestamp(&self) -> u64 {
        self.timestamp
    }
}

impl Timestamped for Line {
    fn timestamp(&self) -> u64 {
        self.timestamp
    }
}

impl Timestamped for (Transfer, Balances) {
    fn timestamp(&self) -> u64 {
        self.0.timestamp
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{AccountFilterFlags, QueryFilterFlags};

    use super::*;

    const FORWARD: bool = false;
    const REVERSED: bool = true;

    /// The next range of both kinds of filter, with a limit of 2.
    fn next(is_reversed: bool, range: (u64, u64), timestamps: &[u64], scanned_to: u64) -> Option<(u64, u64)> {
        let items = timestamps.iter().map(|&timestamp| Transfer { timestamp, ..Transfer::default() }).collect();
        let page = Page { items, scanned_to };
        let (timestamp_min, timestamp_max) = range;
        let mut account = AccountFilter { timestamp_min, timestamp_max, limit: 2, ..AccountFilter::default() };
        let mut query = QueryFilter { timestamp_min, timestamp_max, limit: 2, ..QueryFilter::default() };
        if is_reversed {
            account.flags = AccountFilterFlags::REVERSED;
            query.flags = QueryFilterFlags::REVERSED;
        }
        let range = page.next_account_filter(&account).map(|it| (it.timestamp_min, it.timestamp_max));
        assert_eq!(page.next_query_filter(&query).map(|it| (it.timestamp_min, it.timestamp_max)), range);
        range
    }

    #[test]
    fn a_full_page_continues_after_its_last_item() {
        assert_eq!(next(FORWARD, (0, 0), &[4, 5], 0), Some((6, 0)));
        assert_eq!(next(FORWARD, (3, 6), &[4, 5], 0), Some((6, 6)));
        assert_eq!(next(REVERSED, (3, 6), &[5, 4], 0), Some((3, 3)));
    }

    #[test]
    fn a_short_page_ends_the_list_unless_the_scan_stopped_early() {
        for timestamps in [&[][..], &[5][..]] {
            assert_eq!(next(FORWARD, (0, 0), timestamps, 0), None);
            assert_eq!(next(REVERSED, (0, 0), timestamps, 0), None);
            assert_eq!(next(FORWARD, (0, 0), timestamps, 7), Some((8, 0)));
            assert_eq!(next(REVERSED, (0, 0), timestamps, 3), Some((0, 2)));
        }
    }

    #[test]
    fn the_end_of_the_range_ends_the_list() {
        assert_eq!(next(FORWARD, (3, 7), &[6, 7], 0), None);
        assert_eq!(next(FORWARD, (0, 0), &[], TIMESTAMP_MAX), None);
        assert_eq!(next(REVERSED, (3, 7), &[], 3), None);
        assert_eq!(next(REVERSED, (0, 0), &[2, 1], 0), None);
    }
}
