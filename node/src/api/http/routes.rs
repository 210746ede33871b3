//! The routes of the HTTP API; each requires the roles of a gRPC call (`REQUIRED_ROLES`).

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    CreateAccount,
    CreateTransfer,
    CreateAccounts,
    CreateTransfers,
    GetAccount,
    GetTransfer,
    LookupAccounts,
    LookupTransfers,
    GetAccountTransfers,
    GetAccountBalances,
    GetBalanceAt,
    QueryAccounts,
    QueryTransfers,
    GetChangeEvents,
    /// The OpenAPI document, and a page to read it.
    Document,
    Page,
}

#[derive(Debug)]
pub struct Route {
    pub method: &'static str,
    /// `{id}` stands for an id.
    pub path: &'static str,
    pub operation: Operation,
    pub rpc: &'static str,
    /// In metrics and traces.
    pub name: &'static str,
}

const fn route(
    method: &'static str,
    path: &'static str,
    operation: Operation,
    rpc: &'static str,
    name: &'static str,
) -> Route {
    Route { method, path, operation, rpc, name }
}

const CREATE_ACCOUNTS: &str = "/jangbu.v1.Ledger/CreateAccounts";
const CREATE_TRANSFERS: &str = "/jangbu.v1.Ledger/CreateTransfers";
const LOOKUP_ACCOUNTS: &str = "/jangbu.v1.Ledger/LookupAccounts";
const LOOKUP_TRANSFERS: &str = "/jangbu.v1.Ledger/LookupTransfers";
const GET_ACCOUNT_TRANSFERS: &str = "/jangbu.v1.Ledger/GetAccountTransfers";
const GET_ACCOUNT_BALANCES: &str = "/jangbu.v1.Ledger/GetAccountBalances";
const GET_BALANCE_AT: &str = "/jangbu.v1.Ledger/GetBalanceAt";
const QUERY_ACCOUNTS: &str = "/jangbu.v1.Ledger/QueryAccounts";
const QUERY_TRANSFERS: &str = "/jangbu.v1.Ledger/QueryTransfers";
const GET_CHANGE_EVENTS: &str = "/jangbu.v1.Ledger/GetChangeEvents";
/// For every client that can connect: the document holds no secret.
const PUBLIC: &str = "/grpc.health.v1.Health/Check";

pub const ROUTES: &[Route] = &[
    route("PUT", "/v1/transfers/{id}", Operation::CreateTransfer, CREATE_TRANSFERS, "create_transfers"),
    route("POST", "/v1/transfers", Operation::CreateTransfers, CREATE_TRANSFERS, "create_transfers"),
    route("GET", "/v1/accounts/{id}", Operation::GetAccount, LOOKUP_ACCOUNTS, "lookup_accounts"),
    route("GET", "/v1/transfers/{id}", Operation::GetTransfer, LOOKUP_TRANSFERS, "lookup_transfers"),
    route("PUT", "/v1/accounts/{id}", Operation::CreateAccount, CREATE_ACCOUNTS, "create_accounts"),
    route("POST", "/v1/accounts", Operation::CreateAccounts, CREATE_ACCOUNTS, "create_accounts"),
    route("POST", "/v1/accounts/lookup", Operation::LookupAccounts, LOOKUP_ACCOUNTS, "lookup_accounts"),
    route("POST", "/v1/transfers/lookup", Operation::LookupTransfers, LOOKUP_TRANSFERS, "lookup_transfers"),
    route(
        "GET",
        "/v1/accounts/{id}/transfers",
        Operation::GetAccountTransfers,
        GET_ACCOUNT_TRANSFERS,
        "get_account_transfers",
    ),
    route(
        "GET",
        "/v1/accounts/{id}/balances",
        Operation::GetAccountBalances,
        GET_ACCOUNT_BALANCES,
        "get_account_balances",
    ),
    route("GET", "/v1/accounts/{id}/balance", Operation::GetBalanceAt, GET_BALANCE_AT, "get_balance_at"),
    route("GET", "/v1/accounts", Operation::QueryAccounts, QUERY_ACCOUNTS, "query_accounts"),
    route("GET", "/v1/transfers", Operation::QueryTransfers, QUERY_TRANSFERS, "query_transfers"),
    // A name of its own: most of its time is waiting.
    route("GET", "/v1/events", Operation::GetChangeEvents, GET_CHANGE_EVENTS, "follow_change_events"),
    route("GET", "/v1/openapi.json", Operation::Document, PUBLIC, "openapi"),
    route("GET", "/v1/", Operation::Page, PUBLIC, "openapi"),
];

