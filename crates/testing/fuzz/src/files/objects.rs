//! The changes and queries of S3.

use quorate_namespace::objects::{
    Attributes, Condition, Content, DefaultRetention, Digest, Lock, ObjectAnswer, ObjectChange,
    ObjectQuery, Parts, Period, Position, Retention, RetentionMode, Rewind, Selection, Settings,
    Span, Target, Terms, Version, VersionId, Write,
};
use quorate_namespace::{Answer, Change, Namespace, QueryKind};

use super::{extents, paths};
use crate::choices::Choices;

const KINDS: [(&str, usize); 21] = [
    ("create bucket", 3),
    ("create missing bucket", 1),
    ("delete bucket", 1),
    ("configure", 1),
    ("put", 8),
    ("copy object", 3),
    ("delete object", 3),
    ("set tags", 1),
    ("set public", 1),
    ("begin upload", 4),
    ("put part", 7),
    ("complete upload", 3),
    ("abort upload", 1),
    ("keep upload private", 1),
    ("set versioning", 2),
    ("enable locks", 2),
    ("tick", 1),
    ("set retention", 2),
    ("set legal hold", 1),
    ("reinstate", 2),
    ("set policy", 1),
];

/// Keys that are their own paths, keys that need escapes, and keys that collide with directories.
const KEYS: [&str; 12] = [
    "a",
    "a/b",
    "a/",
    "a//b",
    "/",
    "a/b/c",
    "a/10:30",
    "..",
    ".snapshot/a",
    ".s3-uploads/a",
    "~s3~a",
    "a/.s3-directory",
];

pub(super) fn bucket(c: &mut Choices<'_>) -> String {
    c.pick(&["/bucket", "/bucket", "/bucket", "/bucket", "/bucket", "/bucket", "/other", "/a"])
        .into()
}

fn key(c: &mut Choices<'_>) -> String {
    if c.flag() { c.name(&KEYS) } else { c.pick(&KEYS[..2]).into() }
}

fn upload(c: &mut Choices<'_>) -> String {
    c.name(&["u", "u", "u", "v"])
}

pub(super) fn edit(c: &mut Choices<'_>, names: &Namespace) -> (String, Change) {
    let bucket = bucket(c);
    let key = key(c);
    let version = version(c, names, &bucket, &key);
    let change = match c.kind(&KINDS) {
        "create bucket" => ObjectChange::CreateBucket { settings: settings(c) },
        "create missing bucket" => ObjectChange::CreateMissingBucket { settings: settings(c) },
        "delete bucket" => ObjectChange::DeleteBucket,
        "configure" => ObjectChange::Configure { name: c.text(), value: c.option(Choices::data) },
        "put" => write(key, object(c), Content::Uploaded(extents(c, names)), c),
        "copy object" => write(key, object(c), content(c, names), c),
        "delete object" if c.flag() => ObjectChange::Remove { key, conditions: conditions(c) },
        "delete object" => ObjectChange::Delete { key, conditions: conditions(c) },
        "set tags" => ObjectChange::SetTags { key, tags: c.list(2, |c| (c.text(), c.text())) },
        "set public" => ObjectChange::SetPublic { key, is_public: c.flag() },
        "begin upload" => ObjectChange::BeginUpload {
            key,
            upload: upload(c),
            attributes: attributes(c),
            checksum: None,
        },
        "put part" => write(key, part(c), content(c, names), c),
        "complete upload" => {
            let parts = parts(c, names, &bucket, &key);
            write(key, object(c), parts, c)
        }
        "abort upload" => ObjectChange::AbortUpload { key, upload: upload(c) },
        "set versioning" if c.one_in(8) => ObjectChange::EndVersioning,
        "set versioning" => ObjectChange::SetVersioning { is_enabled: !c.one_in(4) },
        "enable locks" => {
            let default = |c: &mut Choices<'_>| DefaultRetention {
                mode: mode(c),
                period: Period::Years(c.number() as u32),
            };
            ObjectChange::EnableLocks { default: c.rarely(default) }
        }
        "tick" => ObjectChange::Tick,
        "set retention" => ObjectChange::SetRetention { key, retention: c.option(retention) },
        "set legal hold" => ObjectChange::SetLegalHold { key, is_on: c.flag() },
        "reinstate" => ObjectChange::Reinstate { key, version },
        "set policy" => ObjectChange::SetPolicy { digest: c.data(), document: c.data() },
        _ => ObjectChange::KeepUploadPrivate { key, upload: upload(c) },
    };
    let odd = c.rarely(|c| Terms {
        policy: c.rarely(Choices::data),
        version: None,
        lock: Lock { retention: c.rarely(retention), legal_hold: c.rarely(Choices::flag) },
        bypasses_governance: c.flag(),
        is_time_agreed: c.flag(),
        spares_current: c.flag(),
    });
    (bucket, Change::of_object(change, Terms { version, ..odd.unwrap_or_default() }))
}

fn mode(c: &mut Choices<'_>) -> RetentionMode {
    c.pick(&[RetentionMode::Governance, RetentionMode::Compliance])
}

fn retention(c: &mut Choices<'_>) -> Retention {
    Retention::new(mode(c), c.number() as i64)
}

