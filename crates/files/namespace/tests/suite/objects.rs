//! Tests of buckets and objects. The files in `tests/formats/objects/` must never change.

use std::collections::BTreeMap;

use quorate_contracts::{Random, WireReader};
use quorate_namespace::objects::{
    Algorithm, Attributes, Checksum, Condition, Content, Digest, Etag, Object, ObjectAnswer,
    ObjectChange, ObjectQuery, Opened, Parts, Selection, Span, Target, Write,
};
use quorate_namespace::{Change, Command, Done, ErrorKind, Outcome};

use crate::support::{Files, check_mutations};

const BUCKET: &str = "/bucket";
const LOG: &[u8] = include_bytes!("../formats/objects/log");
const SNAPSHOT: &[u8] = include_bytes!("../formats/objects/snapshot");

fn write(key: &str, target: Target, content: Content, hash: u8) -> ObjectChange {
    let digest = Digest { etag: Etag { hash: [hash; 16], parts: 0 }, ..Digest::default() };
    ObjectChange::Write(Box::new(Write {
        key: key.into(),
        target,
        content,
        digest,
        replication: 1,
    }))
}

fn only_if(conditions: &[Condition]) -> Target {
    Target::Object { attributes: Attributes::default(), conditions: conditions.to_vec() }
}

fn kind(outcome: Outcome) -> Option<ErrorKind> {
    outcome.err().map(|error| error.kind)
}

impl Files {
    fn with_bucket() -> Self {
        let mut files = Self::default();
        files.s3(ObjectChange::CreateBucket { settings: BTreeMap::new() }).unwrap();
        files
    }

    fn s3(&mut self, change: ObjectChange) -> Outcome {
        self.change(BUCKET, Change::Object(change.into()))
    }

    /// The ETag repeats the first byte of the text.
    fn store(&mut self, key: &str, target: Target, text: &str) -> Outcome {
        let content = Content::Uploaded(vec![self.upload(text)]);
        self.s3(write(key, target, content, text.as_bytes()[0]))
    }

    fn delete(&mut self, key: &str, conditions: &[Condition]) -> Outcome {
        self.s3(ObjectChange::Delete { key: key.into(), conditions: conditions.to_vec() })
    }

    fn open(&self, key: &str) -> Option<Opened> {
        let ask = ObjectQuery::Open { key: key.into(), span: Span::ALL };
        let ObjectAnswer::Opened(opened) = self.ask(BUCKET, ask)? else { panic!() };
        Some(*opened)
    }

    fn get(&self, key: &str) -> Option<String> {
        Some(self.read(&self.open(key)?.path))
    }

    /// All pages of a listing. Groups have no length.
    fn keys(&self, mut selection: Selection) -> Vec<(String, Option<u64>)> {
        let mut all = Vec::new();
        loop {
            let Some(ObjectAnswer::Objects { entries, has_more }) =
                self.ask(BUCKET, ObjectQuery::List(selection.clone()))
            else {
                panic!()
            };
            assert!(!has_more || entries.len() == usize::from(selection.count));
            all.extend(entries.into_iter().map(|(key, it)| (key, it.map(|it| it.version.length))));
            match all.last() {
                Some((last, _)) if has_more => selection.after = last.clone(),
                _ => return all,
            }
        }
    }

    fn names(&self, path: &str) -> Vec<String> {
        self.list(path).into_iter().map(|(name, _)| name).collect()
    }

    fn begin(&mut self, key: &str, parts: &[&str]) -> Vec<(u16, Object)> {
        let key = key.to_owned();
        let upload = "u1".to_owned();
        let attributes = Attributes::default();
        self.s3(ObjectChange::BeginUpload {
            key: key.clone(),
            upload: upload.clone(),
            attributes,
            checksum: None,
        })
        .unwrap();
        for (number, text) in (1..).zip(parts) {
            self.store(&key, Target::Part { upload: upload.clone(), number }, text).unwrap();
        }
        let Some(ObjectAnswer::Parts { parts, .. }) =
            self.ask(BUCKET, ObjectQuery::Parts { key, upload, after: 0, count: 9 })
        else {
            panic!()
        };
        parts
    }
}

fn parts_of(parts: &[(u16, Object)]) -> Content {
    Content::Parts {
        upload: "u1".into(),
        parts: parts.iter().map(|(number, it)| (*number, it.version)).collect(),
    }
}

