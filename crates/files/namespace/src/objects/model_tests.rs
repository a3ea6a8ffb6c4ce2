//! Random operations on a bucket with versions, compared with a plain list of each key's versions.
//! Other protocols attack the bucket meanwhile, its clock jumps, and it is saved and loaded.

use std::collections::BTreeMap;

use quorate_contracts::{Progress, Random, Snapshottable};

use super::*;
use crate::{
    Answer, Caller, Change, ChunkId, Command, CreateOptions, Done, Edit, ErrorKind, Extent,
    Namespace, Outcome, Query, QueryKind, RenameMode,
};

const BUCKET: &str = "/bucket";
/// These keys displace each other, share directories, need escapes, and are prefixes of each other.
const KEYS: [&str; 9] = ["a", "a\u{1}", "a.", "a.b", "a/", "a/b", "a/b:c", "b//c", ".s3:versions"];
const HOUR_MS: i64 = 3_600_000;

#[derive(Clone, Copy, PartialEq, Debug)]
struct Modelled {
    id: VersionId,
    /// Where its one byte lies in the chunk. A delete marker has none.
    byte: Option<u32>,
    modified_ms: i64,
    retention: Option<Kept>,
    has_legal_hold: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Kept {
    mode: RetentionMode,
    until_ms: i64,
    /// The same without the jumps of the clock.
    true_until_ms: i64,
}

#[derive(Default)]
struct Trial {
    names: Namespace,
    /// The versions of each key, newest first.
    model: BTreeMap<&'static str, Vec<Modelled>>,
    /// The bytes that each key has had, with the times from which it had them.
    past: BTreeMap<&'static str, Vec<(i64, Option<u32>)>>,
    /// Whether versioning is enabled, once it has been set.
    is_enabled: Option<bool>,
    enabled_ms: Option<i64>,
    has_locks: bool,
    default: Option<RetentionMode>,
    unix_ms: i64,
    jumped_ms: i64,
    bytes: u32,
}

impl Trial {
    fn change(&mut self, path: &str, change: Change) -> Outcome {
        let caller = Caller::superuser("admin");
        self.names.execute(
            &Edit { id: None, unix_ms: self.unix_ms, caller, path: path.into(), change }.into(),
        )
    }

    fn s3(&mut self, change: ObjectChange, terms: Terms) -> Outcome {
        self.change(BUCKET, Change::of_object(change, terms))
    }

    fn ask(&self, ask: ObjectQuery) -> Result<ObjectAnswer, ErrorKind> {
        let query = Query {
            caller: Caller::superuser("admin"),
            path: BUCKET.into(),
            ask: QueryKind::Object(ask.into()),
        };
        match self.names.query(&query).map_err(|error| error.kind)? {
            Answer::Object(answer) => Ok(answer),
            other => panic!("{other:?}"),
        }
    }

    fn kept(&self, mode: RetentionMode, for_ms: i64) -> Kept {
        let until_ms = self.unix_ms + for_ms;
        Kept { mode, until_ms, true_until_ms: until_ms - self.jumped_ms }
    }

    fn has_ended(&self, kept: Kept, terms: &Terms) -> bool {
        let is_past = terms.is_time_agreed && self.unix_ms >= kept.until_ms;
        match kept.mode {
            RetentionMode::Governance => is_past || terms.bypasses_governance,
            RetentionMode::Compliance => {
                is_past && self.unix_ms - self.jumped_ms >= kept.true_until_ms
            }
        }
    }

    /// Records the version that a change has added.
    fn add(&mut self, key: &'static str, byte: Option<u32>, outcome: Outcome) {
        let id = match outcome.unwrap() {
            Done::Version { id, .. } => id,
            _ => VersionId::Null,
        };
        let is_numbered = id != VersionId::Null;
        assert_eq!(
            is_numbered,
            self.is_enabled == Some(true),
            "Versions match the model: the id {id}"
        );
        let retention = if byte.is_some() {
            self.default.map(|mode| self.kept(mode, 24 * HOUR_MS))
        } else {
            None
        };
        let versions = self.model.entry(key).or_default();
        versions.retain(|it| it.id != VersionId::Null || is_numbered);
        if byte.is_some() || self.is_enabled.is_some() {
            versions.insert(
                0,
                Modelled { id, byte, modified_ms: self.unix_ms, retention, has_legal_hold: false },
            );
        }
    }

