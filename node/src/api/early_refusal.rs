//! Sheds load cheaply, before the HTTP/2 and gRPC libraries process a call: decodes the call's message from the raw
//! frames, and checks it against the concurrency limit.
//!
//! Not here: parsing the frames (`lib/transport/src/early_refusal.rs`), and the limit (`limits/concurrency.rs`).

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::{
    chart::Charts,
    convert,
    jangbu::v1,
    names::Resolver,
    request::{PackedRequest, Priority},
};
use jangbu_raft_store::panics::poisoned;
use jangbu_transport::{EarlyCall, EarlyRefusal, RefusalFrame, Verdict};
use prometheus_client::metrics::counter::Counter;
use prost::Message as _;

use super::status::to_status;
use crate::{
    auth::operations,
    limits::{
        concurrency::{ConcurrencyLimit, Demand, Refused},
        tenant::Scope,
    },
    service::admission::QUERY_ITEMS,
    telemetry::{
        metrics::{self, Metrics},
        outcome_labels::WriteOutcome,
    },
};

const CREATE_TRANSFERS: &str = operations::CREATE_TRANSFERS.grpc_path;
const CREATE_TRANSFER: &str = operations::CREATE_TRANSFER.grpc_path;
const LOOKUP_ACCOUNTS: &str = operations::LOOKUP_ACCOUNTS.grpc_path;
const LOOKUP_TRANSFERS: &str = operations::LOOKUP_TRANSFERS.grpc_path;
const LOOKUP_REFUSALS: &str = operations::LOOKUP_REFUSALS.grpc_path;
const GET_TRANSFER: &str = operations::GET_TRANSFER.grpc_path;
const GET_ACCOUNT_TRANSFERS: &str = operations::GET_ACCOUNT_TRANSFERS.grpc_path;
const GET_STATEMENT: &str = operations::GET_STATEMENT.grpc_path;
const GET_ACCOUNT_BALANCES: &str = operations::GET_ACCOUNT_BALANCES.grpc_path;
const CREATE_TRANSACTION_STEPS: &str = operations::CREATE_TRANSACTION_STEPS.grpc_path;
const GET_TRANSACTION: &str = operations::GET_TRANSACTION.grpc_path;

/// The calls that may be refused early.
const PATHS: [&str; 11] = [
    CREATE_TRANSFERS,
    CREATE_TRANSFER,
    LOOKUP_ACCOUNTS,
    LOOKUP_TRANSFERS,
    LOOKUP_REFUSALS,
    GET_TRANSFER,
    GET_ACCOUNT_TRANSFERS,
    GET_STATEMENT,
    GET_ACCOUNT_BALANCES,
    CREATE_TRANSACTION_STEPS,
    GET_TRANSACTION,
];

pub struct LedgerRefusal {
    limit: Arc<ConcurrencyLimit>,
    /// Returns the present declarations, which the weighing of named steps needs.
    charts: Box<dyn Fn() -> Arc<Charts> + Send + Sync>,
    /// The counter of the writes that were refused for overload.
    overloaded_writes: Counter,
    /// The latest refusal, encoded. It changes ten times a second.
    latest: Mutex<Option<(Refused, Arc<RefusalFrame>)>>,
}

impl LedgerRefusal {
    pub fn new(
        limit: Arc<ConcurrencyLimit>,
        metrics: &Metrics,
        charts: impl Fn() -> Arc<Charts> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let overloaded_writes = metrics.outcomes.write_requests(WriteOutcome::Overloaded);
        Arc::new(Self { limit, charts: Box::new(charts), overloaded_writes, latest: Mutex::default() })
    }

    /// Returns the encoded response for a refusal, and reuses the previous one while the refusal is the same.
    fn frame(&self, refused: Refused) -> Arc<RefusalFrame> {
        let mut latest = self.latest.lock().unwrap_or_else(poisoned);
        latest.take_if(|(encoded, _)| *encoded != refused);
        latest.get_or_insert_with(|| (refused, Arc::new(RefusalFrame::new(to_status(refused.into()))))).1.clone()
    }
}

impl EarlyRefusal for LedgerRefusal {
    fn paths(&self) -> &'static [&'static str] {
        &PATHS
    }

    fn is_active(&self) -> bool {
        self.limit.is_refusing()
    }

    fn pause(&self) -> Duration {
        self.limit.pause()
    }

    fn decide(&self, call: &EarlyCall<'_>) -> Verdict {
        let is_in_vain = call.is_late || call.is_connection_full;
        let reserved = match demand_of(call, &*self.charts) {
            Some(demand) if is_in_vain && !demand.is_post_or_void() => Err(self.limit.refuse(demand.class_name())),
            // A batch may wait for capacity, which only the service can do.
            Some(demand) if demand.is_batch() => return Verdict::Pass,
            Some(demand) => self.limit.reserve(demand),
            // HTTP/2 would soon refuse this call at a much higher cost, and would close the connection if many such
            // calls were cancelled.
            None if call.is_connection_full && call.is_message_missing && call.client.identity().is_some() => {
                Err(self.limit.refuse(if is_write(call.path) { Priority::Start.name() } else { metrics::READS }))
            }
            None => return Verdict::Pass,
        };
        match reserved {
            Ok(reservation) => Verdict::Admit(Box::new(reservation)),
            Err(refused) => {
                if is_write(call.path) {
                    self.overloaded_writes.inc();
                }
                Verdict::Refuse(self.frame(refused))
            }
        }
    }
}

