//! Generates `docs/reference/routes.md` from the routes' declarations.

use quorate_contracts::admin::{Effect, Need, Route};
use quorate_server::{WEB, all_routes, find_route};

use crate::page;

const INTRODUCTION: &str = "\
These are the routes of [the admin port](admin-api.md). Bodies are JSON unless the table says otherwise.
Other paths below `/dashboard/` are internal, and may change.

| request | needs | changes | reply or effect |
| --- | --- | --- | --- |
";

fn row(Route { method, path, need, effect, summary }: &Route) -> String {
    let need = match need {
        Need::Nothing => "nothing".into(),
        Need::User => "a user".into(),
        Need::Grant(grant) => format!("`{grant}`"),
    };
    let changes = if *effect == Effect::Change { "yes" } else { "no" };
    format!("| `{method} {path}` | {need} | {changes} |{summary} |\n")
}

#[test]
fn released_routes_are_on_their_page() {
    let mut routes = Vec::from_iter(all_routes(WEB).filter(|route| !route.summary.is_empty()));
    routes.sort_by_key(|route| (route.path, route.method));
    let rows: String = routes.into_iter().map(row).collect();
    page::check("routes.md", "Admin routes", &format!("{INTRODUCTION}{rows}"));
}

#[test]
fn no_route_gets_the_grant_of_another() {
    for route in all_routes(WEB) {
        let path = route.path.replace("{file}", "a.js").replace('*', "a/");
        assert_eq!(find_route(&route.method.parse().unwrap(), &path, WEB), Some(route));
    }
}
