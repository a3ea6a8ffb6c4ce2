//! The dashboard's static files, embedded in the binary.

use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::Web;

/// A file and its content type.
pub(super) struct Asset {
    name: &'static str,
    kind: &'static str,
    pub(super) text: &'static str,
}

/// A service's dashboard page.
pub struct Page {
    /// The page's name in the URL fragment. The script is `/dashboard/NAME.js`.
    pub name: &'static str,
    /// The name by which users know the service. It is the text of the link to the page.
    pub title: &'static str,
    /// The page's initial HTML.
    pub html: &'static str,
    /// The page's JavaScript module, which exports either `openPage` or `updatePage`. `openPage`
    /// runs each time the user opens the page. While the page is open, `updatePage` is called with
    /// each update of the cluster's state. The module also exports `summarize` for the overview
    /// page (`pages/services.js`). If it exports its service's `GRANT`, users with only that grant see the
    /// page too, without its elements of the class `of-cluster`. For them, `updateOwnPage` is called
    /// each second in place of `updatePage`.
    pub script: &'static str,
}

impl Page {
    fn link(&self) -> String {
        let Self { name, title, .. } = self;
        let script = format!("/dashboard/{name}.js");
        let preload = format!("<link rel=\"modulepreload\" href=\"{script}\">");
        format!("<a href=\"#{name}\" data-script=\"{script}\">{title}</a>{preload}\n")
    }

    fn section(&self) -> String {
        let Self { name, title, html, .. } = self;
        format!("<section id=\"page-{name}\" aria-label=\"{title}\" hidden>\n{html}</section>\n")
    }

    /// Whether `name` is this page's script.
    fn is_script(&self, name: &str) -> bool {
        name.strip_suffix(".js") == Some(self.name)
    }
}

/// Builds the main page by inserting each service's link and section at the placeholder comments in
/// the HTML.
fn index(web: &[&Web]) -> String {
    let index = find("index.html").map_or("", |asset| asset.text);
    let pages = || web.iter().flat_map(|web| web.pages());
    let links: String = pages().map(Page::link).collect();
    let sections: String = pages().map(Page::section).collect();
    let index = index.replace("<!-- links of services -->", &links);
    index.replace("<!-- sections of services -->", &sections)
}

macro_rules! asset {
    ($name:literal, $kind:literal) => {
        Asset {
            name: $name,
            kind: concat!($kind, "; charset=utf-8"),
            text: include_str!(concat!("pages/", $name)),
        }
    };
}

const ASSETS: &[Asset] = &[
    asset!("index.html", "text/html"),
    asset!("style.css", "text/css"),
    asset!("app.js", "text/javascript"),
    asset!("dom.js", "text/javascript"),
    asset!("figures.js", "text/javascript"),
    asset!("health.js", "text/javascript"),
    asset!("services.js", "text/javascript"),
    asset!("workers.js", "text/javascript"),
    asset!("news.js", "text/javascript"),
    asset!("login.html", "text/html"),
    asset!("login.js", "text/javascript"),
    asset!("access.js", "text/javascript"),
    asset!("accesses.js", "text/javascript"),
    asset!("issuers.js", "text/javascript"),
    asset!("account.js", "text/javascript"),
    asset!("overview.js", "text/javascript"),
    asset!("capacity.js", "text/javascript"),
    asset!("raft.js", "text/javascript"),
    asset!("events.js", "text/javascript"),
    asset!("picture.js", "text/javascript"),
    asset!("logs.js", "text/javascript"),
    asset!("members.js", "text/javascript"),
    asset!("plots.js", "text/javascript"),
    asset!("data.js", "text/javascript"),
    asset!("edits.js", "text/javascript"),
    asset!("compare.js", "text/javascript"),
    asset!("watches.js", "text/javascript"),
    asset!("clients.js", "text/javascript"),
    asset!("session.js", "text/javascript"),
    asset!("requests.js", "text/javascript"),
    asset!("actions.js", "text/javascript"),
    asset!("nodes.js", "text/javascript"),
    asset!("usage.js", "text/javascript"),
    asset!("users.js", "text/javascript"),
    asset!("backups.js", "text/javascript"),
    asset!("settings.js", "text/javascript"),
    asset!("audit.js", "text/javascript"),
    asset!("operations.js", "text/javascript"),
    asset!("charts.js", "text/javascript"),
    asset!("playground.html", "text/html"),
    asset!("playground.css", "text/css"),
    asset!("playground.js", "text/javascript"),
    asset!("player.html", "text/html"),
    asset!("player.css", "text/css"),
    asset!("lesson.js", "text/javascript"),
    asset!("trace.js", "text/javascript"),
    asset!("diagram.js", "text/javascript"),
    asset!("player.js", "text/javascript"),
];

/// The Content Security Policy. It allows scripts, styles and data to be loaded only from this
/// port. It also forbids frames, forms and inline code.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Looks up a file in `ASSETS` by name.
pub(super) fn find(name: &str) -> Option<&'static Asset> {
    ASSETS.iter().find(|asset| asset.name == name)
}

/// Serves a static file with security headers. Responds with status 404 if the file does not exist.
pub fn give(name: &str, web: &[&Web]) -> Response {
    if let Some(page) = web.iter().flat_map(|web| web.pages()).find(|page| page.is_script(name)) {
        return (headers("text/javascript; charset=utf-8"), page.script).into_response();
    }
    if let Some((_, text)) = web.iter().flat_map(|web| web.modules).find(|(own, _)| *own == name) {
        return (headers("text/javascript; charset=utf-8"), *text).into_response();
    }
    match find(name) {
        Some(Asset { kind, name: "index.html", .. }) => (headers(kind), index(web)).into_response(),
        Some(Asset { kind, text, .. }) => (headers(kind), *text).into_response(),
        None => (StatusCode::NOT_FOUND, "the dashboard has no such page").into_response(),
    }
}

/// Returns the response headers. They make browsers refetch the files, so that an upgrade takes
/// effect. Refetching is cheap because the files are small.
fn headers(kind: &'static str) -> [(HeaderName, &'static str); 5] {
    [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-cache"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ]
}