impl Operation {
    /// Whether it has a body.
    pub fn has_body(self) -> bool {
        use Operation::{LookupAccounts, LookupTransfers};
        self.is_write() || matches!(self, LookupAccounts | LookupTransfers)
    }

    pub fn is_write(self) -> bool {
        use Operation::{CreateAccount, CreateAccounts, CreateTransfer, CreateTransfers};
        matches!(self, CreateAccount | CreateAccounts | CreateTransfer | CreateTransfers)
    }
}

/// Why there is no route.
#[derive(Debug, PartialEq, Eq)]
pub enum NoRoute {
    UnknownPath,
    /// The path has other methods.
    WrongMethod {
        allowed: String,
    },
}

/// The route of a request, and the text in the place of `{id}`. HEAD has the route of GET.
pub fn find<'a>(method: &str, path: &'a str) -> Result<(&'static Route, Option<&'a str>), NoRoute> {
    let method = if method == "HEAD" { "GET" } else { method };
    let mut allowed = Vec::new();
    for route in ROUTES {
        match matches(route.path, path) {
            Some(id) if route.method == method => return Ok((route, id)),
            Some(_) if route.method == "GET" => allowed.push("GET, HEAD"),
            Some(_) => allowed.push(route.method),
            None => {}
        }
    }
    match allowed.is_empty() {
        true => Err(NoRoute::UnknownPath),
        false => Err(NoRoute::WrongMethod { allowed: allowed.join(", ") }),
    }
}

fn matches<'a>(template: &str, path: &'a str) -> Option<Option<&'a str>> {
    let mut parts = path.split('/');
    let mut id = None;
    for expected in template.split('/') {
        match parts.next()? {
            part if expected == "{id}" && !matches!(part, "" | "lookup") => id = Some(part),
            part if part == expected => {}
            _ => return None,
        }
    }
    parts.next().is_none().then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authorization::{RequiredRoles, required_roles};

    #[test]
    fn each_route_is_found_by_its_method_and_path() {
        for route in ROUTES {
            let path = route.path.replace("{id}", "7");
            let (found, id) = find(route.method, &path).expect("it is a route");
            assert_eq!(found.operation, route.operation, "{} {path}", route.method);
            assert_eq!(id, route.path.contains("{id}").then_some("7"));
        }
    }

    #[test]
    fn an_unknown_route_is_refused_with_its_reason() {
        for path in ["", "/", "/v1", "/v2/accounts", "/v1/accounts/", "/v1/accounts/1/", "/v1/accounts/1/transfers/2"] {
            assert_eq!(find("GET", path).unwrap_err(), NoRoute::UnknownPath, "{path}");
        }
        let allowed = "PUT, GET, HEAD".to_owned();
        assert_eq!(find("DELETE", "/v1/transfers/1").unwrap_err(), NoRoute::WrongMethod { allowed });
    }

    #[test]
    fn each_route_has_the_roles_of_a_known_call() {
        for route in ROUTES {
            let is_public = required_roles(route.rpc) == RequiredRoles::None;
            let is_document = matches!(route.operation, Operation::Document | Operation::Page);
            assert_eq!(is_public, is_document, "{}", route.path);
            assert_ne!(required_roles(route.rpc), required_roles("/unknown"), "{}", route.path);
        }
    }
}
