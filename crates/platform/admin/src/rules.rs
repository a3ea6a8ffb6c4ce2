//! What each route of the admin port needs. A route without a rule needs the grant `admin`.

use axum::http::Method;
use quorate_runtime::cluster::users::{ADMIN, BACKUP, MEMBERS, STATUS};

use crate::Web;

/// What a request must prove.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// Nothing: the answer is public, or the handler checks a proof of its own.
    Nothing,
    /// That it comes from any user.
    User,
    /// That its user has this grant.
    Grant(&'static str),
}

/// Says what the requests for a path need. In the path, `{name}` stands for one segment, `{file}`
/// for one with a dot, and a final `*` for any rest. The first rule that matches applies.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    only_reads: bool,
    is_status: bool,
    path: &'static str,
    need: Need,
}

impl Rule {
    /// A rule for `GET` and `HEAD`.
    pub const fn get(path: &'static str, need: Need) -> Self {
        Self { only_reads: true, is_status: false, path, need }
    }

    /// A rule for all methods.
    pub const fn any(path: &'static str, need: Need) -> Self {
        Self { only_reads: false, is_status: false, path, need }
    }

    /// A rule for a page that shows no data of the services' clients. A dashboard's cookie opens it
    /// without the session's key.
    pub const fn status(path: &'static str) -> Self {
        Self { is_status: true, ..Self::get(path, Need::Grant(STATUS)) }
    }

    /// Like [`Rule::status`], for a page that every user may read.
    pub const fn common_status(path: &'static str) -> Self {
        Self { need: Need::User, ..Self::status(path) }
    }
}

const RULES: &[Rule] = &[
    // Probes cannot authenticate, and learn only whether the node is serving.
    Rule::get("/health", Need::Nothing),
    Rule::get("/ready/{protocol}", Need::Nothing),
    // These requests carry their own proof, or get only what is public.
    Rule::any("/join", Need::Nothing),
    Rule::any("/renew", Need::Nothing),
    Rule::get("/authority", Need::Nothing),
    // Commands find the services' ports here.
    Rule::common_status("/status"),
    Rule::common_status("/cluster"),
    Rule::common_status("/roles"),
    Rule::get("/grants", Need::User),
    Rule::status("/findings"),
    Rule::status("/metrics"),
    Rule::status("/"),
    Rule::status("/dashboard"),
    Rule::status("/dashboard/{file}"),
    Rule::status("/dashboard/player"),
    Rule::status("/dashboard/stream"),
    Rule::status("/dashboard/clients"),
    Rule::status("/dashboard/clients/all"),
    Rule::status("/dashboard/me"),
    Rule::status("/dashboard/history/*"),
    Rule::status("/dashboard/settings"),
    Rule::any("/dashboard/links", Need::Grant(STATUS)),
    Rule::any("/dashboard/session", Need::Grant(STATUS)),
    Rule::status("/config"),
    Rule::status("/drain/*"),
    Rule::any("/backup", Need::Grant(BACKUP)),
    Rule::get("/backup/services/{name}", Need::Grant(BACKUP)),
    Rule::any("/backup/records", Need::Grant(BACKUP)),
    Rule::any("/backup/finished", Need::Grant(BACKUP)),
    Rule::status("/backup/schedule"),
    Rule::status("/backup/authority"),
    Rule::any("/lead/*", Need::Grant(MEMBERS)),
    Rule::any("/drain/*", Need::Grant(MEMBERS)),
    Rule::any("/remove/*", Need::Grant(MEMBERS)),
    Rule::any("/demote/*", Need::Grant(MEMBERS)),
    Rule::any("/restart/*", Need::Grant(MEMBERS)),
    Rule::any("/restarts", Need::Grant(MEMBERS)),
    Rule::any("/level*", Need::Grant(MEMBERS)),
    Rule::any("/invitations*", Need::Grant(MEMBERS)),
    // Users may renew their own credentials.
    Rule::any("/users/{name}/rotate", Need::User),
    Rule::any("/users/{name}/rotated", Need::User),
    Rule::any("/users/{name}/keep", Need::User),
    Rule::any("/users/{name}/renew", Need::User),
    Rule::any("/users/{name}/renewed", Need::User),
    Rule::get("/users/{name}/refusals", Need::User),
];

pub(crate) fn is_read(method: &Method) -> bool {
    method == Method::GET || method == Method::HEAD
}

fn matches(pattern: &str, path: &str) -> bool {
    if let Some(start) = pattern.strip_suffix('*') {
        return path.starts_with(start);
    }
    let fits = |(wanted, name): (&str, &str)| match wanted {
        "{file}" => name.contains('.'),
        _ => wanted == name || wanted.starts_with('{'),
    };
    let wanted = pattern.split('/');
    let names = path.split('/');
    wanted.clone().count() == names.clone().count() && wanted.zip(names).all(fits)
}

fn find(method: &Method, path: &str, web: &[&Web]) -> Option<Rule> {
    let mut rules = RULES.iter().chain(web.iter().flat_map(|web| web.rules));
    rules.find(|rule| (is_read(method) || !rule.only_reads) && matches(rule.path, path)).copied()
}

/// What a request needs.
pub(crate) fn need(method: &Method, path: &str, web: &[&Web]) -> Need {
    find(method, path, web).map_or(Need::Grant(ADMIN), |rule| rule.need)
}

/// Whether a request reads a page that shows no data of the services' clients.
pub(crate) fn is_status(method: &Method, path: &str, web: &[&Web]) -> bool {
    find(method, path, web).is_some_and(|rule| rule.is_status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_without_a_rule_needs_the_grant_admin() {
        for (method, path, expected) in [
            (Method::GET, "/health", Need::Nothing),
            (Method::GET, "/drain/2", Need::Grant(STATUS)),
            (Method::POST, "/drain/2", Need::Grant(MEMBERS)),
            (Method::GET, "/dashboard/a.js", Need::Grant(STATUS)),
            (Method::GET, "/dashboard/sign-in", Need::Grant(ADMIN)),
            (Method::POST, "/users/a/grant", Need::Grant(ADMIN)),
            (Method::POST, "/skip/kv/17", Need::Grant(ADMIN)),
            (Method::GET, "/new", Need::Grant(ADMIN)),
        ] {
            assert_eq!(need(&method, path, &[]), expected, "{method} {path}");
        }
    }
}