/// Often none, and otherwise mostly a version that the key has.
fn version(c: &mut Choices<'_>, names: &Namespace, bucket: &str, key: &str) -> Option<VersionId> {
    c.flag().then_some(())?;
    let selection = Selection { prefix: key.into(), count: 4, ..Selection::default() };
    let ObjectAnswer::Versions { entries, .. } =
        answer(names, bucket, ObjectQuery::Versions { selection, after_version: None })?
    else {
        return None;
    };
    let ids = Vec::from_iter(
        entries.iter().filter_map(|(_, version)| Some(version.as_ref()?.stamp.id())),
    );
    let odd = c.rarely(|c| VersionId::Numbered(c.number()));
    odd.or_else(|| (!ids.is_empty()).then(|| c.pick(&ids)))
}

pub(super) fn ask(c: &mut Choices<'_>) -> ObjectQuery {
    match c.below(11) {
        8 => ObjectQuery::OpenVersion {
            key: key(c),
            version: c.option(|_| VersionId::Null),
            span: Span::ALL,
        },
        9 => {
            let after_version = c.option(|c| VersionId::Numbered(c.number()));
            ObjectQuery::Versions { selection: selection(c), after_version }
        }
        10 => {
            let from = Position {
                key: c.option(key).unwrap_or_default(),
                below: c.option(Choices::number),
            };
            ObjectQuery::Rewind(Rewind {
                prefix: c.option(key).unwrap_or_default(),
                to_ms: c.number() as i64,
                from,
            })
        }
        0 => ObjectQuery::Buckets { after: c.text() },
        1 => ObjectQuery::Uploads { selection: selection(c), after_upload: c.option(upload) },
        2 => {
            ObjectQuery::Admit { key: key(c), target: part(c), length: c.number(), replication: 3 }
        }
        3..5 => {
            let from = Span::From { offset: c.number(), length: c.number() };
            let spans = [from, Span::Last(c.number()), Span::Part(c.number() as u16)];
            ObjectQuery::Open { key: key(c), span: c.pick(&spans) }
        }
        _ => ObjectQuery::List(selection(c)),
    }
}

fn selection(c: &mut Choices<'_>) -> Selection {
    Selection {
        prefix: c.option(key).unwrap_or_default(),
        delimiter: c.name(&["", "/", "b"]),
        after: c.option(key).unwrap_or_default(),
        count: c.number() as u16,
    }
}

fn write(key: String, target: Target, content: Content, c: &mut Choices<'_>) -> ObjectChange {
    let mut digest = Digest::default();
    if let Content::Parts { upload, parts } = &content {
        let runs = parts.iter().map(|(_, version)| (1, version.length)).collect();
        digest.parts = Some(Parts { upload: upload.clone(), runs, checksums: Default::default() });
    }
    let replication = c.near(3) as u16;
    ObjectChange::Write(Box::new(Write { key, target, content, digest, replication }))
}

fn object(c: &mut Choices<'_>) -> Target {
    Target::Object { attributes: attributes(c), conditions: conditions(c) }
}

fn part(c: &mut Choices<'_>) -> Target {
    Target::Part { upload: upload(c), number: c.pick(&[1, 2, 3, 10_000]) }
}

fn answer(names: &Namespace, bucket: &str, ask: ObjectQuery) -> Option<ObjectAnswer> {
    let Answer::Object(answer) = paths::ask(names, bucket, QueryKind::Object(Box::new(ask)))?
    else {
        return None;
    };
    Some(answer)
}

/// A range of an object if the drawn key has one, and otherwise new bytes.
fn content(c: &mut Choices<'_>, names: &Namespace) -> Content {
    let path = bucket(c);
    let key = key(c);
    match answer(names, &path, ObjectQuery::Open { key: key.clone(), span: Span::NOTHING }) {
        Some(ObjectAnswer::Opened(opened)) => {
            let version = opened.object.version;
            let offset = c.option(Choices::number).unwrap_or(0);
            let length = c.near(version.length.saturating_sub(offset));
            Content::Copied { path, key, version, offset, length }
        }
        _ => Content::Uploaded(extents(c, names)),
    }
}

/// Some of an upload's parts, in ascending order.
fn parts(c: &mut Choices<'_>, names: &Namespace, bucket: &str, key: &str) -> Content {
    let upload = upload(c);
    let ask = ObjectQuery::Parts { key: key.into(), upload: upload.clone(), after: 0, count: 10 };
    let mut parts: Vec<(u16, Version)> = match answer(names, bucket, ask) {
        Some(ObjectAnswer::Parts { parts, .. }) => {
            parts.into_iter().map(|(number, part)| (number, part.version)).collect()
        }
        _ => Vec::new(),
    };
    parts.retain(|_| !c.one_in(6));
    parts.iter_mut().for_each(|(_, version)| version.length = c.near(version.length));
    Content::Parts { upload, parts }
}

fn settings(c: &mut Choices<'_>) -> Settings {
    c.list(1, |c| (c.text(), c.data()))
}

fn attributes(c: &mut Choices<'_>) -> Attributes {
    let odd = c.rarely(|c| Attributes {
        headers: settings(c),
        metadata: settings(c),
        tags: c.list(1, |c| (c.text(), c.text())),
        is_public: c.option(Choices::flag),
    });
    odd.unwrap_or_default()
}

fn conditions(c: &mut Choices<'_>) -> Vec<Condition> {
    Vec::from_iter(c.rarely(|c| match c.below(5) {
        0 => Condition::Matches(vec![c.name(&["*"])]),
        1 => Condition::MatchesNone(vec![c.name(&["*"])]),
        2 => Condition::Length(c.number()),
        3 => Condition::ModifiedSecond(c.number() as i64),
        _ => Condition::Id(c.number()),
    }))
}
