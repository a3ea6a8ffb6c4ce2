//! Versions under quotas, snapshots and restores, and their format. The unit tests of `objects`
//! compare them with a model. The files in `tests/formats/versions/` must never change.

use quorate_contracts::WireReader;
use quorate_namespace::objects::{
    Attributes, Content, DefaultRetention, Digest, Lock, LostVersions, ObjectAnswer, ObjectChange,
    ObjectQuery, Period, Position, Retention, RetentionMode, Rewind, Selection, Span, Target,
    Terms, VersionId, Write,
};
use quorate_namespace::{
    Answer, Caller, Change, Command, Done, Edit, ErrorKind, Outcome, Query, QueryKind, RenameMode,
};

use crate::support::{Files, edit, saved};

const BUCKET: &str = "/bucket";
const LOG: &[u8] = include_bytes!("../formats/versions/log");
const SNAPSHOT: &[u8] = include_bytes!("../formats/versions/snapshot");

fn deletion(key: &str) -> ObjectChange {
    ObjectChange::Delete { key: key.into(), conditions: Vec::new() }
}

fn on(version: VersionId) -> Terms {
    Terms { version: Some(version), is_time_agreed: true, ..Terms::default() }
}

impl Files {
    fn with_versions() -> Self {
        let mut files = Self::default();
        files.apply(ObjectChange::CreateBucket { settings: Default::default() });
        files.apply(ObjectChange::SetVersioning { is_enabled: true });
        files
    }

    fn apply(&mut self, change: ObjectChange) {
        self.apply_on(change, Terms::default()).unwrap();
    }

    fn apply_on(&mut self, change: ObjectChange, terms: Terms) -> Outcome {
        self.change(BUCKET, Change::of_object(change, terms))
    }

    fn writing(&mut self, key: &str, text: &str) -> ObjectChange {
        let target = Target::Object { attributes: Attributes::default(), conditions: Vec::new() };
        let content = Content::Uploaded(vec![self.upload(text)]);
        ObjectChange::Write(
            Write { key: key.into(), target, content, digest: Digest::default(), replication: 1 }
                .into(),
        )
    }

    fn put_version(&mut self, key: &str, text: &str) -> Result<VersionId, ErrorKind> {
        let write = self.writing(key, text);
        match self.apply_on(write, Terms::default()).map_err(|error| error.kind)? {
            Done::Version { id, .. } => Ok(id),
            other => panic!("{other:?}"),
        }
    }

    /// The text of each version, as it is listed. That of a delete marker is empty.
    fn history(&self, bucket: &str) -> Vec<String> {
        let selection = Selection { count: 99, ..Selection::default() };
        let listing = self.ask(bucket, ObjectQuery::Versions { selection, after_version: None });
        let Some(ObjectAnswer::Versions { entries, .. }) = listing else { panic!() };
        let read = |(key, listed): (String, Option<quorate_namespace::objects::ListedVersion>)| {
            let open = ObjectQuery::OpenVersion {
                key,
                version: listed.map(|it| it.stamp.id()),
                span: Span::ALL,
            };
            let Some(ObjectAnswer::Version { opened, .. }) = self.ask(bucket, open) else {
                panic!()
            };
            self.read(&opened.path)
        };
        entries.into_iter().map(read).collect()
    }

    /// Copies a directory of another namespace, as a partial restore does.
    fn restore(&mut self, saved: &Files, from: &str, to: &str) {
        self.change("/.restoring", Change::MakeDirectory { mode: 0o700.into() }).unwrap();
        for (rest, inode) in saved.namespace.subtree(from).unwrap() {
            let extents = Vec::from_iter(
                inode.file().map(|_| self.upload(&saved.read(&format!("{from}{rest}")))),
            );
            self.change(
                &format!("/.restoring/top{rest}"),
                Change::Import { inode: inode.into(), extents },
            )
            .unwrap();
        }
        self.change(
            "/.restoring/top",
            Change::Rename { destination: to.into(), mode: RenameMode::Exact },
        )
        .unwrap();
    }
}