    fn put(&mut self, key: &'static str) {
        self.bytes += 2;
        let content =
            Content::Uploaded(vec![Extent { chunk: ChunkId(1), offset: self.bytes, length: 1 }]);
        let target = Target::Object { attributes: Attributes::default(), conditions: Vec::new() };
        let write =
            Write { key: key.into(), target, content, digest: Digest::default(), replication: 3 };
        let outcome = self.s3(ObjectChange::Write(write.into()), Terms::default());
        self.add(key, Some(self.bytes), outcome);
    }

    fn delete_version(&mut self, key: &'static str, at: usize, terms: Terms) {
        let version = self.model[key][at];
        let is_free = !version.has_legal_hold
            && version.retention.is_none_or(|it| self.has_ended(it, &terms));
        let outcome =
            self.s3(ObjectChange::Delete { key: key.into(), conditions: Vec::new() }, terms);
        let refusal = outcome.err().map(|error| error.kind);
        assert_eq!(
            refusal,
            (!is_free).then_some(ErrorKind::Locked),
            "Locks hold: deleting {version:?}"
        );
        if is_free {
            self.model.entry(key).or_default().remove(at);
        }
    }

    fn set_retention(&mut self, key: &'static str, at: usize, mut new: Option<Kept>, terms: Terms) {
        let old = self.model[key][at].retention;
        let extended =
            old.zip(new).filter(|(old, new)| old.mode == new.mode && new.until_ms >= old.until_ms);
        if let Some((old, longer)) = extended {
            new =
                Some(Kept { true_until_ms: old.true_until_ms.max(longer.true_until_ms), ..longer });
        }
        let is_allowed = extended.is_some() || old.is_none_or(|it| self.has_ended(it, &terms));
        let retention = new.map(|it| Retention::new(it.mode, it.until_ms));
        let outcome = self.s3(ObjectChange::SetRetention { key: key.into(), retention }, terms);
        assert_eq!(outcome.is_ok(), is_allowed, "Locks hold: replacing {old:?} by {new:?}");
        if is_allowed {
            self.model.entry(key).or_default()[at].retention = new;
        }
    }

    fn current(&self, key: &str) -> Option<u32> {
        self.model.get(key)?.first()?.byte
    }

    fn rewind(&mut self, prefix: &str, to_ms: i64) {
        let planned = self.ask(ObjectQuery::Rewind(Rewind {
            prefix: prefix.into(),
            to_ms,
            from: Position::default(),
        }));
        let is_possible =
            self.is_enabled == Some(true) && self.enabled_ms.is_some_and(|it| it <= to_ms);
        assert_eq!(planned.is_ok(), is_possible, "A rewind restores the past: {planned:?}");
        let Ok(ObjectAnswer::Rewind { steps, next: None }) = planned else { return };
        let mut steps = steps.into_iter();
        for (key, versions) in self.model.clone().into_iter().filter(|it| it.0.starts_with(prefix))
        {
            let then =
                versions.iter().find(|it| it.modified_ms <= to_ms).filter(|it| it.byte.is_some());
            let byte = then.and_then(|it| it.byte);
            if byte != self.current(key) {
                let step = RewindStep {
                    key: key.into(),
                    version: then.map(|it| it.id),
                    length: byte.is_some().into(),
                };
                assert_eq!(
                    steps.next().as_ref(),
                    Some(&step),
                    "A rewind restores the past: {versions:?}"
                );
                let outcome = self.s3(step.change(), Terms::default());
                self.add(key, byte, outcome);
            }
        }
        assert_eq!(steps.next(), None, "A rewind restores the past: a further step");
    }