fn awkward(random: &mut Random, pieces_max: u64) -> String {
    const PIECES: [&str; 22] = [
        "a",
        "a",
        "a",
        "b",
        "/",
        "/",
        "/",
        "/",
        "-",
        ".",
        "..",
        "0",
        ":",
        ";",
        "~",
        "é",
        "\0",
        "\u{10ffff}",
        "~s3~",
        ".snapshot",
        ".s3-directory",
        ".s3-uploads",
    ];
    let count = random.below(pieces_max + 1);
    let piece = |_| match PIECES.get(random.below(23) as usize) {
        Some(piece) => piece.to_string(),
        None => "x".repeat(130),
    };
    (0..count).map(piece).collect()
}

fn expected(model: &BTreeMap<String, String>, it: &Selection) -> Vec<(String, Option<u64>)> {
    let entry = |(key, text): (&String, &String)| {
        let rest = key.strip_prefix(&it.prefix)?;
        Some(match rest.split_once(&it.delimiter) {
            Some((group, _)) if !it.delimiter.is_empty() => {
                (format!("{}{group}{}", it.prefix, it.delimiter), None)
            }
            _ => (key.clone(), Some(text.len() as u64)),
        })
    };
    let mut entries =
        Vec::from_iter(model.iter().filter_map(entry).filter(|(key, _)| *key > it.after));
    entries.dedup();
    entries
}

#[test]
fn awkward_keys_list_like_a_sorted_map() {
    for seed in 0..12 {
        let mut files = Files::with_bucket();
        let mut model = BTreeMap::<String, String>::new();
        let mut random = Random::new(seed);
        for step in 0..250 {
            let known = model.keys().nth(random.below(2 * model.len() as u64 + 1) as usize);
            let start = known
                .map_or("", |key| &key[..key.floor_char_boundary(random.below(9) as usize)])
                .to_owned();
            let key = format!("{start}{}", awkward(&mut random, 4));
            if let Some(known) = known.cloned()
                && random.below(2) == 0
            {
                files.delete(&known, &[]).unwrap();
                model.remove(&known);
                assert_eq!(files.get(&known), None);
            } else if !key.is_empty() {
                let text = "x".repeat(1 + step);
                files.store(&key, only_if(&[]), &text).unwrap();
                assert_eq!(files.get(&key).as_ref(), Some(&text));
                model.insert(key.clone(), text);
            }
            if step == 100 {
                files.snapshot(BUCKET, "s").unwrap();
            }
            let selection = Selection {
                prefix: [start, String::new(), awkward(&mut random, 2)][random.below(3) as usize]
                    .clone(),
                delimiter: ["/".into(), awkward(&mut random, 2)][random.below(2) as usize].clone(),
                after: [key, String::new()][random.below(2) as usize].clone(),
                count: 1 + random.below(20) as u16,
            };
            assert_eq!(
                files.keys(selection.clone()),
                expected(&model, &selection),
                "seed {seed}: {selection:?}"
            );
        }
        assert_eq!(files.namespace.usage().files, model.len() as u64);
        model.keys().for_each(|key| _ = files.delete(key, &[]).unwrap());
        assert_eq!(files.names(BUCKET), [""; 0], "seed {seed}");
    }
}

/// `keys` fails if a page ends early, which it does if its search reads too many rows.
#[test]
fn many_escaped_names_and_deep_keys_fill_their_pages() {
    let mut files = Files::with_bucket();
    let deep = "a/".repeat(512);
    let keys = Vec::from_iter((0..400).map(|at| format!("{at:03}:x")).chain([deep, "é".into()]));
    keys.iter().for_each(|key| _ = files.store(key, only_if(&[]), "x").unwrap());
    let listed = files.keys(Selection { count: 1_000, ..Selection::default() });
    assert_eq!(Vec::from_iter(listed.into_iter().map(|(key, _)| key)), keys);
}

#[test]
fn conditions_are_checked_against_the_current_object() {
    let etag = |byte: &str| vec![byte.repeat(16)];
    let absent = [Condition::MatchesNone(vec!["*".into()])];
    let is_a = [Condition::Matches(etag("61"))];
    let mut files = Files::with_bucket();
    assert_eq!(kind(files.store("k", only_if(&is_a), "a")), Some(ErrorKind::NotFound));
    assert_eq!(kind(files.store("k", only_if(&absent), "a")), None);
    assert_eq!(kind(files.store("k", only_if(&absent), "b")), Some(ErrorKind::Precondition));
    files.store("k/below", only_if(&absent), "c").unwrap();
    assert_eq!(kind(files.store("k", only_if(&absent), "b")), Some(ErrorKind::Precondition));
    assert_eq!(kind(files.store("k", only_if(&is_a), "b")), None);
    assert_eq!(kind(files.store("k", only_if(&is_a), "c")), Some(ErrorKind::Precondition));
    assert_eq!(kind(files.delete("k", &is_a)), Some(ErrorKind::Precondition));
    assert_eq!(files.get("k").unwrap(), "b");
    files.delete("k", &[Condition::Matches(etag("62")), Condition::Length(1)]).unwrap();
    assert_eq!(files.get("k"), None);
}

