//! Records and repairs damage. A piece that cannot be read is never deleted for that reason, because
//! it may be readable later. It gets a *damage mark*, an empty object beside it, and the next backup
//! stores its data again. A wrong mark therefore costs one upload.

use std::io;

use super::listing::manifest_keys;
use super::pieces::piece_key;
use super::sealing::check_config;
use super::{Access, CONFIG, Parse, PieceId, Repository, copies_in, read};
use crate::store::reached;

const SUFFIX: &str = ".damaged";

fn mark_key(id: &PieceId) -> String {
    piece_key(id, None) + SUFFIX
}

pub(super) fn parse_mark(key: &str) -> Option<PieceId> {
    let hash = key.strip_suffix(SUFFIX)?.rsplit('/').next()?;
    Some(blake3::Hash::from_hex(hash).ok()?.into()).filter(|id| mark_key(id) == key)
}

impl Repository {
    fn check_writable(&self) -> io::Result<()> {
        self.format.check(self.store.kind(), Access::Add)
    }

    pub(crate) fn mark_damaged(&self, id: &PieceId) -> io::Result<()> {
        self.check_writable()?;
        self.store.put(&mark_key(id), &[])
    }

    pub(crate) fn unmark(&self, id: &PieceId) -> io::Result<()> {
        self.check_writable()?;
        self.store.delete(&mark_key(id))
    }

    /// Reads pieces, and marks those that fail.
    pub(crate) fn mark_unreadable(&self, ids: &[PieceId]) -> io::Result<()> {
        for id in ids {
            if reached(self.piece(id))?.is_err() {
                self.mark_damaged(id)?;
            }
        }
        Ok(())
    }

    /// Replaces each bad copy of the configuration, and of these listed backups' manifests, with the other
    /// copy. Returns the keys that it has written.
    pub(crate) fn repair_copies(&self, backups: &[u64]) -> io::Result<Vec<String>> {
        self.check_writable()?;
        let mut repaired = Vec::from_iter(self.repair_pair(copies_in(CONFIG), &check_config)?);
        // Do not recreate a manifest that a prune is deleting, because its pieces are deleted next.
        let condemned = self.condemned()?;
        for &id in backups {
            let keys = manifest_keys(id);
            if !keys.iter().any(|key| condemned.contains(key)) {
                repaired.extend(self.repair_pair(keys, &|file| self.parse(id, file))?);
            }
        }
        Ok(repaired)
    }

    fn repair_pair<T>(&self, keys: [String; 2], parse: Parse<'_, T>) -> io::Result<Option<String>> {
        let check = |file: Vec<u8>| parse(file.clone()).map(|_| file);
        let checked = |key: &str| reached(read(&*self.store, key, &check));
        let [first, second] = keys;
        let (bad, file) = match (checked(&first)?, checked(&second)?) {
            (Err(_), Ok(file)) => (first, file),
            (Ok(file), Err(_)) => (second, file),
            _ => return Ok(None),
        };
        self.store.put(&bad, &file).map(|()| Some(bad))
    }
}