    /// An exact rewind gives each key what it had at that time, or reports that it may be gone.
    fn check_exact_rewind(&mut self, random: &mut Random) {
        for key in KEYS {
            let current = self.current(key);
            self.past.entry(key).or_default().push((self.unix_ms, current));
        }
        let to_ms = self.unix_ms - random.below(30) as i64 * HOUR_MS;
        let rewind = Rewind { prefix: String::new(), to_ms, from: Position::default() };
        let planned = self.ask(ObjectQuery::ExactRewind(rewind));
        let Ok(ObjectAnswer::ExactRewind { steps, lost, .. }) = planned else { return };
        for (key, past) in &self.past {
            if !past.is_sorted_by_key(|it| it.0) || lost.keys.iter().any(|it| it == key) {
                continue;
            }
            let then = past.iter().rfind(|it| it.0 <= to_ms).and_then(|it| it.1);
            let byte = |id| self.model[key].iter().find(|it| it.id == id)?.byte;
            let step = steps.iter().find(|step| step.key == *key);
            let after = step.map_or(self.current(key), |step| step.version.and_then(byte));
            let is_erased = self.current(key).is_none()
                && lost.erased_prefix.as_ref().is_some_and(|it| key.starts_with(it));
            assert!(
                after == then || (after.is_none() && is_erased),
                "A rewind restores the past: {key:?}"
            );
        }
    }

    /// Tries to change a version, or to move or delete the bucket, as a superuser of WebHDFS.
    fn attack(&mut self, random: &mut Random, key: &str, id: VersionId) {
        let open =
            ObjectQuery::OpenVersion { key: key.into(), version: Some(id), span: Span::NOTHING };
        let Ok(ObjectAnswer::Version { opened, stamp }) = self.ask(open) else { return };
        let options = CreateOptions { overwrite: true, ..CreateOptions::default() };
        let create = Change::Create { options, extents: Vec::new() };
        self.change("/outside", create.clone()).unwrap();
        let rename =
            |to: &str| Change::Rename { destination: to.into(), mode: RenameMode::Overwrite };
        let path = opened.path.as_str();
        let attacks = [
            (path, create),
            (path, Change::Append { record: None, extents: Vec::new() }),
            (path, Change::Truncate { length: 0 }),
            (path, Change::Concat { sources: vec!["/outside".into()] }),
            ("/outside", Change::Concat { sources: vec![path.into()] }),
            (path, rename("/stolen")),
            ("/outside", rename(path)),
            (path, Change::Delete { recursive: false, keep_ms: 1 }),
            (path, Change::SetReplication { replication: 1 }),
            (path, Change::SetTimes { modified_ms: Some(0), accessed_ms: None }),
            (BUCKET, Change::Delete { recursive: true, keep_ms: 0 }),
            (BUCKET, rename("/moved")),
            (BUCKET, Change::Object(ObjectChange::DeleteBucket.into())),
            (
                BUCKET,
                Change::Object(
                    ObjectChange::Configure { name: Versioning::SETTING.into(), value: None }
                        .into(),
                ),
            ),
            (
                BUCKET,
                Change::Object(
                    ObjectChange::Configure { name: LockSettings::SETTING.into(), value: None }
                        .into(),
                ),
            ),
        ];
        let (path, change) = attacks[random.below(attacks.len() as u64) as usize].clone();
        let outcome = self.change(path, change.clone());
        assert!(
            outcome.is_err(),
            "No other door loses a version: {change:?} at {path:?}, {stamp:?}"
        );
    }

    fn pass_time(&mut self, step_ms: i64) {
        self.unix_ms += step_ms;
        self.jumped_ms += if step_ms.abs() > 24 * HOUR_MS { step_ms } else { 0 };
        assert_eq!(self.s3(ObjectChange::Tick, Terms::default()).is_ok(), self.has_locks);
    }

    fn restart(&mut self) {
        let mut saved = Vec::new();
        self.names.begin_snapshot();
        while self.names.snapshot_slice(1 << 20, &mut saved) == Progress::More {}
        self.names = Namespace::restore(&mut &saved[..]).unwrap();
    }