#[test]
fn a_directory_displaces_a_file_only_while_it_exists() {
    let mut files = Files::with_bucket();
    files.store("a", only_if(&[]), "1").unwrap();
    files.store("a/b/c", only_if(&[]), "2").unwrap();
    assert_eq!(files.names(BUCKET), ["a", "~s3~a"]);
    files.change("/bucket/made", Change::MakeDirectory { mode: 0o755.into() }).unwrap();
    files.store("made/x", only_if(&[]), "3").unwrap();
    ["a/b/c", "made/x"].iter().for_each(|key| _ = files.delete(key, &[]).unwrap());
    assert_eq!(
        (files.names(BUCKET), files.read("/bucket/a")),
        (vec!["a".into(), "made".into()], "1".into())
    );
    assert_eq!(files.keys(Selection { count: 9, ..Selection::default() }), [("a".into(), Some(1))]);
}

#[test]
fn the_etag_changes_whenever_the_file_system_changes_the_content() {
    let mut files = Files::with_bucket();
    files.store("f", only_if(&[]), "one").unwrap();
    let mut etags = std::collections::BTreeSet::new();
    for step in 0..5 {
        assert!(
            etags.insert(files.open("f").unwrap().object.digest.etag.to_string()),
            "step {step}"
        );
        match step {
            1 => files.change("/bucket/f", Change::Truncate { length: 3 }),
            3 => files.put("/bucket/f", "onetwo"),
            _ => files.append("/bucket/f", "two"),
        }
        .unwrap();
    }
}

#[test]
fn completion_and_copies_share_chunks_and_notice_a_changed_source() {
    let mut files = Files::with_bucket();
    let parts = files.begin("big", &["one ", "unused ", "three"]);
    files.store("big", Target::Part { upload: "u1".into(), number: 2 }, "other").unwrap();
    assert_eq!(files.keys(Selection { count: 9, ..Selection::default() }), []);
    files.seal();
    assert_eq!(
        kind(files.s3(write("big", only_if(&[]), parts_of(&parts), 1))),
        Some(ErrorKind::Stale)
    );
    files.change(BUCKET, Change::SetQuota { names: None, space: Some(Some(14)) }).unwrap();
    files
        .s3(write("big", only_if(&[]), parts_of(&[parts[0].clone(), parts[2].clone()]), 1))
        .unwrap();
    let version = files.open("big").unwrap().object.version;
    let copy = |length| Content::Copied {
        path: BUCKET.into(),
        key: "big".into(),
        version,
        offset: 2,
        length,
    };
    assert_eq!(
        kind(files.s3(write("copy", only_if(&[]), copy(6), 2))),
        Some(ErrorKind::SpaceQuota)
    );
    files.s3(write("copy", only_if(&[]), copy(4), 2)).unwrap();
    assert_eq!([files.get("big").unwrap(), files.get("copy").unwrap()], ["one three", "e th"]);
    assert_eq!(files.names(BUCKET), ["big", "copy"]);
    files.delete("big", &[]).unwrap();
    assert_eq!(kind(files.s3(write("late", only_if(&[]), copy(4), 2))), Some(ErrorKind::Stale));
    assert_eq!(kind(files.s3(ObjectChange::DeleteBucket)), Some(ErrorKind::NotEmpty));
    files.delete("copy", &[]).unwrap();
    files.collect(0);
    assert!(files.chunks.is_empty());
}

