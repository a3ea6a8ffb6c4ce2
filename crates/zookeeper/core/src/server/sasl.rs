//! The server side of SASL DIGEST-MD5 (RFC 2831), for ZooKeeper's `DigestLoginModule` clients. The server sends a
//! challenge, and then both sides prove that they know the password.
//!
//! Only authentication is supported (`qop=auth`). Encryption and GSSAPI are not implemented.

use std::collections::BTreeMap;

use md5::{Digest, Md5};
use quorate_contracts::hex;

/// The realm that ZooKeeper servers use.
const REALM: &str = "zk-sasl-md5";

/// A SASL exchange with one client.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    nonce: String,
}

/// Authentication failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct NotProven;

/// The authenticated user and the server's final message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Proven {
    pub(super) user: String,
    pub(super) answer: Vec<u8>,
}

impl Exchange {
    /// Starts an exchange. `nonce` must be unique and unpredictable.
    pub(super) fn new(nonce: String) -> Self {
        Self { nonce }
    }

    /// The challenge to send to the client.
    pub(super) fn challenge(&self) -> Vec<u8> {
        let nonce = &self.nonce;
        format!("realm=\"{REALM}\",nonce=\"{nonce}\",qop=\"auth\",charset=utf-8,algorithm=md5-sess")
            .into_bytes()
    }

    /// Verifies the client's response.
    pub(super) fn verify(
        &self,
        response: &[u8],
        passwords: &BTreeMap<String, String>,
    ) -> Result<Proven, NotProven> {
        let text = std::str::from_utf8(response).map_err(|_| NotProven)?;
        let received = directives(text).ok_or(NotProven)?;
        let word = |key: &str| received.get(key).map(String::as_str);
        let user = word("username").ok_or(NotProven)?;
        let proof = word("response").ok_or(NotProven)?;
        let password = passwords.get(user).ok_or(NotProven)?;
        let first_use = word("nc") == Some("00000001") && word("nonce") == Some(&self.nonce);
        let as_offered = word("realm").unwrap_or_default() == REALM
            && word("qop").unwrap_or("auth") == "auth"
            && word("digest-uri").is_some_and(|uri| uri.starts_with("zookeeper/"));
        let terms = Terms {
            user,
            realm: REALM,
            password,
            nonce: &self.nonce,
            cnonce: word("cnonce").ok_or(NotProven)?,
            uri: word("digest-uri").unwrap_or_default(),
            authzid: word("authzid"),
        };
        if !first_use || !as_offered || !same(&terms.digest("AUTHENTICATE"), proof) {
            return Err(NotProven);
        }
        let answer = format!("rspauth={}", terms.digest("")).into_bytes();
        Ok(Proven { user: user.to_string(), answer })
    }
}

/// The inputs of a digest (RFC 2831, 2.1.2.1).
struct Terms<'a> {
    user: &'a str,
    realm: &'a str,
    password: &'a str,
    nonce: &'a str,
    cnonce: &'a str,
    uri: &'a str,
    authzid: Option<&'a str>,
}

impl Terms<'_> {
    /// Computes the digest. `who` is `AUTHENTICATE` for the client and empty for the server.
    fn digest(&self, who: &str) -> String {
        let Self { user, realm, password, nonce, cnonce, uri, authzid } = self;
        let mut a1 = Md5::digest(format!("{user}:{realm}:{password}")).to_vec();
        a1.extend(format!(":{nonce}:{cnonce}").bytes());
        a1.extend(authzid.iter().flat_map(|id| format!(":{id}").into_bytes()));
        let a1 = hex(&Md5::digest(a1));
        let a2 = hex(&Md5::digest(format!("{who}:{uri}")));
        hex(&Md5::digest(format!("{a1}:{nonce}:00000001:{cnonce}:auth:{a2}")))
    }
}

/// Compares two digests in constant time.
fn same(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.bytes().zip(b.bytes()).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
}

