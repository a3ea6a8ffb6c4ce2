//! Responses, and what the standards say that they contain.

use std::io::Write;

use encoding_rs::{KOI8_R, SHIFT_JIS, WINDOWS_1251};
use flate2::Compression;
use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};

use super::*;

const HTML: &str = "Content-Type: text/html";
const XHTML: &str = "Content-Type: application/xhtml+xml";
const PAGE_BYTES_MAX: usize = 200_000;

/// Reads a response to `/a/b?q`. The header lines are separated by `|`.
fn read(headers: &str, mut body: &[u8], may_be_sitemap: bool) -> io::Result<Content> {
    let fields = headers.split('|').filter_map(|line| line.split_once(':'));
    let headers = Headers(fields.map(|(name, value)| (name.into(), value.into())).collect());
    let wanted = Purpose { page_bytes_max: PAGE_BYTES_MAX, may_be_sitemap };
    let url = "http://site.test/a/b?q".parse().unwrap();
    Ok(Download::read(&headers, &mut body, wanted)?.parse(&url, &headers))
}

fn page(headers: &str, body: impl AsRef<[u8]>) -> Page {
    match read(headers, body.as_ref(), false) {
        Ok(Content::Page(page)) => page,
        other => panic!("{headers}: {}: {other:?}", body.as_ref().escape_ascii()),
    }
}

fn paths<'a>(urls: impl IntoIterator<Item = &'a Url>) -> String {
    Vec::from_iter(urls.into_iter().map(Url::as_str)).join(" ").replace("http://site.test", "")
}

macro_rules! compressed {
    ($encoder:ident, $bytes:expr) => {{
        let mut encoder = $encoder::new(Vec::new(), Compression::fast());
        encoder.write_all($bytes).unwrap();
        encoder.finish().unwrap()
    }};
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    ruzstd::encoding::compress_to_vec(bytes, ruzstd::encoding::CompressionLevel::Fastest)
}

fn gzip(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    compressed!(GzEncoder, bytes.as_ref())
}

#[test]
fn links_are_resolved_as_by_a_browser() {
    for (source, expected) in [
        ("<A HREF=c><a href=' c#top '>", "/a/c"),
        ("<a href=../../c><a href=?x&amp;y&copy=1>", "/a/b?x&y&copy=1 /c"),
        ("<a href='c\n\td' href=e>", "/a/cd"),
        ("<a href=c><base target=x><base href=/d/><base href=/e/>", "/d/c"),
        ("<base href='javascript:x'><a href=c>", "/a/c"),
        ("<a href=//site.test/c><iframe src=d></iframe>", "/a/d /c"),
        ("<frameset><frame src=c><noframes><a href=d></noframes>", "/a/c /a/d"),
        ("<noscript><meta http-equiv=refresh content='0;url=c'><a href=d></noscript>", "/a/c /a/d"),
        ("<meta http-equiv=Refresh content=\"0; URL = 'c?x=1' y\">", "/a/c?x=1"),
        (
            "<meta http-equiv=refresh content='0.5, c?x=1'><meta http-equiv=refresh content=9>",
            "/a/c?x=1",
        ),
        (
            "<link rel=next href=c><link rel='alternate stylesheet' href=d><link rel=icon href=e>",
            "/a/c",
        ),
        ("<svg><a xlink:href=c><style/><script/></a></svg><a href=d>", "/a/c /a/d"),
        ("<!-- <a href=c> --><script>'<a href=d>'</script><a name=e>", ""),
        ("<template><a href={{c}}><meta name=robots content=none></template><a href=d>", "/a/d"),
        ("<textarea><a href=c></textarea><xmp><a href=d></xmp>", ""),
        ("<a rel='external\tNoFollow' href=c></a><a rel=nofollowing href=d>", "/a/d"),
        ("<a href=c><meta name=ROBOTS content='index, nofollow'>", ""),
        ("<a href=c><meta name=robots content='max-image-preview: none'>", "/a/c"),
        ("<meta charset=windows-1251><a href='&#1103;?&#1103;'>", "/a/%D1%8F?%FF"),
    ] {
        assert_eq!(paths(&page(HTML, source).links), expected, "{source}");
    }
    assert_eq!(paths(&page("Refresh: 0; url=c", "").links), "/a/c");
}