/// Runs every kind of change.
fn sample() -> Files {
    let mut files = Files::with_bucket();
    files.s3(ObjectChange::DeleteBucket).unwrap();
    files
        .s3(ObjectChange::CreateBucket { settings: [("acl".into(), "public-read".into())].into() })
        .unwrap();
    files.s3(ObjectChange::Configure { name: "cors".into(), value: Some("<x/>".into()) }).unwrap();
    let attributes = Attributes {
        headers: [("content-type".into(), "text/plain".into())].into(),
        metadata: [("mtime".into(), "1".into())].into(),
        ..Attributes::default()
    };
    for key in ["a", "a/b", "d/", "x//10:30", "gone"] {
        let conditions = vec![Condition::MatchesNone(vec!["*".into()])];
        files
            .store(key, Target::Object { attributes: attributes.clone(), conditions }, key)
            .unwrap();
    }
    let id = files.open("gone").unwrap().object.id;
    files
        .delete(
            "gone",
            &[
                Condition::Matches(vec!["*".into()]),
                Condition::Length(4),
                Condition::ModifiedSecond(5),
                Condition::Id(id),
            ],
        )
        .unwrap();
    files
        .s3(ObjectChange::SetTags { key: "a".into(), tags: [("k".into(), "v".into())].into() })
        .unwrap();
    files.s3(ObjectChange::SetPublic { key: "a".into(), is_public: false }).unwrap();
    files.begin("big", &["lost"]);
    files.s3(ObjectChange::AbortUpload { key: "big".into(), upload: "u1".into() }).unwrap();
    let content = parts_of(&files.begin("big", &["one", "two"]));
    let checksum =
        Checksum { algorithm: Algorithm::Crc32, is_composite: true, value: "1234".into() };
    let parts = Parts { upload: "u1".into(), runs: vec![(2, 3)], checksums: "12345678".into() };
    let digest = Digest {
        etag: Etag { hash: [7; 16], parts: 2 },
        checksum: Some(checksum),
        parts: Some(parts),
    };
    files
        .s3(ObjectChange::Write(
            Write { key: "big".into(), target: only_if(&[]), content, digest, replication: 2 }
                .into(),
        ))
        .unwrap();
    let version = files.open("big").unwrap().object.version;
    let copy =
        Content::Copied { path: BUCKET.into(), key: "big".into(), version, offset: 1, length: 4 };
    files.s3(write("copy", only_if(&[]), copy, 3)).unwrap();
    files.begin("open", &["part"]);
    files
}

#[test]
fn the_log_and_the_snapshot_of_objects_keep_their_meaning() {
    let mut files = sample();
    files.check_and_load(LOG, SNAPSHOT);
    assert_eq!(
        ["a", "x//10:30", "copy"].map(|key| files.get(key).unwrap()),
        ["a", "x//10:30", "netw"]
    );
    assert_eq!(files.open("a").unwrap().object.attributes.tags["k"], "v");
}

#[test]
fn the_changes_of_level_5_keep_their_encoding_and_meaning() {
    const CREATE: &[u8] =
        b"\x01\0\0\0\x1b\x01\0\xf9\x13\x88\x04hdfs\0\x01\x07/bucket\x16\x0a\x01\x01a\x01b";
    const KEEP_PRIVATE: &[u8] =
        b"\x01\0\0\0\x1d\x01\0\xf9\x13\x88\x04hdfs\0\x01\x07/bucket\x16\x0b\x03big\x02u1";
    const COPY: &[u8] =
        b"\x01\0\0\0\x21\x01\0\xf9\x13\x88\x04hdfs\0\x01\x09/bucket/a\x19\x09/bucket/c";
    let read = |bytes| Command::read_versioned(&mut WireReader::from_slice(bytes)).unwrap();
    let mut files = Files::with_bucket();
    assert_eq!(files.run(read(CREATE)), Ok(Done::Bool(false)));
    let Some(ObjectAnswer::Bucket(bucket)) = files.ask(BUCKET, ObjectQuery::Bucket) else {
        panic!()
    };
    assert!(bucket.settings.is_empty());

    files.begin("big", &["part"]);
    files.run(read(KEEP_PRIVATE)).unwrap();
    let parts = ObjectQuery::Parts { key: "big".into(), upload: "u1".into(), after: 0, count: 0 };
    let Some(ObjectAnswer::Parts { upload, .. }) = files.ask(BUCKET, parts) else { panic!() };
    assert_eq!(upload.attributes.is_public, Some(false));

    files.store("a", only_if(&[]), "secret").unwrap();
    files.s3(ObjectChange::SetPublic { key: "a".into(), is_public: false }).unwrap();
    files.run(read(COPY)).unwrap();
    assert_eq!(files.open("c").unwrap().object.attributes.is_public, Some(false));
}

#[test]
fn mutated_changes_leave_a_valid_state_and_refused_ones_change_nothing() {
    check_mutations(&sample().log, 200);
}

#[test]
fn a_small_object_takes_less_than_250_bytes() {
    let mut files = Files::with_bucket();
    let headers = [("content-type".into(), "image/jpeg".into())].into();
    let target = Target::Object {
        attributes: Attributes { headers, ..Attributes::default() },
        conditions: Vec::new(),
    };
    (0..1_000).for_each(|at| {
        _ = files.store(&format!("photos/{at:012}.jpg"), target.clone(), "x").unwrap()
    });
    assert!(files.namespace.memory_bytes() < 250_000, "{}", files.namespace.memory_bytes());
}
