//! The S3 workload. Clients put, copy, complete and delete a few objects under conditions, and read
//! and list them. Each write has its own number, which is both its ETag and the start of its body.

use bytes::Bytes;
use quorate_checker::models::register::{Input, Output};
use quorate_checker::models::{Kv, kv};
use quorate_checker::{ClientId, HistoryOf, Nanos, OpId, Value};
use quorate_contracts::{NodeId, Random, Time};
use quorate_files::Error;
use quorate_namespace::objects::{
    Attributes, Condition, Content, Digest, Etag, ObjectAnswer, ObjectChange, ObjectQuery,
    Selection, Span, Target, Write,
};
use quorate_namespace::{Change, Done, ErrorKind, QueryKind};

use super::clients::ANSWERED;
use super::deployment::Deployment;
use super::operation::{Ending, Operation};
use crate::Failure;
use crate::report::ensure;

const BUCKET: &str = "/bucket";
/// These keys conflict with each other in the namespace, and share an implicit directory.
const KEYS: [&str; 4] = ["a", "a/", "a/b", "a/b:c"];
const RUNNING_MAX: usize = 8;
/// The ids of operations start here, above those of the file workload.
const FIRST_ID: u64 = 1 << 40;

/// The request that a client is waiting for.
#[derive(Clone, Copy, Debug)]
enum Step {
    CreateBucket,
    Open,
    Download(Etag),
    List,
    /// The steps that prepare a copy.
    PutSource,
    OpenSource,
    /// The steps that prepare a completion.
    BeginUpload,
    PutPart,
    ListParts,
    /// The request that changes the key.
    Change,
}

struct Running {
    step: Step,
    key: usize,
    /// The value that the key must have for the change to apply, if the change is conditional.
    expected: Option<Value>,
    operation: Operation,
    generation: u64,
    recorded: Option<OpId>,
}

pub(super) struct Objects {
    random: Random,
    pub(super) history: HistoryOf<Kv>,
    running: Vec<Running>,
    /// The value that was last seen at each key.
    seen: [Value; KEYS.len()],
    has_bucket: bool,
    /// The keys that must still be read at the end.
    unread: Vec<usize>,
    last_id: u64,
}

fn etag(number: u64) -> Etag {
    Etag { hash: u128::from(number).to_be_bytes(), parts: 0 }
}

fn number(etag: Etag) -> u64 {
    u128::from_be_bytes(etag.hash) as u64
}

fn value(etag: Option<Etag>) -> Value {
    etag.map_or(Value::Nil, |etag| Value::Int(number(etag).cast_signed()))
}

/// Every tenth body spans several chunks.
fn body(number: u64) -> Bytes {
    number.to_be_bytes().repeat(if number.is_multiple_of(10) { 15_000 } else { 20 }).into()
}

fn nanos(site: &Deployment) -> Nanos {
    Nanos(site.now.since(Time::ZERO).as_nanos() as u64)
}

impl Running {
    /// The key of a copy's source, and the id of an upload.
    fn name(&self) -> String {
        self.operation.id.to_string()
    }

    fn conditions(&self) -> Vec<Condition> {
        let condition = |expected: &Value| match expected {
            Value::Int(number) => {
                Condition::Matches(vec![etag(number.cast_unsigned()).to_string()])
            }
            _ => Condition::MatchesNone(vec!["*".into()]),
        };
        self.expected.iter().map(condition).collect()
    }

    fn object(&self) -> Target {
        Target::Object { attributes: Attributes::default(), conditions: self.conditions() }
    }

    fn write(
        &mut self,
        site: &mut Deployment,
        key: String,
        target: Target,
        content: Option<Content>,
    ) {
        let id = self.operation.id;
        let is_upload = content.is_none();
        let content = content.unwrap_or(Content::Uploaded(Vec::new()));
        let digest = Digest { etag: etag(id), ..Digest::default() };
        let change =
            ObjectChange::Write(Write { key, target, content, digest, replication: 3 }.into());
        match is_upload {
            true => self.operation.write(site, BUCKET, Change::Object(change.into()), body(id)),
            false => self.change(site, change),
        }
    }

    fn change(&self, site: &mut Deployment, change: ObjectChange) {
        self.operation.change(site, BUCKET, Change::Object(change.into()));
    }