/// Returns the capacity that a call needs. Returns `None` in three cases:
/// * The message isn't at hand, as when it is long. Receiving a long message costs little beside its work.
/// * The message is malformed, or has a name that can't be resolved here. The service will decide.
/// * The connection is anonymous. It must neither reserve capacity nor prolong an overload.
fn demand_of(call: &EarlyCall<'_>, charts: &dyn Fn() -> Arc<Charts>) -> Option<Demand> {
    call.client.identity()?;
    let message = call.message?;
    let scope = Scope::from_key(call.client.tenant());
    match PATHS[call.path] {
        CREATE_TRANSFERS => {
            let request = v1::CreateTransfersRequest::decode(message).ok()?;
            Some(Demand::write(&convert::pack_transfers(&request).ok()?, scope))
        }
        CREATE_TRANSFER => {
            let request = v1::CreateTransferRequest::decode(message).ok()?;
            Some(Demand::write(&convert::pack_transfer(&request).ok()?, scope))
        }
        // The requests of these three calls have the same fields.
        LOOKUP_ACCOUNTS | LOOKUP_TRANSFERS | LOOKUP_REFUSALS => {
            let request = v1::LookupAccountsRequest::decode(message).ok()?;
            read_demand(scope, request.read, request.ids.len())
        }
        GET_TRANSFER => {
            let request = v1::GetTransferRequest::decode(message).ok()?;
            read_demand(scope, request.read, 1)
        }
        // The requests of these three calls have the same fields.
        GET_ACCOUNT_TRANSFERS | GET_STATEMENT | GET_ACCOUNT_BALANCES => {
            let request = v1::GetAccountTransfersRequest::decode(message).ok()?;
            read_demand(scope, request.read, QUERY_ITEMS)
        }
        CREATE_TRANSACTION_STEPS => {
            let request = v1::CreateTransactionStepsRequest::decode(message).ok()?;
            // A connection knows only the first ledger of its tenant. Other tenants' names must not affect the verdict.
            let first_ledger = [call.client.tenant()];
            let granted = matches!(scope, Scope::Tenant(_)).then_some(&first_ledger[..]);
            let steps = convert::named_steps(&request, &mut Resolver::new(&charts(), granted)).ok()?;
            Some(Demand::write(&PackedRequest::of_steps(&steps).ok()?, scope))
        }
        GET_TRANSACTION => {
            let request = v1::GetTransactionRequest::decode(message).ok()?;
            read_demand(scope, request.read, QUERY_ITEMS)
        }
        _ => None,
    }
}

fn read_demand(scope: Scope, options: Option<v1::ReadOptions>, items_count: usize) -> Option<Demand> {
    let consistency = convert::consistency(options.as_ref()).ok()?;
    Some(Demand::read(consistency, scope, items_count))
}

fn is_write(path: usize) -> bool {
    matches!(PATHS[path], CREATE_TRANSFERS | CREATE_TRANSFER | CREATE_TRANSACTION_STEPS)
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Action, Step, Transfer};
    use jangbu_transport::ConnectionInfo;

    use super::*;

    fn connection(tenant: u32) -> ConnectionInfo {
        let client = ConnectionInfo::default();
        client.set_identity("shop");
        client.set_tenant(tenant);
        client
    }

    fn demand(client: &ConnectionInfo, path: &str, message: &[u8]) -> Option<Demand> {
        let path = PATHS.iter().position(|known| *known == path).expect("it may be refused early");
        let call = EarlyCall {
            client,
            path,
            message: Some(message),
            is_message_missing: false,
            is_late: false,
            is_connection_full: false,
        };
        demand_of(&call, &Arc::<Charts>::default)
    }

    #[test]
    fn each_call_reserves_capacity_unless_its_connection_is_anonymous() {
        let one_transfer = convert::transfers_to_wire(&[Transfer::default()]).encode_to_vec();
        let one_step = convert::steps_to_wire(&[Step::new(700, "a".parse().unwrap(), Action::Void)]).encode_to_vec();
        for path in PATHS {
            let message: &[u8] = match path {
                CREATE_TRANSFER | CREATE_TRANSFERS => &one_transfer,
                CREATE_TRANSACTION_STEPS => &one_step,
                _ => &[],
            };
            assert!(demand(&connection(700), path, message).is_some(), "{path}");
            assert_eq!(demand(&ConnectionInfo::default(), path, message), None, "{path}");
        }
    }

    #[test]
    fn a_call_without_its_message_is_refused_only_on_a_full_connection() {
        let metrics = Metrics::new(1);
        let limit = ConcurrencyLimit::new(None, crate::Environment::production().entropy, metrics.clone());
        let refusal = LedgerRefusal::new(limit, &metrics, Arc::default);
        let client = &connection(700);
        for (is_connection_full, is_message_missing) in [(false, true), (true, false), (true, true)] {
            let call =
                EarlyCall { client, path: 0, message: None, is_message_missing, is_late: false, is_connection_full };
            assert_eq!(matches!(refusal.decide(&call), Verdict::Refuse(_)), is_connection_full && is_message_missing);
        }
        assert_eq!(metrics.outcomes.write_requests(WriteOutcome::Overloaded).get(), 1);
    }

    #[test]
    fn a_write_of_a_tenant_reserves_its_own_share_whichever_ledger_it_names() {
        let write = |tenant: u32, ledger: u32| {
            let message = convert::transfers_to_wire(&[Transfer { ledger, ..Transfer::default() }]).encode_to_vec();
            demand(&connection(tenant), CREATE_TRANSFERS, &message).expect("it is well formed")
        };
        assert_eq!(write(700, 710), write(0, 700));
        assert_ne!(write(0, 710), write(0, 700), "callers of all ledgers");
    }
}
