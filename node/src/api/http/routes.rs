//! Finds the route of an HTTP request in the table of operations (`node/src/auth/operations.rs`).

use std::sync::LazyLock;

use jangbu_proto::identity::Roles;

use crate::auth::operations::{Endpoint, OPERATIONS, Operation, Route};

/// The routes of the API's documentation. It holds no secret, so it is authorized as a health check, without any role.
static DOCUMENTATION: Operation = Operation {
    grpc_path: "/grpc.health.v1.Health/Check",
    routes: &[
        Route { method: "GET", path: "/v1/openapi.json", endpoint: Endpoint::Document },
        Route { method: "GET", path: "/v1/", endpoint: Endpoint::Page },
    ],
    roles: Roles::NONE,
    metric: "openapi",
};

/// Returns each route with its operation.
pub fn all() -> impl Iterator<Item = (&'static Operation, &'static Route)> {
    let operations = OPERATIONS.iter().chain([&DOCUMENTATION]);
    operations.flat_map(|operation| operation.routes.iter().map(move |route| (operation, route)))
}

/// A route with the segments of its path.
struct Template {
    operation: &'static Operation,
    route: &'static Route,
    segments: Vec<&'static str>,
}

static TEMPLATES: LazyLock<Vec<Template>> = LazyLock::new(|| {
    all().map(|(operation, route)| Template { operation, route, segments: route.path.split('/').collect() }).collect()
});

/// The number of segments at which a path is no longer split. It exceeds that of any route.
const SEGMENTS_MAX: usize = 16;

/// What the method and path of a request lead to.
#[derive(Debug)]
pub struct Matched<'a> {
    pub operation: &'static Operation,
    pub endpoint: Endpoint,
    pub placeholders: Placeholders<'a>,
}

/// The text of a path in the place of each placeholder that its route has.
#[derive(Debug, Default)]
pub struct Placeholders<'a> {
    pub id: Option<&'a str>,
    pub ledger: Option<&'a str>,
    pub transaction_id: Option<&'a str>,
    pub refund_id: Option<&'a str>,
    pub name: Option<&'a str>,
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

/// Finds the route of a request. HEAD has the route of GET.
pub fn find<'a>(method: &str, path: &'a str) -> Result<Matched<'a>, NoRoute> {
    let method = if method == "HEAD" { "GET" } else { method };
    let mut allowed = Vec::new();
    let mut parts = Vec::with_capacity(SEGMENTS_MAX);
    parts.extend(path.splitn(SEGMENTS_MAX, '/'));
    for Template { operation, route, segments } in TEMPLATES.iter() {
        let Some(placeholders) = match_path(segments, &parts) else { continue };
        if route.method == method {
            return Ok(Matched { operation, endpoint: route.endpoint, placeholders });
        }
        allowed.push(if route.method == "GET" { "GET, HEAD" } else { route.method });
    }

    if allowed.is_empty() {
        return Err(NoRoute::UnknownPath);
    }
    Err(NoRoute::WrongMethod { allowed: allowed.join(", ") })
}

/// Compares a path with a route's template, segment by segment, and returns `None` if they differ. No placeholder
/// matches an empty segment, and `{id}` doesn't match the segment `lookup`.
fn match_path<'a>(template: &[&str], parts: &[&'a str]) -> Option<Placeholders<'a>> {
    if template.len() != parts.len() {
        return None;
    }
    let mut placeholders = Placeholders::default();
    for (&expected, &part) in template.iter().zip(parts) {
        let placeholder = match expected {
            "{id}" if part != "lookup" => &mut placeholders.id,
            "{ledger}" => &mut placeholders.ledger,
            "{transaction_id}" => &mut placeholders.transaction_id,
            "{refund_id}" => &mut placeholders.refund_id,
            "{name}" => &mut placeholders.name,
            _ if part == expected => continue,
            _ => return None,
        };
        if part.is_empty() {
            return None;
        }
        *placeholder = Some(part);
    }
    Some(placeholders)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::authorization::{RequiredRoles, required_roles};

    #[test]
    fn each_route_is_found_by_its_method_and_path() {
        for (_, route) in all() {
            let path = route.path.replace("{id}", "7");
            let found = find(route.method, &path).expect("it is a route");
            assert_eq!(found.endpoint, route.endpoint, "{} {path}", route.method);
            assert_eq!(found.placeholders.id, route.path.contains("{id}").then_some("7"));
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
        for (operation, route) in all() {
            let is_public = required_roles(operation.grpc_path) == RequiredRoles::None;
            let is_document = matches!(route.endpoint, Endpoint::Document | Endpoint::Page);
            assert_eq!(is_public, is_document, "{}", route.path);
            assert_ne!(required_roles(operation.grpc_path), required_roles("/unknown"), "{}", route.path);
        }
    }
}
