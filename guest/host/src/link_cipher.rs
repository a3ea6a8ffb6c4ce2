//! Encrypts the messages of one link, with the key that its two nodes have exported from their TLS session.
//!
//! The nodes have already authenticated each other, and the key serves this link alone, so there is no
//! handshake. Each message is sealed with ChaCha20-Poly1305 (RFC 8439). Its nonce is its direction and its
//! number, so a message that is changed, dropped, repeated or reflected fails authentication.
//!
//! ```text
//! nonce   1 from the dialler, else 0 | 3 zeros | the number of earlier messages in that direction 8
//! ```

use std::io::{self, ErrorKind};

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

pub(crate) const KEY_BYTES: usize = 32;
/// The size of the authentication tag that encryption adds to a message.
pub(crate) const TAG_BYTES: usize = 16;

pub(crate) struct LinkCipher {
    key: LessSafeKey,
    is_dialler: bool,
    sent: u64,
    received: u64,
}

impl LinkCipher {
    pub(crate) fn new(key: &[u8; KEY_BYTES], is_dialler: bool) -> Self {
        let key = UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has the right length");
        Self { key: LessSafeKey::new(key), is_dialler, sent: 0, received: 0 }
    }

    /// Encrypts the message that fills `output` from `start` on.
    pub(crate) fn seal(&mut self, output: &mut Vec<u8>, start: usize) {
        let nonce = next_nonce(self.is_dialler, &mut self.sent);
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut output[start..]);
        output.extend_from_slice(tag.expect("a message is far below the cipher's limit").as_ref());
    }

    /// Decrypts the next message of the other side.
    pub(crate) fn open<'a>(&mut self, sealed: &'a mut [u8]) -> io::Result<&'a mut [u8]> {
        let nonce = next_nonce(!self.is_dialler, &mut self.received);
        self.key
            .open_in_place(nonce, Aad::empty(), sealed)
            .map_err(|_| ErrorKind::InvalidData.into())
    }
}

fn next_nonce(is_from_dialler: bool, count: &mut u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[0] = is_from_dialler.into();
    nonce[4..].copy_from_slice(&count.to_be_bytes());
    *count += 1;
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u8; KEY_BYTES] = [7; KEY_BYTES];

    fn sealed<const N: usize>(texts: [&str; N]) -> [Vec<u8>; N] {
        let mut dialler = LinkCipher::new(&KEY, true);
        texts.map(|text| {
            let mut message = Vec::from(text);
            dialler.seal(&mut message, 0);
            message
        })
    }

    #[test]
    fn messages_open_at_the_other_end_in_their_order() {
        let [mut first, mut second] = sealed(["same", "same"]);
        assert!(first != second && !first.starts_with(b"same") && first.len() == 4 + TAG_BYTES);
        let mut acceptor = LinkCipher::new(&KEY, false);
        assert_eq!(acceptor.open(&mut first).unwrap(), b"same");
        assert_eq!(acceptor.open(&mut second).unwrap(), b"same");
    }

    #[test]
    fn no_other_message_opens() {
        let [first, second] = sealed(["first", "second"]);
        let mut changed = first.clone();
        changed[0] ^= 1;
        for (case, key, is_dialler, mut message) in [
            ("after a gap", KEY, false, second),
            ("changed", KEY, false, changed),
            ("reflected", KEY, true, first.clone()),
            ("of another link", [8; KEY_BYTES], false, first),
        ] {
            assert!(LinkCipher::new(&key, is_dialler).open(&mut message).is_err(), "{case}");
        }
    }
}
