//! Lists the ledger's operations, each with its gRPC method, HTTP routes, required roles and metric name.
//!
//! Invariants
//! * An operation requires the same roles on both protocols.
//! * If a method of `jangbu.v1.Ledger` isn't in [`OPERATIONS`], no authenticated caller may call it.
//!
//! Not here: what the operations do (`service.rs`), the roles required for operator calls (`authorization.rs`).

use jangbu_proto::identity::{Role, Roles};

/// One row of the table.
#[derive(Debug)]
pub struct Operation {
    /// The path of the gRPC method.
    pub grpc_path: &'static str,
    /// The HTTP routes that lead to the operation.
    pub routes: &'static [Route],
    /// A caller needs one of these roles.
    pub roles: Roles,
    /// The label `method` in metrics, which also names the call in traces.
    pub metric: &'static str,
}

impl Operation {
    /// Returns whether the operation changes nothing.
    pub fn is_read(&self) -> bool {
        self.roles == READ || self.roles == ANY
    }
}

/// Returns whether the gRPC method at `path` writes to the ledger.
pub fn is_write(path: &str) -> bool {
    OPERATIONS.iter().find(|operation| operation.grpc_path == path).is_some_and(|operation| !operation.is_read())
}

/// An HTTP method and path, and the endpoint that serves them.
#[derive(Debug)]
pub struct Route {
    pub method: &'static str,
    /// The path, in which a name in braces, such as `{id}`, is the placeholder for a value.
    pub path: &'static str,
    pub endpoint: Endpoint,
}

const READ: Roles = Roles::of([Role::Reader, Role::Writer, Role::Freezer, Role::AccountAdmin, Role::Auditor]);
/// Admins and operators read declarations too, because their commands accept the names of ledgers.
const ANY: Roles = Roles::of(Role::ALL);
const WRITE: Roles = Roles::of([Role::Writer]);
/// The events of a request decide which of these roles it needs: see `Authorization::check_roles`.
const WRITE_OR_CONTROL: Roles = Roles::of([Role::Writer, Role::Freezer, Role::AccountAdmin]);

/// All operations. The list is searched in order, so the most frequent operations come first.
pub const OPERATIONS: &[Operation] = &[
    CREATE_TRANSFER,
    CREATE_TRANSFERS,
    SUBMIT,
    LOOKUP_ACCOUNTS,
    GET_TRANSFER,
    CREATE_TRANSACTION_STEPS,
    GET_TRANSACTION,
    CREATE_ACCOUNTS,
    LOOKUP_TRANSFERS,
    LOOKUP_REFUSALS,
    GET_ACCOUNT_TRANSFERS,
    BATCH_GET_ACCOUNT_TRANSFERS,
    GET_STATEMENT,
    GET_ACCOUNT_BALANCES,
    GET_BALANCE_AT,
    QUERY_ACCOUNTS,
    QUERY_TRANSFERS,
    GET_CHANGE_EVENTS,
    GET_NAMED_ACCOUNT,
    OPEN_NAMED_ACCOUNT,
    LIST_LEDGERS,
    GET_STEP_STATEMENT,
    LIST_ACCOUNTS,
];

/// This operation shares its metric with [`CREATE_TRANSFERS`], so that dashboards and alerts see all payments.
pub const CREATE_TRANSFER: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/CreateTransfer",
    routes: &[Route { method: "PUT", path: "/v1/transfers/{id}", endpoint: Endpoint::CreateTransfer }],
    roles: WRITE_OR_CONTROL,
    metric: "create_transfers",
};

pub const CREATE_TRANSFERS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/CreateTransfers",
    routes: &[Route { method: "POST", path: "/v1/transfers", endpoint: Endpoint::CreateTransfers }],
    roles: WRITE_OR_CONTROL,
    metric: "create_transfers",
};

pub const SUBMIT: Operation =
    Operation { grpc_path: "/jangbu.v1.Ledger/Submit", routes: &[], roles: WRITE_OR_CONTROL, metric: "submit" };

