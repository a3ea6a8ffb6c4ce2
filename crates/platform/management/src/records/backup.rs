//! The records at the start of a backup: a magic, a length of 4 bytes, and the stored form. The
//! nodes and the schedule are left out, and the authority is left out or sealed, so a backup alone
//! cannot be used to issue certificates.

use std::fs::File;
use std::io::{self, BufRead, Read, Seek, Write};

use quorate_controller::lending::Claims;
use quorate_runtime::cluster::records::{Records, Section};
use rustix::fs::{MemfdFlags, memfd_create};

use super::stored::{decode, encode};
use crate::authority::RecoveryKey;

const MAGIC: &[u8; 8] = b"QRTRECS1";

/// Returns a backup's first part, or `None` if the cluster has no users, settings or loans of memory. Loans
/// are saved because a restored cache would otherwise have to evict keys.
pub fn for_backup(records: &Records) -> io::Result<Option<File>> {
    let mut kept =
        vec![Section::USERS, Section::REMOVED_USERS, Section::SETTINGS, Section::ISSUERS];
    // Malformed claims may hold a loan, so they are saved as they are.
    let has_no_loans = Claims::read(records).is_ok_and(|it| !it.has_loans());
    kept.extend((!has_no_loans).then_some(Section::MEMORY));
    if kept.iter().all(|section| records.list(*section).next().is_none()) {
        return Ok(None);
    }
    let mut saved = records.filtered(|section| kept.contains(&section));
    RecoveryKey::seal(records, &mut saved)?;
    let body = encode(&saved);
    let mut file = File::from(memfd_create("records", MemfdFlags::CLOEXEC)?);
    file.write_all(&[&MAGIC[..], &(body.len() as u32).to_be_bytes(), &body].concat())?;
    file.rewind().map(|()| Some(file))
}

/// Reads a backup's first part, if it has one.
pub fn from_backup(file: &mut impl BufRead) -> io::Result<Option<Records>> {
    if !file.fill_buf()?.starts_with(MAGIC) {
        return Ok(None);
    }
    file.consume(MAGIC.len());
    let mut length = [0; 4];
    let mut body = Vec::new();
    file.read_exact(&mut length)?;
    file.by_ref().take(u32::from_be_bytes(length).into()).read_to_end(&mut body)?;
    decode(&body).map(Some).ok_or_else(|| io::Error::other("its users and settings are damaged"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_authority_of_level_13_opens() {
        let mut file = &include_bytes!("../../tests/formats/sealed-authority/records")[..];
        let secret = include_str!("../../tests/formats/sealed-authority/recovery-secret");
        let backup = from_backup(&mut file).unwrap().unwrap();
        assert!(backup.list(Section::KEYS).next().is_none());
        let authority = RecoveryKey::of_secret(secret)
            .unwrap()
            .unseal(&backup, std::time::Duration::from_secs(3_600))
            .unwrap();
        assert_eq!(
            authority.trust.clients,
            include_str!("../../tests/formats/sealed-authority/ca.pem")
        );
    }

    #[test]
    fn a_backup_holds_users_and_settings_but_nothing_of_the_authority() {
        let mut records = Records::default();
        let mut bytes = Vec::new();
        assert!(for_backup(&records).unwrap().is_none());
        let sections = [Section::USERS, Section::SETTINGS, Section::TRUST, Section::KEYS];
        records.apply(sections.map(|it| records.put(it, "a", "b")).into()).unwrap();
        for_backup(&records).unwrap().unwrap().read_to_end(&mut bytes).unwrap();
        assert_eq!(bytes[..13], *b"QRTRECS1\0\0\0\x4f\x01");
        let mut file = &[&bytes[..], b"rest"].concat()[..];
        let read = from_backup(&mut file).unwrap().unwrap();
        assert_eq!(sections.map(|it| read.get(it, "a").is_some()), [true, true, false, false]);
        assert_eq!((from_backup(&mut file).unwrap(), file), (None, &b"rest"[..]));
        assert!(from_backup(&mut &bytes[..bytes.len() - 1]).is_err());
    }
}