    fn ask(&self, site: &mut Deployment, ask: ObjectQuery) {
        self.operation.ask(site, BUCKET, QueryKind::Object(ask.into()));
    }

    /// Sends the request of a step that needs no earlier answer.
    fn send(&mut self, site: &mut Deployment, step: Step) {
        let key = KEYS[self.key].to_owned();
        let upload = self.name();
        let attributes = Attributes::default();
        self.step = step;
        match step {
            Step::CreateBucket => {
                self.change(site, ObjectChange::CreateBucket { settings: Default::default() })
            }
            Step::Open => self.ask(site, ObjectQuery::Open { key, span: Span::ALL }),
            Step::List => self.ask(
                site,
                ObjectQuery::List(Selection {
                    prefix: "a".into(),
                    count: 9,
                    ..Selection::default()
                }),
            ),
            Step::PutSource => self.write(
                site,
                upload,
                Target::Object { attributes, conditions: Vec::new() },
                None,
            ),
            Step::OpenSource => {
                self.ask(site, ObjectQuery::Open { key: upload, span: Span::NOTHING })
            }
            Step::BeginUpload => self.change(
                site,
                ObjectChange::BeginUpload { key, upload, attributes, checksum: None },
            ),
            Step::PutPart => self.write(site, key, Target::Part { upload, number: 1 }, None),
            Step::ListParts => {
                self.ask(site, ObjectQuery::Parts { key, upload, after: 0, count: 1 })
            }
            Step::Download(_) | Step::Change => unreachable!("{step:?} needs more to be sent"),
        }
    }
}

impl Objects {
    pub(super) fn new(random: Random) -> Self {
        let (history, running, seen, has_bucket, unread) = Default::default();
        Self { random, history, running, seen, has_bucket, unread, last_id: FIRST_ID }
    }

    pub(super) fn awaited(&self) -> Option<Failure> {
        let waits = !self.running.is_empty() || !self.unread.is_empty();
        waits.then(|| Failure::liveness(ANSWERED, "a client of S3 still waits".into()))
    }

    pub(super) fn read_everything(&mut self) {
        self.unread.extend(0..KEYS.len());
    }

    pub(super) fn tick(
        &mut self,
        site: &mut Deployment,
        gateways: &[NodeId],
        start_ppm: u32,
    ) -> Result<(), Failure> {
        while let Some(at) =
            self.running.iter().position(|it| site.has_ended(it.operation.node, it.generation))
        {
            self.advance(site, at, Ending::Failed(Error::Unknown))?;
        }
        let node = gateways[self.random.below(gateways.len() as u64) as usize];
        let is_due = !self.unread.is_empty() || self.random.chance_ppm(start_ppm);
        if is_due && self.running.len() < RUNNING_MAX && site.is_up(node) {
            self.start(site, node);
        }
        Ok(())
    }

    fn start(&mut self, site: &mut Deployment, node: NodeId) {
        self.last_id += 1;
        let last = self.unread.pop();
        let key = last.unwrap_or(self.random.below(KEYS.len() as u64) as usize);
        let expected = (self.random.below(8) > 0).then(|| self.seen[key].clone());
        let operation = Operation::new(self.last_id, node);
        let generation = site.hosts[&node].generation;
        let mut it =
            Running { step: Step::Change, key, expected, operation, generation, recorded: None };
        match last.map_or(self.random.below(12), |_| 0) {
            _ if !self.has_bucket => it.send(site, Step::CreateBucket),
            kind @ 0..4 => {
                self.invoke(site, &mut it, Input::Read);
                it.send(site, if kind < 3 { Step::Open } else { Step::List });
            }
            4 => it.send(site, Step::PutSource),
            5 => it.send(site, Step::BeginUpload),
            6..9 if it.expected != Some(Value::Nil) => self.delete(site, &mut it),
            _ => self.write(site, &mut it, None),
        }
        self.running.push(it);
    }

    fn invoke(&mut self, site: &Deployment, it: &mut Running, input: Input) {
        it.recorded = Some(self.history.invoke(
            ClientId(it.operation.id),
            nanos(site),
            kv::Input::new(KEYS[it.key], input),
        ));
    }

    fn write(&mut self, site: &mut Deployment, it: &mut Running, content: Option<Content>) {
        let new = value(Some(etag(it.operation.id)));
        self.invoke(
            site,
            it,
            it.expected.clone().map_or(Input::Write(new.clone()), |old| Input::Cas(old, new)),
        );
        it.step = Step::Change;
        it.write(site, KEYS[it.key].into(), it.object(), content);
    }