pub const LOOKUP_ACCOUNTS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/LookupAccounts",
    routes: &[
        Route { method: "GET", path: "/v1/accounts/{id}", endpoint: Endpoint::GetAccount },
        Route { method: "POST", path: "/v1/accounts/lookup", endpoint: Endpoint::LookupAccounts },
    ],
    roles: READ,
    metric: "lookup_accounts",
};

pub const GET_TRANSFER: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetTransfer",
    routes: &[Route { method: "GET", path: "/v1/transfers/{id}", endpoint: Endpoint::GetTransfer }],
    roles: READ,
    metric: "get_transfer",
};

pub const CREATE_TRANSACTION_STEPS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/CreateTransactionSteps",
    routes: &[
        Route {
            method: "PUT",
            path: "/v1/ledgers/{ledger}/transactions/{transaction_id}",
            endpoint: Endpoint::CreateStep(StepEndpoint::PayOrHold),
        },
        Route {
            method: "PUT",
            path: "/v1/ledgers/{ledger}/transactions/{transaction_id}/capture",
            endpoint: Endpoint::CreateStep(StepEndpoint::Capture),
        },
        Route {
            method: "PUT",
            path: "/v1/ledgers/{ledger}/transactions/{transaction_id}/void",
            endpoint: Endpoint::CreateStep(StepEndpoint::Void),
        },
        Route {
            method: "PUT",
            path: "/v1/ledgers/{ledger}/transactions/{transaction_id}/refunds/{refund_id}",
            endpoint: Endpoint::CreateStep(StepEndpoint::Refund),
        },
        Route { method: "POST", path: "/v1/transactions", endpoint: Endpoint::CreateSteps },
    ],
    roles: WRITE,
    metric: "create_transaction_steps",
};

pub const GET_TRANSACTION: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetTransaction",
    routes: &[Route {
        method: "GET",
        path: "/v1/ledgers/{ledger}/transactions/{transaction_id}",
        endpoint: Endpoint::GetTransaction,
    }],
    roles: READ,
    metric: "get_transaction",
};

pub const CREATE_ACCOUNTS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/CreateAccounts",
    routes: &[
        Route { method: "PUT", path: "/v1/accounts/{id}", endpoint: Endpoint::CreateAccount },
        Route { method: "POST", path: "/v1/accounts", endpoint: Endpoint::CreateAccounts },
    ],
    roles: WRITE,
    metric: "create_accounts",
};

pub const LOOKUP_TRANSFERS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/LookupTransfers",
    routes: &[Route { method: "POST", path: "/v1/transfers/lookup", endpoint: Endpoint::LookupTransfers }],
    roles: READ,
    metric: "lookup_transfers",
};

pub const LOOKUP_REFUSALS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/LookupRefusals",
    routes: &[Route { method: "POST", path: "/v1/refusals/lookup", endpoint: Endpoint::LookupRefusals }],
    roles: LOOKUP_TRANSFERS.roles,
    metric: "lookup_refusals",
};

/// HTTP has no route for this operation, because [`GET_STATEMENT`] returns the same transfers.
pub const GET_ACCOUNT_TRANSFERS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetAccountTransfers",
    routes: &[],
    roles: READ,
    metric: "get_account_transfers",
};

/// This operation shares its metric with [`GET_ACCOUNT_TRANSFERS`]. Each request of a stream counts as one call.
pub const BATCH_GET_ACCOUNT_TRANSFERS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/BatchGetAccountTransfers",
    routes: &[],
    roles: READ,
    metric: "get_account_transfers",
};

pub const GET_STATEMENT: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetStatement",
    routes: &[Route { method: "GET", path: "/v1/accounts/{id}/transfers", endpoint: Endpoint::GetStatement }],
    roles: READ,
    metric: "get_statement",
};

pub const GET_ACCOUNT_BALANCES: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetAccountBalances",
    routes: &[Route { method: "GET", path: "/v1/accounts/{id}/balances", endpoint: Endpoint::GetAccountBalances }],
    roles: READ,
    metric: "get_account_balances",
};

pub const GET_BALANCE_AT: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetBalanceAt",
    routes: &[Route { method: "GET", path: "/v1/accounts/{id}/balance", endpoint: Endpoint::GetBalanceAt }],
    roles: READ,
    metric: "get_balance_at",
};

