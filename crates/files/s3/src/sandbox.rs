//! Keeps a stored page from running scripts. Browsers share cookies between the ports of a host, so
//! a page gets an origin of its own. Players and PDF viewers do not work under that policy.

use crate::response::{Response, WithHeaders};

/// The media types that no browser runs as a page. XML is missing because it can hold scripts.
const PASSIVE: [(&str, &str); 5] = [
    ("application", "json ogg pdf"),
    (
        "audio",
        "3gpp aac aiff flac m4a matroska mp3 mp4 mpeg ogg opus vnd.wave wav wave webm x-aac x-aiff \
         x-flac x-m4a x-matroska x-mp3 x-wav",
    ),
    ("image", "apng avif bmp gif heic jpeg jpg jxl png tiff vnd.microsoft.icon webp x-icon"),
    ("text", "plain"),
    ("video", "3gpp matroska mp4 mpeg ogg quicktime webm x-m4v x-matroska"),
];

pub(crate) fn sandboxed(response: Response) -> Response {
    let content_type = response.headers().get("content-type").and_then(|it| it.to_str().ok());
    let policy = (!content_type.is_some_and(is_passive)).then_some("sandbox");
    response.with("x-content-type-options", "nosniff").with_some("content-security-policy", policy)
}

/// Whether browsers never run this type as a page. If a header lists several types, browsers use the last, so
/// a value with a second slash does not count as passive.
fn is_passive(content_type: &str) -> bool {
    let content_type = content_type.to_ascii_lowercase();
    let [kind, rest] = Vec::from_iter(content_type.split('/'))[..] else { return false };
    let subtype = rest.split(';').next().unwrap_or_default().trim_end();
    PASSIVE.iter().any(|(own, all)| *own == kind && all.split(' ').any(|it| it == subtype))
}