/// Parses comma-separated `key=value` and `key="value"` pairs. Returns `None` on a syntax error or duplicate key.
fn directives(text: &str) -> Option<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, after) = rest.split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted_value(quoted)?,
            None => {
                let end = after.find(',').unwrap_or(after.len());
                (after[..end].trim().to_string(), &after[end..])
            }
        };
        if found.insert(key.trim().to_string(), value).is_some() {
            return None;
        }
        rest = after.trim_start();
        rest = if rest.is_empty() { rest } else { rest.strip_prefix(',')?.trim_start() };
    }
    Some(found)
}

/// Splits the text at the closing quote, and returns the quoted value and the remainder. A
/// backslash escapes the next character.
fn quoted_value(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => value.push(characters.next()?.1),
            other => value.push(other),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passwords() -> BTreeMap<String, String> {
        BTreeMap::from([("bob".to_string(), "secret".to_string())])
    }

    /// Builds a client's response to a challenge.
    fn response(user: &str, password: &str, nonce: &str, nc: &str) -> String {
        let cnonce = "c";
        let uri = "zookeeper/zk-sasl-md5";
        let terms = Terms { user, realm: REALM, password, nonce, cnonce, uri, authzid: None };
        let proof = terms.digest("AUTHENTICATE");
        format!(
            "charset=utf-8,username=\"{user}\",realm=\"{REALM}\",nonce=\"{nonce}\",nc={nc},\
             cnonce=\"{cnonce}\",digest-uri=\"{uri}\",maxbuf=65536,response={proof},qop=auth"
        )
    }

    /// Reproduces the example in section 4 of RFC 2831.
    #[test]
    fn the_digest_md5_formula_reproduces_the_rfc_example() {
        let terms = Terms {
            user: "chris",
            realm: "elwood.innosoft.com",
            password: "secret",
            nonce: "OA6MG9tEQGm2hh",
            cnonce: "OA6MHXh6VqTrRk",
            uri: "imap/elwood.innosoft.com",
            authzid: None,
        };
        assert_eq!(terms.digest("AUTHENTICATE"), "d388dad90d4bbd760a152321f2143af7");
        assert_eq!(terms.digest(""), "ea40f60335c427b5527b84dbabcdfffd");
    }

    /// ZK-18: the correct password is accepted. A wrong password, unknown user, wrong nonce or replayed response is
    /// rejected.
    #[test]
    fn only_a_response_with_the_right_password_and_nonce_is_accepted() {
        let exchange = Exchange::new("n1".into());
        let verify = |text: &str| exchange.verify(text.as_bytes(), &passwords());
        let proven = verify(&response("bob", "secret", "n1", "00000001")).expect("it is right");
        assert_eq!(proven.user, "bob");
        assert!(proven.answer.starts_with(b"rspauth="));
        for wrong in [
            response("bob", "wrong", "n1", "00000001"),
            response("eve", "secret", "n1", "00000001"),
            response("bob", "secret", "n2", "00000001"),
            response("bob", "secret", "n1", "00000002"),
            response("bob", "secret", "n1", "00000001").replace("zookeeper/", "imap/"),
            response("bob", "secret", "n1", "00000001").replace("qop=auth", "qop=auth-conf"),
            String::new(),
            "username=\"bob".into(),
        ] {
            assert_eq!(verify(&wrong), Err(NotProven), "{wrong}");
        }
    }

    #[test]
    fn quoted_directives_are_parsed_and_malformed_ones_refused() {
        let read = |text| directives(text).map(|found| found.into_iter().collect::<Vec<_>>());
        let pair = |key: &str, value: &str| (key.to_string(), value.to_string());
        assert_eq!(read(r#"a=1, b="x,\"y""#), Some(vec![pair("a", "1"), pair("b", "x,\"y")]));
        for bad in ["a", "a=\"x", "a=1,a=2", "a=\"x\"y"] {
            assert!(read(bad).is_none(), "{bad}");
        }
    }
}