    fn configure(&mut self, random: &mut Random, mode: RetentionMode) {
        if random.below(4) > 0 {
            let is_enabled = random.below(2) == 0;
            let outcome = self.s3(ObjectChange::SetVersioning { is_enabled }, Terms::default());
            assert_eq!(
                outcome.is_ok(),
                is_enabled || !self.has_locks,
                "Locks hold: suspending versioning"
            );
            self.is_enabled = Some(is_enabled || self.has_locks);
            self.enabled_ms = self.enabled_ms.or(is_enabled.then_some(self.unix_ms));
            return;
        }
        let mode = (random.below(2) == 0).then_some(mode);
        let default = mode.map(|mode| DefaultRetention { mode, period: Period::Days(1) });
        let outcome = self.s3(ObjectChange::EnableLocks { default }, Terms::default());
        assert_eq!(outcome.is_ok(), self.is_enabled == Some(true));
        if outcome.is_ok() {
            self.has_locks = true;
            self.default = mode;
        }
    }

    fn step(&mut self, random: &mut Random) {
        let key = KEYS[random.below(KEYS.len() as u64) as usize];
        let versions = self.model.entry(key).or_default();
        let at = random.below(versions.len().max(1) as u64) as usize;
        let chosen = versions.get(at).copied();
        let is_lockable = self.has_locks && chosen.is_some_and(|it| it.byte.is_some());
        let mode = [RetentionMode::Governance, RetentionMode::Compliance][random.below(2) as usize];
        let terms = Terms {
            version: chosen.map(|it| it.id),
            bypasses_governance: random.below(3) == 0,
            is_time_agreed: random.below(5) > 0,
            ..Terms::default()
        };
        match (random.below(32), chosen) {
            (0..8, _) => self.put(key),
            (8..11, _) => {
                let outcome = self.s3(
                    ObjectChange::Delete { key: key.into(), conditions: Vec::new() },
                    Terms::default(),
                );
                self.add(key, None, outcome);
            }
            (11..18, Some(_)) => self.delete_version(key, at, terms),
            (18..21, _) if is_lockable => {
                let new = (random.below(4) > 0)
                    .then(|| self.kept(mode, random.below(48) as i64 * HOUR_MS));
                self.set_retention(key, at, new, terms);
            }
            (21, _) if is_lockable => {
                let is_on = random.below(2) == 0;
                self.s3(ObjectChange::SetLegalHold { key: key.into(), is_on }, terms).unwrap();
                self.model.entry(key).or_default()[at].has_legal_hold = is_on;
            }
            (22..25, Some(version)) if self.is_enabled.is_some() => {
                self.attack(random, key, version.id)
            }
            (25, _) => self.configure(random, mode),
            (26, _) => self.rewind(
                ["", "a/", "a."][random.below(3) as usize],
                self.unix_ms - random.below(30) as i64 * HOUR_MS,
            ),
            (27, _) if random.below(4) == 0 => {
                self.pass_time([-2_000, 3_000][random.below(2) as usize] * HOUR_MS)
            }
            (28, _) if random.below(4) == 0 => self.restart(),
            (29, _) => {
                let name = random.below(2).to_string();
                let created = self.change(BUCKET, Change::CreateSnapshot { name: name.clone() });
                created.or_else(|_| self.change(BUCKET, Change::DeleteSnapshot { name })).unwrap();
            }
            _ => self.pass_time(random.below(6) as i64 * HOUR_MS),
        }
    }

    /// All pages of a listing of versions. A group has no version.
    fn listed(&self, mut selection: Selection) -> Vec<(String, Option<(VersionId, bool)>)> {
        let mut all = Vec::new();
        let mut after_version = None;
        loop {
            let answer =
                self.ask(ObjectQuery::Versions { selection: selection.clone(), after_version });
            let Ok(ObjectAnswer::Versions { entries, has_more }) = answer else {
                panic!("{answer:?}")
            };
            let last = if has_more { entries.last().cloned() } else { None };
            all.extend(
                entries
                    .into_iter()
                    .map(|(key, it)| (key, it.map(|it| (it.stamp.id(), it.is_latest)))),
            );
            if all.len() >= 1_000 {
                return all;
            }
            let Some((key, version)) = last else { return all };
            selection.after = key;
            after_version = version.map(|it| it.stamp.id());
        }
    }

