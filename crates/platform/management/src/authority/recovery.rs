//! Lets backups keep the CA of the client ports, so that users' folders outlive the cluster.
//!
//! An administrator holds a random *recovery secret*. The voters hold a key derived from it, beside the
//! authority's own keys, and no backup or worker gets that key. They seal the CA for each backup with
//! AES-256-GCM. The seal also covers the backup's users and settings, so an attacker who can write to the
//! repository can neither replace the CA nor add an administrator unnoticed.
//!
//! The member port's CA is never kept. A restored cluster has a new one, and so refuses the old nodes.

use std::io;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_contracts::hex;
use quorate_controller::backups::{RECOVERY_ID, keeps_authority};
use quorate_controller::stored::{put, read, usable};
use quorate_roster::{RecordEdit, Records, Section};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::{Authority, Signer, Signers, Trust};

const PREFIX: &str = "quorate-recovery-1-";
/// The key's record in [`Section::KEYS`].
pub(super) const KEY: &str = "recovery key";
/// The record in [`Section::BACKUPS`] that only a backup has: an id, a nonce, and the sealed [`SavedAuthority`].
const SEALED: &str = "sealed authority";
const ID_BYTES: usize = 8;

/// The key that is derived from a recovery secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct RecoveryKey([u8; 32]);

/// The part of the authority that a backup keeps.
#[derive(Serialize, Deserialize)]
struct SavedAuthority {
    signer: Signer,
    /// The CA that signed before, during a rotation.
    former: Option<Signer>,
    is_rotating: bool,
    trusted: String,
    parents: String,
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map(|()| bytes).map_err(io::Error::other)
}

fn derive<const N: usize>(key: &[u8], purpose: &str) -> [u8; N] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), purpose.as_bytes());
    *tag.as_ref().first_chunk().expect("a tag has 32 bytes")
}

/// The additional authenticated data of the seal: the backup's users, settings and issuers.
fn covered(backup: &Records) -> Aad<Vec<u8>> {
    let mut bytes = Vec::new();
    for section in [Section::USERS, Section::SETTINGS, Section::ISSUERS] {
        for (key, record) in backup.list(section) {
            bytes.push(section.0);
            for field in [key.as_bytes(), &record.value] {
                bytes.extend((field.len() as u32).to_be_bytes());
                bytes.extend(field);
            }
        }
    }
    Aad::from(bytes)
}

impl RecoveryKey {
    /// Returns the text of a new recovery secret.
    pub fn new_secret() -> io::Result<String> {
        Ok(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random::<32>()?)))
    }

    /// Derives the key, if the text is a recovery secret.
    pub fn of_secret(text: &str) -> Option<Self> {
        let secret = URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(PREFIX)?).ok()?;
        (secret.len() == 32).then(|| Self(derive(&secret, "quorate recovery key 1")))
    }

    /// An identifier for the secret, which reveals nothing about it.
    pub fn id(&self) -> String {
        hex(&self.id_bytes())
    }

    fn id_bytes(&self) -> [u8; ID_BYTES] {
        derive(&self.0, "id")
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, &derive::<32>(&self.0, "seal"));
        LessSafeKey::new(key.expect("the key has 256 bits"))
    }

    /// The id of the secret that backups are sealed to, if they keep the authority. Any node knows it.
    pub fn id_in_use(records: &Records) -> Option<String> {
        usable(records, Section::BACKUPS, RECOVERY_ID)
    }

    /// The edits that make backups keep the authority.
    pub fn edits(&self, records: &Records) -> Vec<RecordEdit> {
        let id = put(records, Section::BACKUPS, RECOVERY_ID, &self.id());
        vec![id, put(records, Section::KEYS, KEY, self)]
    }

    /// The edits that make backups leave the authority out.
    pub fn removal(records: &Records) -> Vec<RecordEdit> {
        vec![records.delete(Section::BACKUPS, RECOVERY_ID), records.delete(Section::KEYS, KEY)]
    }

    /// Adds the sealed authority to a backup's records, if backups keep it.
    pub(crate) fn seal(cluster: &Records, backup: &mut Records) -> io::Result<()> {
        if !keeps_authority(cluster) {
            return Ok(());
        }
        Authority::check_stored(cluster).map_err(io::Error::other)?;
        let key = read::<Self>(cluster, Section::KEYS, KEY).map_err(io::Error::other)?;
        let stored = key.zip(Authority::read(cluster));
        let (key, authority) =
            stored.ok_or_else(|| io::Error::other("only a voter can save the authority"))?;
        let nonce = random::<NONCE_LEN>()?;
        let mut bytes = serde_json::to_vec(&SavedAuthority::of(authority))?;
        key.cipher()
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                covered(backup),
                &mut bytes,
            )
            .expect("an authority is smaller than 64 GiB");
        let sealed = [&key.id_bytes()[..], &nonce, &bytes].concat();
        backup.apply(vec![backup.put(Section::BACKUPS, SEALED, sealed)]).map_err(io::Error::other)
    }

    /// Returns the authority in a backup's records, with a new CA for the member port.
    pub fn unseal(&self, backup: &Records, lifetime: Duration) -> io::Result<Authority> {
        let sealed = backup.get(Section::BACKUPS, SEALED);
        let sealed = sealed.ok_or_else(|| io::Error::other("this backup does not hold it"))?;
        let altered = || io::Error::other("the backup's authority, users or settings were altered");
        let (id, rest) = sealed.value.split_first_chunk::<ID_BYTES>().ok_or_else(altered)?;
        if *id != self.id_bytes() {
            let cause =
                format!("it needs the recovery secret {}, and this is {}", hex(id), self.id());
            return Err(io::Error::other(cause));
        }
        let (nonce, rest) = rest.split_first_chunk().ok_or_else(altered)?;
        let mut bytes = rest.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let opened = self.cipher().open_in_place(nonce, covered(backup), &mut bytes);
        serde_json::from_slice::<SavedAuthority>(opened.map_err(|_| altered())?)?
            .into_authority(lifetime)
    }

    /// The edit that removes the sealed authority from a backup's records, if they hold it.
    pub fn discard_sealed(backup: &Records) -> Option<RecordEdit> {
        backup.get(Section::BACKUPS, SEALED).map(|_| backup.delete(Section::BACKUPS, SEALED))
    }
}

impl SavedAuthority {
    fn of(authority: Authority) -> Self {
        Self {
            is_rotating: authority.is_rotating(),
            signer: authority.signers.clients,
            former: authority.signers.former.map(|it| it.clients),
            trusted: authority.trust.clients,
            parents: authority.trust.parents,
        }
    }

    /// An unfinished rotation stays unfinished, so it can be retired or abandoned as before.
    fn into_authority(self, lifetime: Duration) -> io::Result<Authority> {
        let first = Signer::generate("members")?;
        let mut trust = Trust {
            generation: 1,
            lifetime_s: lifetime.as_secs(),
            clients: self.trusted,
            members: first.certificate.clone(),
            parents: self.parents,
        };
        let mut signers = Signers { clients: self.signer, members: first.clone(), former: None };
        if self.is_rotating {
            signers.members = first.certify(Signer::generate("members")?)?;
            trust.members.insert_str(0, &signers.members.certificate);
            signers.former = self
                .former
                .map(|clients| Box::new(Signers { clients, members: first, former: None }));
        }
        Ok(Authority { trust, signers })
    }
}
