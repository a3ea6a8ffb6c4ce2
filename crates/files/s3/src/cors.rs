//! A bucket's rules for requests from the pages of other origins.

use quorate_namespace::objects::Settings;

use crate::error::{Result, ensure, error};
use crate::request::Request;
use crate::response::{Response, WithHeaders, empty};
use crate::xml::Child::{Groups, Text, Texts};
use crate::xml::{Element, Xml};

pub(crate) const SETTING: &str = "cors";
const ROOT: &str = "CORSConfiguration";
const METHOD: &str = "access-control-request-method";
const HEADERS: &str = "access-control-request-headers";

/// Checks a configuration, and returns it as it is stored.
pub(crate) fn check(document: &[u8]) -> Result<Vec<u8>> {
    let root = Element::parse(document, ROOT)?;
    ensure!(
        (1..=100).contains(&root.only(&[Groups("CORSRule")])?.children.len()),
        MalformedXML,
        "There must be 1 to 100 rules"
    );
    root.children.iter().try_for_each(check_rule).map(|()| root.to_document())
}

/// The configuration as a bucket returns it. Each rule lists the names and texts of its elements.
pub fn cors_document(rules: &[Vec<(&str, String)>]) -> Result<String> {
    let document = Xml::document(ROOT, |xml| {
        for rule in rules {
            xml.element("CORSRule", |xml| rule.iter().for_each(|(name, it)| xml.leaf(name, it)));
        }
    });
    Ok(String::from_utf8_lossy(&check(&document)?).into_owned())
}

fn check_rule(rule: &Element) -> Result<()> {
    rule.only(&[
        Text("ID"),
        Texts("AllowedOrigin"),
        Texts("AllowedMethod"),
        Texts("AllowedHeader"),
        Texts("ExposeHeader"),
        Text("MaxAgeSeconds"),
    ])?;
    rule.required("AllowedOrigin")?;
    rule.required("AllowedMethod")?;
    rule.number::<u32>("MaxAgeSeconds")?;
    let is_method =
        |it: &Element| ["GET", "HEAD", "PUT", "POST", "DELETE"].contains(&it.text.as_str());
    ensure!(
        rule.all("AllowedMethod").all(is_method),
        InvalidRequest,
        "A rule names an unsupported method"
    );
    let mut patterns = rule.all("AllowedOrigin").chain(rule.all("AllowedHeader"));
    ensure!(
        patterns.all(|it| it.text.matches('*').count() <= 1),
        InvalidRequest,
        "A pattern has at most one *"
    );
    Ok(())
}

fn matches(pattern: &str, text: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    let text = text.to_ascii_lowercase();
    let around = |(start, end)| text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end));
    pattern.split_once('*').map_or(pattern == text, around)
}

fn allows(rule: &Element, request: &Request, origin: &str) -> bool {
    let has = |name, text| rule.all(name).any(|pattern| matches(&pattern.text, text));
    let mut headers = request.header(HEADERS).unwrap_or_default().split(',').map(str::trim);
    has("AllowedOrigin", origin)
        && has("AllowedMethod", request.header(METHOD).unwrap_or(request.method.as_str()))
        && headers.all(|name| name.is_empty() || has("AllowedHeader", name))
}

/// The first rule that allows a request.
pub(crate) fn rule_for(request: &Request, settings: &Settings) -> Option<Element> {
    let origin = request.header("origin")?;
    let root = Element::parse(settings.get(SETTING)?, ROOT).ok()?;
    root.children.into_iter().find(|rule| allows(rule, request, origin))
}

pub(crate) fn add_headers(response: Response, request: &Request, rule: &Element) -> Response {
    let is_for_all = rule.all("AllowedOrigin").any(|it| it.text == "*");
    let exposed = Some(rule.texts("ExposeHeader").join(", ")).filter(|it| !it.is_empty());
    response
        .with_some(
            "access-control-allow-origin",
            if is_for_all { Some("*") } else { request.header("origin") },
        )
        .with_some("access-control-allow-credentials", (!is_for_all).then_some(true))
        .with("access-control-allow-methods", rule.texts("AllowedMethod").join(", "))
        .with_some("access-control-allow-headers", request.header(HEADERS))
        .with_some("access-control-expose-headers", exposed)
        .with_some("access-control-max-age", rule.text("MaxAgeSeconds"))
        .with("vary", "Origin, Access-Control-Request-Headers, Access-Control-Request-Method")
}

/// Answers a browser's `OPTIONS` request. The caller adds the rule's headers.
pub(crate) fn preflight(request: &Request, rule: Option<&Element>) -> Result<Response> {
    let is_complete = request.header("origin").is_some() && request.header(METHOD).is_some();
    ensure!(
        is_complete,
        BadRequest,
        "A preflight request needs Origin and Access-Control-Request-Method"
    );
    rule.map(|_| empty(200))
        .ok_or_else(|| error!(AccessForbidden, "The bucket's CORS rules do not allow this request"))
}