#[test]
fn a_buckets_quota_counts_old_versions_and_markers() {
    let mut files = Files::with_versions();
    files.change(BUCKET, Change::SetQuota { names: None, space: Some(Some(10)) }).unwrap();
    let first = files.put_version("k", "12345").unwrap();
    files.put_version("k", "1234").unwrap();
    assert_eq!(files.put_version("k", "12"), Err(ErrorKind::SpaceQuota));
    files.apply(deletion("k"));
    assert_eq!(files.put_version("k", "12"), Err(ErrorKind::SpaceQuota));
    files.apply_on(deletion("k"), on(first)).unwrap();

    files.apply(ObjectChange::SetVersioning { is_enabled: false });
    assert_eq!(
        [files.put_version("k", "123456"), files.put_version("k", "abcdef")],
        [Ok(VersionId::Null); 2]
    );
    assert_eq!(files.history(BUCKET), ["abcdef", "", "1234"]);

    files.change(BUCKET, Change::SetQuota { names: Some(Some(5)), space: None }).unwrap();
    assert_eq!(
        files.apply_on(deletion("other"), Terms::default()).unwrap_err().kind,
        ErrorKind::NameQuota
    );
}

#[test]
fn a_full_namespace_refuses_markers_but_deletes_versions() {
    let mut files = Files::with_versions();
    let version = files.put_version("k", "x").unwrap();
    let mut apply = |terms| {
        let edit = edit(BUCKET, Change::of_object(deletion("k"), terms));
        files.within(edit, 0).map(drop).map_err(|error| error.kind)
    };
    assert_eq!([apply(Terms::default()), apply(on(version))], [Err(ErrorKind::MemoryFull), Ok(())]);
}

#[test]
fn a_snapshot_keeps_the_versions_and_a_restored_bucket_continues_them() {
    let mut old = Files::with_versions();
    old.run(Command::SkipIds).unwrap();
    let ids = ["one", "two"].map(|text| old.put_version("d/k", text).unwrap());
    old.apply(deletion("d/k"));
    old.snapshot(BUCKET, "s").unwrap();
    ids.into_iter().for_each(|id| _ = old.apply_on(deletion("d/k"), on(id)).unwrap());
    old.seal();
    old.collect(i64::MAX);
    assert_eq!(old.history(BUCKET), [""]);

    let mut new = Files::default();
    new.restore(&old, "/bucket/.snapshot/s", BUCKET);
    new.put_version("d/k", "three").unwrap();
    assert_eq!(new.history(BUCKET), ["three", "", "two", "one"]);

    let inode = new.namespace.subtree("/bucket/d/k").unwrap().next().unwrap().1.into();
    let extents = vec![new.upload("other")];
    assert_eq!(
        new.change("/bucket/x", Change::Import { inode, extents }).unwrap_err().kind,
        ErrorKind::Denied
    );
}

#[test]
fn other_protocols_read_only_current_objects_and_may_still_manage_the_bucket() {
    let mut files = Files::with_versions();
    files.put_version("k", "old").unwrap();
    files.put_version("k", "new").unwrap();
    files.apply(ObjectChange::SetPolicy { digest: "1".into(), document: "{}".into() });
    assert!(files.list(BUCKET).iter().map(|it| &it.0).eq(["k"]));
    for (path, change) in [
        (BUCKET, Change::SetPermission { permission: 0o755 }),
        (BUCKET, Change::MakeDirectory { mode: 0o755.into() }),
        ("/bucket/k", Change::SetReplication { replication: 2 }),
        ("/bucket/k", Change::Copy { destination: "/copy".into() }),
    ] {
        files.change(path, change).unwrap();
    }
    let Some(Answer::Walked { files: walked, .. }) =
        files.pages(BUCKET, QueryKind::Walk { after: String::new() }).next()
    else {
        panic!()
    };
    let read = |path: &str| {
        let caller = Caller { user: "hdfs".into(), ..Caller::default() };
        let ask = QueryKind::Read { offset: 0, length: 9, file_id: None };
        files.namespace.query(&Query { caller, path: path.into(), ask }).is_ok()
    };
    assert_eq!(Vec::from_iter(walked.iter().map(|file| read(&file.path))), [false, true]);
    let hidden = files.change("/bucket/.s3:policy", Change::AllowSnapshots { allowed: true });
    assert_eq!(hidden.unwrap_err().kind, ErrorKind::Denied);
}

