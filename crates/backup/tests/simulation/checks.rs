//! The invariants that are checked on the bucket after each change. Each message starts with the property's
//! name.

use std::collections::{BTreeMap, BTreeSet};

use quorate_backup::{Access, COPIES, Manifest};
use quorate_contracts::hex;

use crate::process::Process;
use crate::restoring::restore;
use crate::world::{Objects, State, World};

#[derive(Default)]
pub(crate) struct Checks {
    /// The backups whose command has succeeded.
    pub(crate) acknowledged: BTreeSet<u64>,
    /// The piece hashes of every backup that was ever listed. Each backup is test-restored when it first
    /// appears.
    needs: BTreeMap<u64, Vec<String>>,
}

fn marked_complete(objects: &Objects) -> Vec<u64> {
    let id = |key: &String| {
        u64::from_str_radix(key.strip_prefix("backups/")?.strip_suffix("/complete")?, 16).ok()
    };
    objects.keys().filter_map(id).collect()
}

fn copies_of(objects: &Objects, id: u64) -> usize {
    COPIES.iter().filter(|copy| objects.contains_key(&format!("backups/{id:016x}/{copy}"))).count()
}

fn hashes(objects: &Objects) -> BTreeSet<&str> {
    objects.keys().filter_map(|key| key.strip_prefix("pieces/")?.get(3..67)).collect()
}

impl State {
    pub(crate) fn check(&mut self) {
        if let Err(violation) = self.check_listed() {
            self.fail(violation);
        }
    }

    fn check_listed(&mut self) -> Result<(), String> {
        let mut listed = 0;
        for id in marked_complete(&self.objects) {
            let copies = copies_of(&self.objects, id);
            if self.checks.acknowledged.contains(&id) && copies < COPIES.len() {
                return Err(format!("Acknowledged backups stay: {id:016x} has lost its manifest"));
            }
            if copies > 0 {
                listed += 1;
                self.check_complete(id)?;
            }
        }
        if listed == 0 && !self.checks.acknowledged.is_empty() {
            return Err("Acknowledged backups stay: none is left".into());
        }
        Ok(())
    }

    fn check_complete(&mut self, id: u64) -> Result<(), String> {
        if !self.checks.needs.contains_key(&id) {
            let manifest = self.check_contents(id)?;
            self.checks.needs.insert(id, manifest.pieces().map(|it| hex(&it)).collect());
        }
        let present = hashes(&self.objects);
        match self.checks.needs[&id].iter().find(|hash| !present.contains(hash.as_str())) {
            Some(hash) => Err(format!("Listed backups are complete: {id:016x} lacks {hash}")),
            None => Ok(()),
        }
    }

    /// Restores a backup from a copy of the bucket.
    fn check_contents(&self, id: u64) -> Result<Manifest, String> {
        let copy = World::new(0);
        copy.state().objects = self.objects.clone();
        let repository = Process::observer(&copy).open(Access::Read).unwrap();
        let manifest = repository.manifest(id).unwrap();
        for piece in manifest.pieces() {
            repository
                .piece(&piece)
                .map_err(|error| format!("Listed backups are complete: {error}"))?;
        }
        let restored = restore(&repository, &manifest)?;
        let mut expected = self.cluster.given[&id].clone();
        expected.retain(|path, _| {
            !manifest.omitted.iter().any(|it| it.starts_with(&format!("{path}:")))
        });
        if restored != expected {
            return Err(format!("Restored bytes: {restored:?} instead of {expected:?}"));
        }
        if !manifest.omitted.is_empty() && !self.cluster.lapsed.contains(&id) {
            return Err(format!("A lease keeps chunks: {:?}", manifest.omitted));
        }
        Ok(manifest)
    }

    pub(crate) fn check_nothing_is_left(&mut self) {
        let listed = marked_complete(&self.objects);
        let needs = listed.iter().flat_map(|id| self.checks.needs.get(id)).flatten();
        let needed = BTreeSet::from_iter(needs.map(String::as_str));
        let count = |folder| self.objects.keys().filter(|key| key.starts_with(folder)).count();
        let is_clean = hashes(&self.objects) == needed
            && count("backups/") <= listed.len() * (COPIES.len() + 1)
            && count("running/") + count("journals/") == 0;
        if !is_clean {
            self.fail(format!("Space is freed: {:?}", self.objects.keys()));
        }
    }
}
