//! Access control lists in the notation of ZooKeeper's own shell: `SCHEME:ID:PERMISSIONS`, separated by commas.

use std::fmt;
use std::str::FromStr;

use quorate_client::{AclEntry, Identity};
use quorate_zookeeper::tree::perms;
use serde_json::{Value, json};

pub(super) const HELP: &str = "An ACL is a list of SCHEME:ID:PERMISSIONS, separated by commas. The permissions are c (create children),
d (delete children), r (read), w (write) and a (change the ACL).
  world:anyone:r         everyone can read
  auth::cdrwa            the user given with --user can do everything
  ip:10.0.0.0/8:rw       clients in this network can read and write
  digest:ann:HASH:r      ann can read; HASH is the base64-encoded SHA-1 digest of ann:PASSWORD

Examples:
  quorate zk create /greeting hello
  quorate zk get-acl /greeting
  quorate zk set-acl /greeting world:anyone:ra";

const LETTERS: [(char, i32); 5] = [
    ('c', perms::CREATE),
    ('d', perms::DELETE),
    ('r', perms::READ),
    ('w', perms::WRITE),
    ('a', perms::ADMIN),
];

/// An access control list.
#[derive(Clone, Debug)]
pub(super) struct Acl(pub(super) Vec<AclEntry>);

impl Acl {
    pub(super) fn json(&self) -> Value {
        let entry = |AclEntry { perms, identity }: &AclEntry| json!({"scheme": identity.scheme, "id": identity.id, "permissions": letters(*perms)});
        self.0.iter().map(entry).collect()
    }
}

impl FromStr for Acl {
    type Err = String;

    /// Parses an access control list. A comma counts as a separator only after a complete entry,
    /// because an `x509` id may itself contain commas.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut entries = Vec::new();
        let mut start = 0;
        for (comma, _) in text.match_indices(',') {
            let piece = &text[start..comma];
            match entry(piece) {
                Err(_) if piece.starts_with("x509:") && piece.matches(':').count() == 1 => continue,
                parsed => entries.push(parsed?),
            }
            start = comma + 1;
        }
        entries.push(entry(&text[start..])?);
        Ok(Self(entries))
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = |AclEntry { perms, identity }: &AclEntry| {
            format!("{}:{}:{}", identity.scheme, identity.id, letters(*perms))
        };
        out.write_str(&self.0.iter().map(entry).collect::<Vec<_>>().join(","))
    }
}

fn entry(text: &str) -> Result<AclEntry, String> {
    let parts =
        text.split_once(':').and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?)));
    let (scheme, (id, letters)) =
        parts.ok_or_else(|| format!("`{text}` is not SCHEME:ID:PERMISSIONS"))?;
    let mut perms = 0;
    for letter in letters.chars() {
        let known = LETTERS.iter().find(|(known, _)| *known == letter);
        perms |= known.ok_or_else(|| format!("`{letter}` is not one of the permissions cdrwa"))?.1;
    }
    Ok(AclEntry { perms, identity: Identity { scheme: scheme.to_owned(), id: id.to_owned() } })
}

fn letters(perms: i32) -> String {
    LETTERS.iter().filter(|(_, bit)| perms & bit != 0).map(|(letter, _)| letter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_printed_acl_parses_back() {
        let identities = [
            ("world", "anyone"),
            ("auth", ""),
            ("digest", "ann:aGFzaA=="),
            ("ip", "::1"),
            ("x509", "CN=app,O=Quorate"),
        ];
        for perms in 0..=perms::ALL {
            let mut entries = identities.map(|(scheme, id)| AclEntry {
                perms,
                identity: Identity { scheme: scheme.into(), id: id.into() },
            });
            entries.rotate_left(perms as usize % identities.len());
            let text = Acl(entries.to_vec()).to_string();
            assert_eq!(text.parse::<Acl>().unwrap().0, entries, "{text}");
        }
    }

    #[test]
    fn incomplete_entries_are_refused() {
        for text in ["", "world:anyone", "world:anyone:x", "auth::r,", "digest:ann,auth::r"] {
            assert!(text.parse::<Acl>().is_err(), "{text}");
        }
    }
}