#[test]
fn a_rewind_continues_within_a_key_of_very_many_versions() {
    let mut files = Files::with_versions();
    let wanted = files.put_version("k", "good").unwrap();
    for _ in 0..6_000 {
        files
            .run(
                Edit { unix_ms: 9_000, ..edit(BUCKET, Change::Object(deletion("k").into())) }
                    .into(),
            )
            .unwrap();
    }
    let plan = |from| {
        files.ask(BUCKET, ObjectQuery::Rewind(Rewind { prefix: String::new(), to_ms: 8_000, from }))
    };
    let Some(ObjectAnswer::Rewind { steps, next: Some(next) }) = plan(Position::default()) else {
        panic!()
    };
    assert_eq!(steps, []);
    let Some(ObjectAnswer::Rewind { steps, next: None }) = plan(next) else { panic!() };
    assert!(steps.iter().map(|step| step.version).eq([Some(wanted)]));
}

impl Files {
    fn apply_at(&mut self, unix_ms: i64, change: ObjectChange, terms: Terms) -> VersionId {
        let edit = Edit { unix_ms, ..edit(BUCKET, Change::of_object(change, terms)) };
        let Ok(Done::Version { id, .. }) = self.run(edit.into()) else { panic!() };
        id
    }

    /// The key `k` gets a version at each of the times 10, 20, 30 and 40 seconds.
    fn with_four_versions() -> (Self, [VersionId; 4]) {
        let mut files = Self::with_versions();
        files.run(Command::Protect { unix_ms: 6_000 }).unwrap();
        let ids = [10_000, 20_000, 30_000, 40_000].map(|unix_ms| {
            let write = files.writing("k", "x");
            files.apply_at(unix_ms, write, Terms::default())
        });
        (files, ids)
    }

    fn lost_at(&self, prefix: &str, to_ms: i64) -> Option<LostVersions> {
        let rewind = Rewind { prefix: prefix.into(), to_ms, from: Position::default() };
        let answer = self.ask(BUCKET, ObjectQuery::ExactRewind(rewind))?;
        let ObjectAnswer::ExactRewind { lost, .. } = answer else { panic!() };
        Some(lost)
    }
}

#[test]
fn a_rewind_reports_exactly_the_times_whose_versions_are_gone() {
    for (deleted, expected) in [
        (&[][..], &[][..]),
        (&[0], &[15]),
        (&[1], &[25]),
        (&[3], &[45]),
        (&[0, 3], &[15, 45]),
        (&[2, 1, 0], &[15, 25, 35]),
        (&[0, 1, 2, 3], &[15, 25, 35, 45]),
    ] {
        let (mut files, ids) = Files::with_four_versions();
        deleted.iter().for_each(|at| _ = files.apply_at(50_000, deletion("k"), on(ids[*at])));
        let is_lost = |s: &i64| files.lost_at("", s * 1_000) != Some(LostVersions::default());
        let lost = Vec::from_iter([7, 15, 25, 35, 45, 55].into_iter().filter(is_lost));
        assert_eq!(lost, expected, "{deleted:?}");
        assert_eq!(files.lost_at("other", 15_000), Some(LostVersions::default()));
        assert_eq!(files.lost_at("", 5_500), None, "gaps were not recorded yet");
    }
}