#[test]
fn only_visible_text_is_extracted() {
    for (headers, source, title, text) in [
        (
            HTML,
            "<title>A &amp;\r\nB</title><style>p{}</style><p>Hash<wbr>Map<p>1\t&lt; 2",
            "A & B",
            "HashMap 1 < 2",
        ),
        (HTML, "<svg><title/></svg>hello", "", "hello"),
        (
            HTML,
            "<svg><title>icon</title><desc>d</desc><text><![CDATA[a<b]]></text></svg><title>T</title>",
            "T",
            "a<b",
        ),
        (
            HTML,
            "<svg><foreignObject><script>'</svg>'</script>a</foreignObject><style/></svg>b",
            "",
            "a b",
        ),
        (HTML, "<math><mi>x</mi><annotation>tex</annotation><title/></math>y", "", "x y"),
        (HTML, "<svg><path><p>a<script><p>b</script>", "", "a"),
        (HTML, "<script><!--<script></script>a--></script>b", "", "b"),
        (
            HTML,
            "<title>1</title><title>2</title><template>a<p>b</template><noscript>c</noscript>d",
            "1",
            "d",
        ),
        (HTML, "<div><template shadowrootmode=open>a</template></div>", "", "a"),
        (HTML, "<table><tr><td>b<td>c</tr>a</table>", "", "a b c"),
        (HTML, "H<sub>2</sub>O <b>a<p>b</b>c hy&shy;phen a\u{1b}b", "", "H2O a bc hyphen a b"),
        (
            XHTML,
            "<html><head><title/><script src='a'/></head><body>a<br/><![CDATA[<b>]]></body></html>",
            "",
            "a <b>",
        ),
        ("Content-Type: text/plain; name=a.html", "<b>a</b>\n", "", "<b>a</b>"),
        ("Content-Type: ", "<b>a</b>", "", "a"),
    ] {
        let page = page(headers, source);
        assert_eq!((&*page.title, &*page.text), (title, text), "{source}");
    }
}

#[test]
fn robots_headers_apply_to_all_text() {
    let both = page("X-Robots-Tag: otherbot: none|x-robots-tag: nofollow", "<a href=c>");
    assert!(both.links.is_empty() && !both.directives.no_index);
    assert!(page("Content-Type: text/plain|X-Robots-Tag: noindex", "a").directives.no_index);
    assert!(page(HTML, "<meta name=Quorate content=none>").directives.no_index);
}

#[test]
fn the_encoding_is_found_as_the_html_standard_says() {
    let late = format!("<!--{}--><meta charset=macintosh>", " ".repeat(2000));
    for (content_type, markup, bytes) in [
        ("text/html", "", &b"\xc3\xa9"[..]),
        ("text/html; charset=\"macintosh\"", "<meta charset=utf-8>", b"\x8e"),
        ("text/html; a=\";charset=utf-8\"; CharSet=macintosh", "", b"\x8e"),
        ("text/html; charset=nonsense", "<META CHARSET = ' macintosh '>", b"\x8e"),
        ("text/html; charset=latin1", "", b"\xef\xbb\xbf\xc3\xa9"),
        ("text/html", "", b"\xff\xfe\xe9\0"),
        ("text/plain; charset=utf-16be", "", b"\0\xe9"),
        (
            "text/html",
            "<script charset=utf-8></script><link charset=utf-8><meta charset=macintosh>",
            b"\x8e",
        ),
        (
            "text/html",
            "<!-- <meta charset=utf-8> --><meta charset=nonsense><meta charset=mac>",
            b"\x8e",
        ),
        ("text/html", "<meta content='text/html; charset = mac' http-equiv=Content-Type>", b"\x8e"),
        ("text/html", "<meta name=description content='charset=koi8-r'>", b"\xc3\xa9"),
        ("text/html", "<meta charset=utf-16>", b"\xc3\xa9"),
        ("text/html", "<meta charset=x-user-defined>", b"\xe9"),
        ("text/html", &late, b"\x8e"),
        (
            "application/xhtml+xml",
            "<?xml version='1.0' encoding='macintosh'?><meta charset='utf-8'/>",
            b"\x8e",
        ),
    ] {
        let page =
            page(&format!("Content-Type: {content_type}"), [markup.as_bytes(), bytes].concat());
        assert_eq!(page.text, "é", "{content_type}: {markup}");
    }
    assert_eq!(
        page("Content-Type: text/plain", "<meta charset=koi8-r>é").text,
        "<meta charset=koi8-r>é"
    );
}

#[test]
fn an_undeclared_encoding_is_detected() {
    for (encoding, text) in [
        (encoding_rs::WINDOWS_1252, "Le café est déjà prêt"),
        (WINDOWS_1251, "Съешь же ещё этих мягких французских булок"),
        (KOI8_R, "Съешь же этих мягких французских булок"),
        (SHIFT_JIS, "これは日本語の文章です。"),
    ] {
        assert_eq!(page(HTML, encoding.encode(text).0).text, text);
    }
    assert_eq!(page(HTML, ["привет ".as_bytes(), b"\xd0"].concat()).text, "привет \u{fffd}");
}

