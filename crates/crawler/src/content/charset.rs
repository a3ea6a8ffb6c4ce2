//! Finds the character encoding of a body (HTML, 13.2.3).

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, REPLACEMENT, UTF_8, WINDOWS_1252, X_USER_DEFINED};

use super::dom::Element;

/// The encoding that the byte order mark or else the `Content-Type` header names.
pub(super) fn certain(content_type: &str, body: &[u8]) -> Option<&'static Encoding> {
    let mut is_quoted = false;
    let mut parameters = content_type.split(|it| {
        is_quoted ^= it == '"';
        it == ';' && !is_quoted
    });
    let is_charset = |it: &&str| it.trim_start().to_ascii_lowercase().starts_with("charset");
    let declared = parameters.find(is_charset).and_then(|it| value_of("charset", it));
    Encoding::for_bom(body).map(|(encoding, _)| encoding).or(declared)
}

/// The encoding that a `<meta>` element declares.
pub(super) fn of_meta(element: &Element) -> Option<&'static Encoding> {
    if element.name() != "meta" {
        return None;
    }
    let named = element.get("charset").and_then(|label| Encoding::for_label(label.as_bytes()));
    let pragma = element.get("http-equiv").filter(|it| it.eq_ignore_ascii_case("content-type"));
    let declared = named.or_else(|| value_of("charset", pragma.and(element.get("content"))?));
    declared.map(declared_inside)
}

/// The encoding that an XML declaration names.
pub(super) fn of_xml_declaration(body: &[u8]) -> Option<&'static Encoding> {
    let declaration = body.strip_prefix(b"<?xml")?.split(|it| *it == b'>').next()?;
    value_of("encoding", str::from_utf8(declaration).ok()?).map(declared_inside)
}

/// Corrects an encoding that a document declares in ASCII, which rules out UTF-16.
fn declared_inside(encoding: &'static Encoding) -> &'static Encoding {
    match encoding {
        it if it == X_USER_DEFINED => WINDOWS_1252,
        it if it == REPLACEMENT => it,
        it => it.output_encoding(),
    }
}

/// Finds `key = label` in a text.
fn value_of(key: &str, text: &str) -> Option<&'static Encoding> {
    let text = text.to_ascii_lowercase();
    let value = text.split(key).skip(1).find_map(|rest| rest.trim_start().strip_prefix('='))?;
    let label =
        value.trim_start().trim_start_matches(['"', '\'']).split(['"', '\'', ';', ',', ' ']);
    Encoding::for_label(label.into_iter().next()?.as_bytes())
}

/// Guesses the encoding from the bytes. The body may end in the middle of a character.
pub(super) fn guess(body: &[u8]) -> &'static Encoding {
    // Most pages are valid UTF-8, and the detector would run each of its decoders over them.
    if str::from_utf8(body).is_ok() {
        return UTF_8;
    }
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(body, false);
    detector.guess(None, Utf8Detection::Allow)
}

/// Decodes a body, and removes its byte order mark.
pub(super) fn decode(encoding: &'static Encoding, body: &[u8]) -> Result<String, String> {
    if encoding == REPLACEMENT {
        return Err("the page has a character encoding that the HTML standard forbids".into());
    }
    Ok(encoding.decode_with_bom_removal(body).0.into_owned())
}
