//! Parses the login with which a connection begins, because the login selects the instance.

use crate::request::{Limits, Requests};

/// Only small requests are read before a login.
const LIMITS: Limits =
    Limits { bulk_bytes: 16 << 10, request_bytes: usize::MAX, is_anonymous: true };
/// If a client sends more than this without completing a request, that request is not a login.
const INPUT_BYTES_MAX: usize = 256 << 10;

/// The input of a connection that has no instance yet.
#[derive(Default)]
pub struct Greeting {
    requests: Requests,
    /// The input from the first request on. The parser changes its own copy.
    input: Vec<u8>,
    skipped: u64,
}

/// A connection's first request.
#[derive(PartialEq, Eq, Debug)]
pub enum FirstRequest {
    /// `AUTH`, or `HELLO` with the option `AUTH`.
    Login {
        /// The name, which is `default` if the client has sent none.
        name: Vec<u8>,
        /// The password.
        password: Vec<u8>,
    },
    /// `QUIT`.
    Quit,
    /// Any other request.
    Other,
    /// Input that is malformed, or too large for a client that has not logged in.
    Unreadable,
}

/// The name and the password in a login.
pub(crate) fn credentials<'a>(args: &[&'a [u8]]) -> Option<(&'a [u8], &'a [u8])> {
    let is = |arg: &[u8], word: &str| arg.eq_ignore_ascii_case(word.as_bytes());
    match *args {
        [verb, password] if is(verb, "auth") => Some((b"default", password)),
        [verb, name, password] if is(verb, "auth") => Some((name, password)),
        [verb, _, option, name, password, ..] | [verb, _, _, _, option, name, password]
            if is(verb, "hello") && is(option, "auth") =>
        {
            Some((name, password))
        }
        _ => None,
    }
}

impl Greeting {
    /// Adds input.
    pub fn push(&mut self, bytes: &[u8]) {
        self.requests.push(bytes);
        self.input.extend_from_slice(bytes);
    }

    /// Returns the first request, once it has arrived.
    pub fn first(&mut self) -> Option<FirstRequest> {
        match self.requests.parse(LIMITS) {
            Ok(false) if self.input.len() <= INPUT_BYTES_MAX => None,
            Ok(false) | Err(_) => Some(FirstRequest::Unreadable),
            Ok(true) => Some(self.requests.with_args(|args| match credentials(args) {
                Some((name, password)) => {
                    FirstRequest::Login { name: name.to_vec(), password: password.to_vec() }
                }
                None if args[0].eq_ignore_ascii_case(b"quit") => FirstRequest::Quit,
                None => FirstRequest::Other,
            })),
        }
    }

    /// Drops the first request, which the caller has answered.
    pub fn skip(&mut self) {
        self.requests.pop();
        self.input.drain(..(self.requests.consumed() - self.skipped) as usize);
        self.skipped = self.requests.consumed();
    }

    /// Returns the buffered input, which must be passed on to the instance.
    pub fn into_input(self) -> Vec<u8> {
        self.input
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(name: &str) -> Option<FirstRequest> {
        Some(FirstRequest::Login { name: name.into(), password: b"p w".to_vec() })
    }

    #[test]
    fn a_login_is_found_in_every_form_and_the_input_is_kept() {
        for (input, expected) in [
            ("*2\r\n$4\r\nauth\r\n$3\r\np w\r\n", login("default")),
            ("\r\nAUTH ann.shop 'p w'\r\n", login("ann.shop")),
            ("HELLO 3 AUTH ann \"p w\" SETNAME x\r\n", login("ann")),
            ("HELLO 3 SETNAME auth AUTH ann 'p w'\n", login("ann")),
            ("HELLO 3\r\n", Some(FirstRequest::Other)),
            ("quit\r\n", Some(FirstRequest::Quit)),
            ("*2\r\n$4\r\nAUTH\r\n$3\r\np", None),
            ("*11\r\n", Some(FirstRequest::Unreadable)),
        ] {
            let mut greeting = Greeting::default();
            let mut found = None;
            for byte in input.bytes() {
                greeting.push(&[byte]);
                found = greeting.first();
            }
            assert_eq!((found, greeting.into_input()), (expected, input.into()), "{input}");
        }
    }

    #[test]
    fn an_answered_request_does_not_reach_the_instance() {
        let mut greeting = Greeting::default();
        greeting.push(b"PING\r\n\r\nGET 'a'\r\nAUTH ann 'p w'\r\nGET");
        for _ in 0..2 {
            assert_eq!(greeting.first(), Some(FirstRequest::Other));
            greeting.skip();
        }
        assert_eq!(greeting.first(), login("ann"));
        assert_eq!(greeting.into_input(), b"AUTH ann 'p w'\r\nGET");
    }
}
