//! Finds the declaration of a request's route. A request without one needs the grant `admin`.

use axum::http::Method;
use quorate_contracts::admin::{Effect, Need, Route};
use quorate_management::{api, enrolment};
use quorate_runtime::cluster::users::ADMIN;
use quorate_runtime::cluster::users_lease::Reach;

use crate::{Web, dashboard};

const OWN: &[&[&Route]] = &[
    api::ROUTES,
    api::users::ROUTES,
    api::access::ROUTES,
    api::sessions::ROUTES,
    enrolment::api::ROUTES,
    dashboard::api::ROUTES,
];

/// All routes of the admin port.
pub fn all_routes(web: &[&Web]) -> impl Iterator<Item = &'static Route> {
    let lists = OWN.iter().chain(web.iter().flat_map(|web| web.routes));
    lists.flat_map(|list| list.iter().copied())
}

pub(crate) fn is_read(method: &Method) -> bool {
    method == Method::GET || method == Method::HEAD
}

fn matches(pattern: &str, path: &str) -> bool {
    let fits = |(wanted, name): (&str, &str)| match wanted {
        "{file}" => name.contains('.'),
        _ => wanted == name || wanted.starts_with('{'),
    };
    let wanted = pattern.split('/');
    let parts_max = if pattern.contains("{*") { wanted.clone().count() } else { usize::MAX };
    let names = path.splitn(parts_max, '/');
    wanted.clone().count() == names.clone().count() && wanted.zip(names).all(fits)
}

/// The first route that matches a request.
pub fn find_route(method: &Method, path: &str, web: &[&Web]) -> Option<&'static Route> {
    let method = if is_read(method) { "GET" } else { method.as_str() };
    all_routes(web).find(|route| route.method == method && matches(route.path, path))
}

/// The authorization that a request requires.
pub(crate) fn need(method: &Method, path: &str, web: &[&Web]) -> Need {
    find_route(method, path, web).map_or(Need::Grant(ADMIN), |route| route.need)
}

/// The kind of confirmation of the users that a request needs. The status and the metrics need none, so that
/// operators can see why a node has no majority.
pub(crate) fn reach(method: &Method, path: &str, web: &[&Web]) -> Option<Reach> {
    if is_status(method, path, web) || matches!(path, "/dashboard/links" | "/dashboard/session") {
        return None;
    }
    Some(if is_read(method) { Reach::Local } else { Reach::Majority })
}

/// Whether a request reads a page that shows no data of the services' clients.
pub(crate) fn is_status(method: &Method, path: &str, web: &[&Web]) -> bool {
    find_route(method, path, web).is_some_and(|route| route.effect == Effect::Status)
}

#[cfg(test)]
mod tests {
    use quorate_runtime::cluster::users::{MEMBERS, STATUS};

    use super::*;

    #[test]
    fn only_changes_need_a_majority_and_the_status_needs_no_current_users() {
        for (method, path, expected) in [
            (Method::GET, "/status", None),
            (Method::GET, "/cluster", None),
            (Method::GET, "/metrics", None),
            (Method::GET, "/findings", None),
            (Method::GET, "/dashboard/stream", None),
            (Method::POST, "/dashboard/session", None),
            (Method::GET, "/users", Some(Reach::Local)),
            (Method::POST, "/users/a", Some(Reach::Majority)),
        ] {
            assert_eq!(reach(&method, path, &[]), expected, "{method} {path}");
        }
    }

    #[test]
    fn a_request_without_a_route_needs_the_grant_admin() {
        for (method, path, expected) in [
            (Method::GET, "/health", Need::Nothing),
            (Method::GET, "/drain/2", Need::Grant(STATUS)),
            (Method::POST, "/drain/2", Need::Grant(MEMBERS)),
            (Method::GET, "/dashboard/a.js", Need::User),
            (Method::GET, "/dashboard/sign-in", Need::Grant(ADMIN)),
            (Method::POST, "/users/a/grant", Need::Grant(ADMIN)),
            (Method::POST, "/skip/kv/17", Need::Grant(ADMIN)),
            (Method::GET, "/new", Need::Grant(ADMIN)),
        ] {
            assert_eq!(need(&method, path, &[]), expected, "{method} {path}");
        }
    }
}
