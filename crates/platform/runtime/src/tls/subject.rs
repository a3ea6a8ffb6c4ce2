//! Extracts names from certificates exactly as etcd and ZooKeeper do, because existing user
//! accounts and access control lists refer to those names.

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// Returns the subject's common name, or `None` if the name is missing or unreadable. If there are
/// several common names, as in `DC=org, DC=example, CN=Users, CN=alice`, the last one is used. This
/// matches Go's behaviour.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let last = certificate.subject().iter_common_name().filter_map(|name| text(name.attr_value()));
    last.last().filter(|name| !name.is_empty())
}

/// Decodes any ASN.1 string type.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        // By convention, a Teletex string is decoded as Latin-1.
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, _) = value.data.as_chunks::<2>();
            let units: Vec<u16> = units.iter().copied().map(u16::from_be_bytes).collect();
            String::from_utf16(&units).ok()
        }
        _ => String::from_utf8(value.data.to_vec()).ok(),
    }
}

/// Formats the subject like Java's `X500Principal.getName`, which follows RFC 2253 and puts the
/// most specific part first. ZooKeeper's `x509` ACL scheme compares subjects in this format.
/// Returns `None` if the subject cannot be read.
pub fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    in_java(certificate.subject())
}

fn in_java(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for relative in name.iter() {
        let attributes: Option<Vec<String>> = relative.iter().map(attribute).collect();
        parts.push(attributes?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

/// Formats an attribute using its RFC 2253 name. An attribute that has no such name is written as
/// an OID and a hexadecimal value.
fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let number = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    match short_name(&number) {
        // Java decodes every string type as UTF-8.
        Some(name) if is_text(value.tag()) => {
            Some(format!("{name}={}", escape(&String::from_utf8_lossy(value.data))))
        }
        _ => {
            let hex = quorate_contracts::hex(&value.to_der_vec().ok()?);
            Some(format!("{}=#{hex}", short_name(&number).unwrap_or(&number)))
        }
    }
}

/// The RFC 2253 name of an attribute type.
fn short_name(oid: &str) -> Option<&'static str> {
    Some(match oid {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        _ => return None,
    })
}

fn is_text(tag: Tag) -> bool {
    matches!(
        tag,
        Tag::Utf8String
            | Tag::PrintableString
            | Tag::TeletexString
            | Tag::Ia5String
            | Tag::GeneralString
            | Tag::UniversalString
            | Tag::BmpString
    )
}

fn escape(value: &str) -> String {
    let is_blank = |letter: char| matches!(letter, ' ' | '\r');
    let inner = value.trim_matches(is_blank);
    let begins = value.len() - value.trim_start_matches(is_blank).len();
    let mut out = String::with_capacity(value.len());
    for (at, letter) in value.char_indices() {
        let is_inside = (begins..begins + inner.len()).contains(&at);
        if letter == '\0' {
            out.push_str("\\00");
            continue;
        }
        if matches!(letter, ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\') || !is_inside {
            out.push('\\');
        }
        out.push(letter);
    }
    out
}

/// The SHA-256 of a certificate, in hexadecimal.
pub fn fingerprint(der: &[u8]) -> String {
    quorate_contracts::hex(ring::digest::digest(&ring::digest::SHA256, der).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ZK-18: subjects are formatted exactly like the result of
    /// `getSubjectX500Principal().getName()` in Java 17, because ZooKeeper stores that string in
    /// ACLs.
    #[test]
    fn subjects_are_written_as_java_writes_them() {
        for (der, expected) in [
            // An attribute that has no name in RFC 2253, and a value that contains an equals sign.
            (
                "304e310b30090603550406130244453111300f060355040a0c08537065633d496e63310c300a06035504030c03617070311e301c06092a864886f70d010901160f617070406578616d706c652e6f7267",
                r"1.2.840.113549.1.9.1=#160f617070406578616d706c652e6f7267,CN=app,O=Spec\=Inc,C=DE",
            ),
            (
                "3058310b3009060355040513023132310b3009060355040c0c024472310c300a060355042a0c03416e6e310c300a06035504040c034c6565310c300a06035504030c03616e6e31123010060a0992268993f22c6401010c02616c",
                "UID=al,CN=ann,2.5.4.4=#0c034c6565,2.5.4.42=#0c03416e6e,2.5.4.12=#0c024472,2.5.4.5=#13023132",
            ),
            // Leading and trailing spaces.
            (
                "302531163014060355040a0c0d2074776f2020626c616e6b7320310b300906035504030c022078",
                r"CN=\ x,O=\ two  blanks\ ",
            ),
            // Several attributes in one component of the name.
            (
                "3029310a3008060355040a0c0178311b300806035504030c0161300f060a0992268993f22c6401010c0162",
                "CN=a+UID=b,O=x",
            ),
            // These cases cover a street attribute and non-ASCII letters. They also cover Latin-1
            // and 16-bit strings, which Java decodes as UTF-8.
            (
                "306d310b3009060355040613024445310f300d06035504080c0642617965726e3111300f06035504070c084dc3bc6e6368656e310e300c06035504090c0557656720313110300e060355040a0c0753747261c39f65310b3009060355040b0c02c3a9310b300906035504030c02d0b6",
                "CN=ж,OU=é,O=Straße,STREET=Weg 1,L=München,ST=Bayern,C=DE",
            ),
            ("3019310b3009060355040a14024dfc310a30080603550403130162", "CN=b,O=M\u{fffd}"),
            (
                "301b310d300b060355040a1e04004d00fc310a30080603550403130162",
                "CN=b,O=\\00M\\00\u{fffd}",
            ),
        ] {
            let der = quorate_contracts::from_hex(der).unwrap();
            let (_, name) = X509Name::from_der(&der).unwrap();
            assert_eq!(in_java(&name).as_deref(), Some(expected));
        }
    }

    #[test]
    fn special_characters_are_escaped_at_any_position() {
        for (plain, escaped) in [
            ("plain", "plain"),
            ("a,b", r"a\,b"),
            ("1#2", r"1\#2"),
            (r#"a\b"c"#, r#"a\\b\"c"#),
            ("  ", r"\ \ "),
            ("", ""),
        ] {
            assert_eq!(escape(plain), escaped);
        }
    }

    /// KV-8: a user name can be read from any ASN.1 string type.
    #[test]
    fn names_are_read_from_every_kind_of_string() {
        let read = |tag, data: &[u8]| text(&Any::from_tag_and_data(tag, data));
        for (tag, data) in [
            (Tag::Utf8String, "Jürgen".as_bytes()),
            (Tag::TeletexString, b"J\xfcrgen"),
            (Tag::BmpString, b"\0J\0\xfc\0r\0g\0e\0n"),
        ] {
            assert_eq!(read(tag, data).as_deref(), Some("Jürgen"));
        }
    }

    /// KV-8: Active Directory issues subjects such as `CN=Users, CN=alice`, and etcd identifies
    /// that user as alice.
    #[test]
    fn the_last_common_name_identifies_the_user() {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, "Users");
        // rcgen keeps one value per type, so the second common name is given by its OID.
        params.distinguished_name.push(rcgen::DnType::CustomDnType(vec![2, 5, 4, 3]), "alice");
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        assert_eq!(subject(certificate.der()).as_deref(), Some("CN=alice,CN=Users"));
        assert_eq!(common_name(certificate.der()).as_deref(), Some("alice"));
    }
}