#[test]
fn the_formats_of_level_15_keep_their_encoding() {
    assert_eq!(Command::Protect { unix_ms: 7 }.to_versioned(), b"\x01\0\0\0\x02\x0b\x07"[..]);
    let (mut files, ids) = Files::with_four_versions();
    ids.into_iter().for_each(|id| _ = files.apply_at(50_000, deletion("k"), on(id)));
    files.put("/old", "x").unwrap();
    let rename = Change::Rename { destination: "/plain/k".into(), mode: RenameMode::Exact };
    files.change("/plain", Change::MakeDirectory { mode: 0o755.into() }).unwrap();
    files.run(Edit { unix_ms: 0x7777, ..edit("/old", rename) }.into()).unwrap();
    let listed =
        files.ask("/plain", ObjectQuery::List(Selection { count: 1, ..Selection::default() }));
    let listed = Answer::Object(listed.unwrap());
    let sent = listed.to_versioned();
    assert_eq!(Answer::read_versioned(&mut WireReader::new(&sent)), Ok(listed));
    let lost = LostVersions { keys: vec!["a".into()], erased_prefix: Some("b".into()) };
    let rewound = Answer::Object(ObjectAnswer::ExactRewind { steps: Vec::new(), lost, next: None });
    let bytes = [&saved(&mut files.namespace)[..], &sent, &rewound.to_versioned()].concat();
    for part in [
        &b"\x0esystem.arrived\x03\xf9\x77\x77"[..],
        b"\x0esystem.s3.gaps\x09\x01\xf9\x27\x10\xf9\xc3\x50\x01k",
        b"system.s3.setting.public-access-block\x04\x01\0\0\0",
        b"\x01k\x01\0\xf9\x77\x77",
        b"\x08\x0d\0\x01\x01a\x01\x01b\0",
    ] {
        assert!(bytes.windows(part.len()).any(|it| it == part), "{}", part.escape_ascii());
    }
}

/// Runs every change of level 12.
fn sample() -> Files {
    let mut files = Files::with_versions();
    let first = files.put_version("a/10:30", "first").unwrap();
    files.apply(ObjectChange::SetVersioning { is_enabled: false });
    files.put_version("a/10:30", "null").unwrap();
    files.apply(ObjectChange::SetVersioning { is_enabled: true });
    files.apply(deletion("a/10:30"));
    let default =
        Some(DefaultRetention { mode: RetentionMode::Governance, period: Period::Years(1) });
    files.apply(ObjectChange::EnableLocks { default });
    files.apply(ObjectChange::Reinstate { key: "a/10:30".into(), version: Some(first) });
    let retention = Some(Retention::new(RetentionMode::Compliance, 9_000));
    files
        .apply_on(
            ObjectChange::SetRetention { key: "a/10:30".into(), retention },
            on(VersionId::Null),
        )
        .unwrap();
    files
        .apply_on(ObjectChange::SetLegalHold { key: "a/10:30".into(), is_on: true }, on(first))
        .unwrap();
    files.apply(ObjectChange::SetPolicy { digest: "digest".into(), document: "{}".into() });
    let write = files.writing("b", "locked");
    let lock = Lock { retention, legal_hold: Some(false) };
    files
        .apply_on(write, Terms { policy: Some("digest".into()), lock, ..Terms::default() })
        .unwrap();
    files.apply(ObjectChange::Tick);
    files
}

#[test]
fn the_log_and_the_snapshot_of_versions_keep_their_meaning() {
    let mut files = sample();
    files.check_and_load(LOG, SNAPSHOT);
    assert_eq!(files.history(BUCKET), ["first", "", "null", "first", "locked"]);
    let refusal = files.apply_on(deletion("a/10:30"), on(VersionId::Null)).unwrap_err();
    assert_eq!(refusal.kind, ErrorKind::Locked);
}

#[test]
fn the_changes_of_level_14_keep_their_encoding() {
    let remove = ObjectChange::Remove { key: "k".into(), conditions: Vec::new() };
    for (change, end) in [
        (remove, &b"/bucket\x16\x13\x01k\0"[..]),
        (ObjectChange::EndVersioning, b"/bucket\x16\x14"),
    ] {
        let bytes = Command::from(edit(BUCKET, Change::Object(change.into()))).to_versioned();
        assert!(bytes.ends_with(end), "{bytes:?}");
    }
}
