//! Checks the dashboard's files, together with the pages of all services.

use axum::http::StatusCode;
use futures_util::FutureExt;
use quorate_server::{WEB, dashboard_file};

fn text_of(name: &str) -> String {
    let body = axum::body::to_bytes(dashboard_file(name).into_body(), usize::MAX);
    String::from_utf8(body.now_or_never().unwrap().unwrap().into()).unwrap()
}

/// The name and content of every file that is served to browsers.
fn texts() -> impl Iterator<Item = (String, String)> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../platform/admin/src/dashboard/pages");
    let files = std::fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap());
    let scripts = WEB.iter().flat_map(|web| web.pages()).map(|page| format!("{}.js", page.name));
    let modules = WEB.iter().flat_map(|web| web.modules).map(|(name, _)| (*name).to_owned());
    files.chain(scripts).chain(modules).map(|name| (name.clone(), text_of(&name)))
}

/// The pages must not contain inline code or external URLs, because the Content Security Policy
/// would block them.
#[test]
fn assets_contain_no_inline_script_inline_style_or_external_url() {
    for (name, text) in texts() {
        for bad in [
            "<script>",
            "<style",
            " style=\"",
            " onclick",
            "javascript:",
            "https:",
            "innerHTML",
            "eval(",
        ] {
            assert!(!text.contains(bad), "{name} holds {bad}");
        }
    }
}

/// Every file that a page or script references exists.
#[test]
fn every_referenced_asset_is_embedded() {
    for (of, text) in texts() {
        let named = text.split(['"', '\'']).filter(|word| {
            word.ends_with(".js") || word.ends_with(".css") || word.ends_with(".html")
        });
        for name in named {
            let file = name.rsplit('/').next().unwrap_or(name);
            assert_eq!(dashboard_file(file).status(), StatusCode::OK, "{of} names {name}");
        }
    }
}

#[test]
fn pages_of_services_are_in_the_dashboard() {
    for page in WEB.iter().flat_map(|web| web.pages()) {
        assert!(
            text_of("index.html").contains(&format!("id=\"page-{}\"", page.name)),
            "{}",
            page.name
        );
        let exports = |name| page.script.contains(&format!("export function {name}("));
        assert!(exports("openPage") || exports("updatePage"), "{}", page.name);
        assert!(exports("summarize"), "{}", page.name);
    }
    assert!(!text_of("index.html").contains("of services -->"));
}
