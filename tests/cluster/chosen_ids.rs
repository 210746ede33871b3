//! Hash flooding: ids chosen to collide under a public hash function cost no more than other ids.

use std::time::Duration;

use jangbu_ledger::{CreateTransferStatus, Transfer, TransferId};
use jangbu_tests::{Cluster, Settings, open_accounts, payment};

/// A request takes milliseconds. If its ids shared a hash with those before, it would take minutes.
const DEADLINE: Duration = Duration::from_secs(20);

const TRANSFERS_PER_REQUEST: u32 = 8_000;

/// One of 2^32 ids with the same xxh3-64.
fn colliding_id(number: u32) -> TransferId {
    let low = 0x6782_737b_ea42_39b9 ^ (u64::from(!number.swap_bytes()) << 32 | u64::from(number));
    TransferId(0xaf56_bc3b_0996_523b << 64 | u128::from(low))
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_that_collide_under_a_public_hash_do_not_stall_a_replica() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    open_accounts(&cluster, 1).await;
    // Each request is flushed, so the later ones are looked up on disk.
    for first in (0..4).map(|request| request * TRANSFERS_PER_REQUEST) {
        let ids = (first..first + TRANSFERS_PER_REQUEST).map(colliding_id);
        let transfers: Vec<_> = ids.map(|id| Transfer { id, ..payment(1) }).collect();
        let reply = cluster.client(1).create_transfers(&transfers, DEADLINE).await.unwrap();
        assert!(reply.results.iter().all(|result| result.status == CreateTransferStatus::Created.code()));
    }
}