pub const QUERY_ACCOUNTS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/QueryAccounts",
    routes: &[Route { method: "GET", path: "/v1/accounts", endpoint: Endpoint::QueryAccounts }],
    roles: READ,
    metric: "query_accounts",
};

pub const QUERY_TRANSFERS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/QueryTransfers",
    routes: &[Route { method: "GET", path: "/v1/transfers", endpoint: Endpoint::QueryTransfers }],
    roles: READ,
    metric: "query_transfers",
};

/// The measured duration of this operation includes the time that a long poll waits.
pub const GET_CHANGE_EVENTS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetChangeEvents",
    routes: &[Route { method: "GET", path: "/v1/events", endpoint: Endpoint::GetChangeEvents }],
    roles: READ,
    metric: "get_change_events",
};

pub const GET_NAMED_ACCOUNT: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetNamedAccount",
    routes: &[Route {
        method: "GET",
        path: "/v1/ledgers/{ledger}/accounts/{name}",
        endpoint: Endpoint::GetNamedAccount,
    }],
    roles: READ,
    metric: "get_named_account",
};

pub const OPEN_NAMED_ACCOUNT: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/OpenNamedAccount",
    routes: &[Route {
        method: "PUT",
        path: "/v1/ledgers/{ledger}/accounts/{name}",
        endpoint: Endpoint::OpenNamedAccount,
    }],
    roles: WRITE,
    metric: "open_named_account",
};

pub const LIST_LEDGERS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/ListLedgers",
    routes: &[Route { method: "GET", path: "/v1/ledgers", endpoint: Endpoint::ListLedgers }],
    roles: ANY,
    metric: "list_ledgers",
};

pub const GET_STEP_STATEMENT: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/GetStepStatement",
    routes: &[Route {
        method: "GET",
        path: "/v1/ledgers/{ledger}/accounts/{name}/statement",
        endpoint: Endpoint::GetStepStatement,
    }],
    roles: READ,
    metric: "get_step_statement",
};

pub const LIST_ACCOUNTS: Operation = Operation {
    grpc_path: "/jangbu.v1.Ledger/ListAccounts",
    routes: &[Route { method: "GET", path: "/v1/ledgers/{ledger}/accounts", endpoint: Endpoint::ListAccounts }],
    roles: READ,
    metric: "list_accounts",
};

/// Selects the code in `api/http/operations.rs` that decodes a route's request and encodes its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    CreateTransfer,
    CreateTransfers,
    GetAccount,
    LookupAccounts,
    GetTransfer,
    CreateStep(StepEndpoint),
    CreateSteps,
    GetTransaction,
    CreateAccount,
    CreateAccounts,
    LookupTransfers,
    LookupRefusals,
    GetStatement,
    GetAccountBalances,
    GetBalanceAt,
    QueryAccounts,
    QueryTransfers,
    GetChangeEvents,
    GetNamedAccount,
    OpenNamedAccount,
    ListLedgers,
    GetStepStatement,
    ListAccounts,
    /// The OpenAPI document.
    Document,
    /// The page that displays the OpenAPI document.
    Page,
}

/// Which step of a transaction a route books.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepEndpoint {
    PayOrHold,
    Capture,
    Void,
    Refund,
}

impl Endpoint {
    /// Returns whether a request to this endpoint has a body.
    pub fn has_body(self) -> bool {
        self.is_write() || matches!(self, Self::LookupAccounts | Self::LookupTransfers | Self::LookupRefusals)
    }

    /// Returns whether the body may be left out, in which case the request needs no content type.
    pub fn is_body_optional(self) -> bool {
        matches!(self, Self::CreateStep(StepEndpoint::Void) | Self::OpenNamedAccount)
    }

    pub fn is_write(self) -> bool {
        matches!(
            self,
            Self::CreateAccount
                | Self::CreateAccounts
                | Self::CreateTransfer
                | Self::CreateTransfers
                | Self::CreateStep(_)
                | Self::CreateSteps
                | Self::OpenNamedAccount
        )
    }
}