    fn check(&self, random: &mut Random) {
        let selection = Selection {
            prefix: ["", "a", "a/"][random.below(3) as usize].into(),
            delimiter: ["", "/"][random.below(2) as usize].into(),
            after: String::new(),
            count: 1 + random.below(6) as u16,
        };
        let mut expected = Vec::new();
        for (key, versions) in self.model.iter().filter(|it| it.0.starts_with(&selection.prefix)) {
            expected.extend(versions.iter().enumerate().map(|(at, version)| {
                match selection.group(key) {
                    Some(group) => (group.to_owned(), None),
                    None => (key.to_string(), Some((version.id, at == 0))),
                }
            }));
        }
        expected.dedup();
        assert_eq!(
            self.listed(selection.clone()),
            expected,
            "Versions match the model: {selection:?}"
        );

        let Ok(ObjectAnswer::Objects { entries, .. }) =
            self.ask(ObjectQuery::List(Selection { count: 99, ..Selection::default() }))
        else {
            panic!()
        };
        let current = self.model.keys().copied().filter(|key| self.current(key).is_some());
        assert!(
            entries.iter().map(|it| &it.0).eq(current),
            "Versions match the model: the current keys are {entries:?}"
        );

        let key = KEYS[random.below(KEYS.len() as u64) as usize];
        let versions = self.model.get(key).cloned().unwrap_or_default();
        for (version, expected) in
            versions.iter().map(|it| (Some(it.id), it.byte)).chain([(None, self.current(key))])
        {
            let found = match self.ask(ObjectQuery::OpenVersion {
                key: key.into(),
                version,
                span: Span::ALL,
            }) {
                Ok(ObjectAnswer::Version { opened, .. }) => {
                    opened.slice.extents.first().map(|it| it.offset)
                }
                _ => None,
            };
            assert_eq!(found, expected, "Versions keep their bytes: {key:?} {version:?}");
        }
        let count = self.model.values().map(Vec::len).sum::<usize>() as u64;
        assert_eq!(
            self.names.bucket(BUCKET).unwrap().usage().files,
            count,
            "Versions match the model: the quota's count"
        );
    }

    /// Waits out all locks, deletes everything, and expects the chunk to be freed.
    fn empty(mut self) {
        self.pass_time(1 << 40);
        (0..8).for_each(|_| self.pass_time(12 * HOUR_MS));
        for (key, versions) in std::mem::take(&mut self.model) {
            for version in versions {
                let terms =
                    Terms { version: Some(version.id), is_time_agreed: true, ..Terms::default() };
                _ = self.s3(
                    ObjectChange::SetLegalHold { key: key.into(), is_on: false },
                    terms.clone(),
                );
                self.s3(ObjectChange::Delete { key: key.into(), conditions: Vec::new() }, terms)
                    .unwrap();
            }
        }
        for name in ["0", "1"] {
            _ = self.change(BUCKET, Change::DeleteSnapshot { name: name.into() });
        }
        self.s3(ObjectChange::DeleteBucket, Terms::default()).unwrap();
        self.names.seal(ChunkId(1));
        self.names.execute(&Command::Collect { unix_ms: i64::MAX }).unwrap();
        assert_eq!(self.names.chunk(ChunkId(1)), None, "Versions keep their bytes: and no others");
    }
}

fn run(seed: u64) {
    let mut random = Random::new(seed);
    let mut times = Random::new(!seed);
    let mut trial = Trial { unix_ms: 1_800_000_000_000, ..Trial::default() };
    trial.names.allocate(3);
    trial.names.protect(trial.unix_ms);
    trial.s3(ObjectChange::CreateBucket { settings: Settings::new() }, Terms::default()).unwrap();
    trial.change(BUCKET, Change::AllowSnapshots { allowed: true }).unwrap();
    for _ in 0..400 {
        trial.step(&mut random);
        trial.check(&mut random);
        trial.check_exact_rewind(&mut times);
    }
    trial.empty();
}

#[test]
fn versions_match_a_model() {
    for seed in 1..=40 {
        assert!(std::panic::catch_unwind(|| run(seed)).is_ok(), "seed {seed} has failed");
    }
}