#[test]
fn every_coding_is_removed_and_a_truncated_one_is_an_error() {
    const TEXT: &[u8] = b"hello hello hello hello";
    for (headers, body) in [
        ("Content-Encoding: GZIP", gzip(TEXT)),
        ("Content-Encoding: x-gzip", [gzip(&TEXT[..3]), gzip(&TEXT[3..])].concat()),
        ("Content-Encoding: deflate", compressed!(ZlibEncoder, TEXT)),
        ("Content-Encoding: deflate", compressed!(DeflateEncoder, TEXT)),
        ("Content-Encoding: br", b"\x1b\x16\x00\xf8\x8d\x94\x6e\xde\x44\x55\x86\x96\x6c\x20\x6f\x21\x4f\x1c\xe0\x38".into()),
        ("Content-Encoding: zstd", b"\x28\xb5\x2f\xfd\x04\x58\x65\x00\x00\x30\x68\x65\x6c\x6c\x6f\x20\x01\x00\x99\x4b\x11\x17\x5e\xae\x0d".into()),
        ("Content-Encoding: zstd", [&b"\x50\x2a\x4d\x18\x01\0\0\0!"[..], &zstd(&TEXT[..3]), &zstd(&TEXT[3..])].concat()),
        ("Content-Encoding: deflate, identity|Content-Encoding: gzip", gzip(compressed!(ZlibEncoder, TEXT))),
        ("Transfer-Encoding: gzip, chunked", gzip(TEXT)),
    ] {
        assert_eq!(page(headers, &body).source.as_bytes(), TEXT, "{headers}");
        assert!(read(headers, &body[..body.len() - 2], false).is_err(), "{headers}");
        assert_eq!(page(headers, "").source, "");
    }
    assert_eq!(page("Content-Encoding: gzip", [gzip("a"), b"\r\n".into()].concat()).source, "a");
    assert_eq!(page("Content-Encoding: UTF-8", "a").source, "a");
    let refusal = read("Content-Encoding: compress", b"\x1f\x9d", false).unwrap_err();
    assert_eq!(refusal.to_string(), "the coding \"compress\" is not supported");
}

#[test]
fn what_cannot_be_stored_is_refused_with_its_cause() {
    let formatting: String = (0..2000).map(|n| format!("<b a={n}>")).collect();
    for (headers, body, cause) in [
        ("Content-Type: image/png", b"a".into(), "image/png"),
        ("Content-Type: application/vnd.ms-htmlhelp", b"a".into(), "htmlhelp"),
        ("", b"\x89PNG\r\n\x1a\n\0".into(), "binary data"),
        ("Content-Type: text/plain", b"%PDF-1.7".into(), "binary data"),
        (HTML, gzip("a"), "a gzip file"),
        ("Content-Encoding: gzip", gzip(" ".repeat(PAGE_BYTES_MAX + 1)), "TooLarge"),
        (HTML, b"<meta charset=iso-2022-kr>".into(), "character encoding"),
        (HTML, format!("<p>{formatting}{}", "<p>a".repeat(2000)).into(), "too many"),
    ] {
        let content = format!("{:?}", read(headers, &body, false).unwrap());
        assert!(
            content.contains(cause) && !content.starts_with("Page"),
            "{headers}: {content:.200}"
        );
    }
}

#[test]
fn sitemaps_are_read_in_every_format() {
    let set = |urls: &str| {
        format!("<urlset xmlns='http://www.sitemaps.org/schemas/sitemap/0.9'>{urls}</urlset>")
    };
    let one = set("<url><loc>http://site.test/c</loc></url>");
    let large = set(&("<!---->".repeat(PAGE_BYTES_MAX / 4) + "<url><loc>/c</loc></url>"));
    for (body, expected, is_damaged) in [
        (format!("\u{feff}<?xml version='1.0'?>\n<?xml-stylesheet href='s'?><!-- c -->{one}").into(), "/c", false),
        (gzip(&one), "/c", false),
        (large.into(), "/c", false),
        (set("<url><loc>\n /c?a&amp;b&#38;c&d </loc></url><url><loc><![CDATA[/d?a&amp;]]></loc></url>").into(), "/c?a&b&c&d /d?a&amp;", false),
        (set("<url><i:image><i:loc>/d</i:loc></i:image><loc>/c</loc></url><url><loc/></url>").into(), "/c", false),
        (b"<s:sitemapindex><s:sitemap><s:loc>/c</s:loc></s:sitemap></s:sitemapindex>".into(), "/c", false),
        (b"<rss><channel><link>/d</link><item><link>/c</link></item></channel></rss>".into(), "/c", false),
        (b"<feed><entry><link rel='edit' href='/d'/><link href='/c?a&amp;b'/></entry></feed>".into(), "/c?a&b", false),
        (b"http://site.test/c\r\n\r\nhttp://site.test/d\r\n".into(), "/c /d", false),
        (b"<urlset><url><loc>/c</loc></url><url><loc>/d".into(), "/c", true),
    ] {
        let body: Vec<u8> = body;
        let Ok(Content::Sitemap(links, damage)) = read(HTML, &body, true) else { panic!("{expected}") };
        assert_eq!((&*paths(links.iter().map(|it| &it.url)), damage.is_some()), (expected, is_damaged));
    }
    assert_eq!(page("Content-Type: text/plain", "http://site.test/c").text, "http://site.test/c");
}