    fn delete(&mut self, site: &mut Deployment, it: &mut Running) {
        self.invoke(
            site,
            it,
            it.expected.clone().map_or(Input::Delete, |old| Input::Cas(old, Value::Nil)),
        );
        it.change(
            site,
            ObjectChange::Delete { key: KEYS[it.key].into(), conditions: it.conditions() },
        );
    }

    pub(super) fn receive(&mut self, site: &mut Deployment) -> Result<(), Failure> {
        for (id, response) in
            Vec::from_iter(site.responses.extract_if(.., |(id, _)| *id > FIRST_ID))
        {
            if let Some(at) = self.running.iter().position(|it| it.operation.id == id)
                && let Some(ending) = self.running[at].operation.receive(site, response)
            {
                self.advance(site, at, ending)?;
            }
        }
        Ok(())
    }

    /// Takes the next step of an operation, or ends it.
    fn advance(&mut self, site: &mut Deployment, at: usize, ending: Ending) -> Result<(), Failure> {
        let mut it = self.running.remove(at);
        match (it.step, ending) {
            (Step::PutSource, Ending::Written(Ok(_))) => it.send(site, Step::OpenSource),
            (Step::BeginUpload, Ending::Written(Ok(_))) => it.send(site, Step::PutPart),
            (Step::PutPart, Ending::Written(Ok(_))) => it.send(site, Step::ListParts),
            (Step::Open, Ending::Answered(ObjectAnswer::Opened(opened))) => {
                it.step = Step::Download(opened.object.digest.etag);
                it.operation.download(site, opened.slice);
            }
            (Step::OpenSource, Ending::Answered(ObjectAnswer::Opened(opened))) => {
                let path = BUCKET.into();
                let key = it.name();
                let version = opened.object.version;
                self.write(
                    site,
                    &mut it,
                    Some(Content::Copied { path, key, version, offset: 0, length: version.length }),
                );
            }
            (Step::ListParts, Ending::Answered(ObjectAnswer::Parts { upload, parts, .. })) => {
                let parts = parts.iter().map(|(number, part)| (*number, part.version)).collect();
                self.write(site, &mut it, Some(Content::Parts { upload: upload.id, parts }));
            }
            (_, ending) => return self.finish(nanos(site), &it, ending),
        }
        self.running.push(it);
        Ok(())
    }

    fn finish(&mut self, now: Nanos, it: &Running, ending: Ending) -> Result<(), Failure> {
        let Some(op) = it.recorded else {
            self.has_bucket |= matches!(ending, Ending::Written(Ok(_)));
            return ensure(!matches!(ending, Ending::Read(_)), "objects are whole", || {
                format!("{:?} finds nothing", it.step)
            });
        };
        let output = match (it.step, ending) {
            (Step::Change, Ending::Failed(Error::Unknown)) => {
                self.history.unknown(op, now);
                return Ok(());
            }
            (Step::Change, Ending::Written(outcome)) => {
                match (&it.expected, outcome.map_err(|error| error.kind)) {
                    (None, Ok(_)) => Some(Output::Done),
                    (_, Ok(done)) => Some(Output::Swapped(done == Done::Bool(true))),
                    (_, Err(ErrorKind::Precondition | ErrorKind::NotFound)) => {
                        Some(Output::Swapped(false))
                    }
                    (_, Err(_)) => None,
                }
            }
            (Step::Download(etag), Ending::Read(content)) => {
                ensure(content == body(number(etag)), "objects are whole", || {
                    format!("{etag} has other bytes")
                })?;
                Some(Output::Value(value(Some(etag))))
            }
            (Step::List, Ending::Answered(ObjectAnswer::Objects { entries, .. })) => {
                let object =
                    entries.into_iter().find(|(key, _)| key == KEYS[it.key]).and_then(|it| it.1);
                Some(Output::Value(value(object.map(|it| it.digest.etag))))
            }
            (_, Ending::Read(_)) => Some(Output::Value(Value::Nil)),
            _ => None,
        };
        if let Some(Output::Value(seen)) = &output {
            self.seen[it.key] = seen.clone();
        }
        match output {
            Some(output) => self.history.returned(op, now, output),
            None => self.history.refused(op, now),
        }
        Ok(())
    }
}
