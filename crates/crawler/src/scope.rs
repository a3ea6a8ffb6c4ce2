//! Decides which URLs belong to a crawl, and prevents the crawler from following links into a
//! private network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use url::{Host, Url};

/// The crawler ignores URLs that are longer than this.
const URL_BYTES_MAX: usize = 2048;

/// The part of the web that a crawl may visit.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The first page.
    pub start: Url,
    /// Additional hosts that the crawler may visit on any port.
    pub hosts: Vec<Host>,
    /// Whether every host with a public address may be visited.
    pub any_host: bool,
}

impl Scope {
    /// Creates a scope that covers only this URL's host and port.
    pub fn of(start: Url) -> Self {
        Self { start: canonical(start), hosts: Vec::new(), any_host: false }
    }

    /// Whether a link to this URL is followed.
    pub fn contains(&self, url: &Url) -> bool {
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        matches!(url.scheme(), "http" | "https")
            && url.as_str().len() <= URL_BYTES_MAX
            && !has_credentials
            && (self.any_host || self.was_given(url))
    }

    /// Whether the URL may be fetched, given that its host resolved to `address`.
    pub(crate) fn allows(&self, url: &Url, address: IpAddr) -> bool {
        self.was_given(url) || is_public(address)
    }

    /// Whether the user explicitly specified this URL's host. The default HTTP and HTTPS ports are
    /// treated as equivalent, because sites often redirect from one to the other.
    fn was_given(&self, url: &Url) -> bool {
        (url.host(), url.port()) == (self.start.host(), self.start.port())
            || url.host().is_some_and(|host| self.hosts.contains(&host.to_owned()))
    }
}

/// Returns the canonical form of a URL, which is used in the queue.
pub(crate) fn canonical(mut url: Url) -> Url {
    url.set_fragment(None);
    if url.path().contains('%') {
        url.set_path(&normalize_escapes(url.path()));
    }
    url
}

/// Decodes unnecessary percent escapes and converts the remaining ones to upper case (RFC 3986,
/// 6.2.2).
pub(crate) fn normalize_escapes(text: &str) -> String {
    let digit = |at: usize| text.as_bytes().get(at).and_then(|it| char::from(*it).to_digit(16));
    let mut normal = String::new();
    let mut at = 0;
    while let Some(&first) = text.as_bytes().get(at) {
        let (byte, is_plain, width) = match (first, digit(at + 1), digit(at + 2)) {
            (b'%', Some(high), Some(low)) => {
                let byte = (high * 16 + low) as u8;
                (byte, byte.is_ascii_alphanumeric() || b"-._~".contains(&byte), 3)
            }
            _ => (first, first.is_ascii_graphic() && first != b'%', 1),
        };
        if is_plain {
            normal.push(byte.into());
        } else {
            normal.push_str(&format!("%{byte:02X}"));
        }
        at += width;
    }
    normal
}

fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => is_public_v4(address),
        IpAddr::V6(address) => is_public_v6(address),
    }
}

/// Whether an IPv4 address is public, according to IANA's registry of special-purpose addresses.
fn is_public_v4(address: Ipv4Addr) -> bool {
    let is_reserved = matches!(
        address.octets(),
        [0 | 127 | 224.., ..] | [100, 64..128, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]
    );
    !(is_reserved || address.is_private() || address.is_link_local() || address.is_documentation())
}

fn is_public_v6(address: Ipv6Addr) -> bool {
    match address.segments() {
        // A NAT64 address embeds an IPv4 address in its last four bytes, so check that address.
        [0x64, 0xff9b, 0, 0, 0, 0, ..] => is_public_v4(Ipv4Addr::from(address.to_bits() as u32)),
        // IPv4 tunnels and the range reserved for documentation.
        [0x2001, ..0x200 | 0xdb8, ..] | [0x2002, ..] => false,
        [first, ..] => (0x2000..0x3fff).contains(&first),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        text.parse().unwrap()
    }

    #[test]
    fn a_crawl_stays_on_its_host_and_port() {
        let scope = Scope::of(url("http://site.test/docs/"));
        for (link, expected) in [
            ("http://SITE.test:80/other", true),
            ("https://site.test/", true),
            ("http://site.test:8080/", false),
            ("http://www.site.test/", false),
            ("http://site.test@other.test/", false),
            ("http://user:secret@site.test/", false),
            ("ftp://site.test/", false),
            ("mailto:me@site.test", false),
        ] {
            assert_eq!(scope.contains(&url(link)), expected, "{link}");
        }
    }

    #[test]
    fn only_seed_hosts_may_have_private_addresses() {
        let scope = Scope { any_host: true, ..Scope::of(url("http://site.test/")) };
        let allows = |link, address: &str| scope.allows(&url(link), address.parse().unwrap());
        let private = "0.0.0.0 10.1.2.3 100.64.0.1 127.0.0.2 169.254.1.1 172.31.0.1 192.168.0.1 224.0.0.1 \
                       :: ::1 ::ffff:10.0.0.1 64:ff9b::a00:1 2002:a00:1:: fd00::1 fe80::1";
        for address in private.split(' ') {
            assert!(!allows("http://other.test/", address), "{address}");
            assert!(allows("http://site.test/", address), "{address}");
        }
        for address in ["100.128.0.1", "172.32.0.1", "2a00::1", "64:ff9b::ac20:1"] {
            assert!(allows("http://other.test/", address), "{address}");
        }
    }

    #[test]
    fn equivalent_urls_have_the_same_canonical_form() {
        for path in ["/~é%2f#top", "/a/../%7e%c3%a9%2F", "/~%C3%A9%2F"] {
            let link = canonical(url(&format!("HTTP://Site.test:80{path}")));
            assert_eq!(link.as_str(), "http://site.test/~%C3%A9%2F");
        }
    }
}
