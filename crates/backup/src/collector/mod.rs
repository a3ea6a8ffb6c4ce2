//! Takes the parts of a backup from a cluster, and hands them to a writer: a repository, or a
//! single file. Only a repository can hold the contents of files, which `files` saves.

mod files;

use std::collections::VecDeque;
use std::io::Read;

use quorate_namespace::{ChunkId, Extent};

use files::FileSaver;
pub(crate) use files::{files_lacking, joined};

use crate::{Fault, Manifest, NewBackup, Part, Shell};

/// The service whose snapshot refers to chunks.
pub const FILES: &str = "files";
/// The part `redis/NAME` describes an instance, and `redis/NAME/SHARD` is a shard's snapshot.
pub const INSTANCE_PREFIX: &str = "redis/";

/// The cluster that is backed up. Implementations retry failed requests themselves.
pub trait LiveCluster: Sync {
    /// Passes a service's snapshot or an item to `receive`, unless it was never used. If `receive`
    /// fails with [`Fault::Unavailable`], it may be called again from the start.
    fn download(
        &self,
        part: &str,
        receive: &mut dyn FnMut(&mut dyn Read) -> Result<(), Fault>,
    ) -> Result<(), Fault>;

    /// The names of a service's items.
    fn item_names(&self, service: &str) -> Result<Vec<String>, Fault>;

    /// The named Redis instances.
    fn redis_instances(&self) -> Result<Vec<Instance>, Fault>;

    /// Takes or renews a lease that keeps freed chunks with ids below `below` on disk for some minutes. Id 0
    /// ends the lease. Returns false if the cluster has never had files.
    fn lease(&self, backup: u64, below: ChunkId) -> Result<bool, Fault>;

    /// Records in the namespace that a backup has taken its snapshot.
    fn mark(&self, backup: u64) -> Result<(), Fault>;

    /// Reads ranges of chunks. Refuses with status 410 if a chunk is lost.
    fn read(&self, ranges: &[Extent]) -> Result<Vec<u8>, Fault>;
}

/// A named Redis instance.
pub struct Instance {
    /// Its name.
    pub name: String,
    /// The description from which a restore recreates the instance.
    pub description: Vec<u8>,
    /// The number of its snapshots.
    pub shards: u64,
    /// The URL query that requests the snapshots of exactly these shards. It is empty as long as the instance
    /// has its original shards.
    pub query: String,
    /// Whether its import or restore is unfinished.
    pub is_loading: bool,
}

/// The destination of a backup's parts.
pub trait PartWriter {
    /// Stores a part. If its body cannot be read, fails with [`Fault::of_reply`] and drops the part.
    fn write_part(&self, name: &str, body: &mut dyn Read) -> Result<Part, Fault>;
}

/// One step of a backup.
#[derive(Clone, Copy)]
pub enum Step<'a> {
    /// A part with this name, whose bytes the caller has.
    Bytes(&'a str, &'a [u8]),
    /// The snapshot of a service.
    Snapshot(&'a str),
    /// Each item of a service.
    Items(&'a str),
    /// The named Redis instances.
    Instances,
}

/// A failed step, and the cause.
#[derive(Debug)]
pub struct StepFailure {
    /// The action that failed, such as "back up etcd".
    pub what: String,
    /// The cause.
    pub fault: Fault,
}

fn failed(subject: &str) -> impl FnOnce(Fault) -> StepFailure {
    move |fault| StepFailure { what: format!("back up {subject}"), fault }
}

/// The result of the steps.
#[derive(Default)]
pub struct Collected {
    /// The parts that were written.
    pub parts: Vec<Part>,
    /// The items and instances that the cluster could not provide, each with the cause.
    pub omitted: Vec<String>,
}

/// Takes a backup.
pub struct Collector<'a> {
    /// The source.
    pub cluster: &'a dyn LiveCluster,
    /// The destination.
    pub writer: &'a dyn PartWriter,
    /// Shows messages.
    pub shell: &'a dyn Shell,
}

impl Collector<'_> {
    /// Carries out the steps in order.
    pub fn collect(&self, steps: &[Step<'_>]) -> Result<Collected, StepFailure> {
        let mut all = Collected::default();
        for step in steps {
            match *step {
                Step::Bytes(name, bytes) => self.write(name, bytes, &mut all).map_err(failed(name)),
                Step::Snapshot(name) => self.download(name, &mut all).map_err(failed(name)),
                Step::Items(name) => self.items(name, &mut all).map_err(failed(name)),
                Step::Instances => self.instances(&mut all).map_err(failed("the Redis instances")),
            }?;
        }
        Ok(all)
    }

    fn write(&self, name: &str, mut bytes: &[u8], all: &mut Collected) -> Result<(), Fault> {
        self.writer.write_part(name, &mut bytes).map(|part| all.parts.push(part))
    }

    fn download(&self, name: &str, all: &mut Collected) -> Result<(), Fault> {
        self.cluster.download(name, &mut |body| {
            self.writer.write_part(name, body).map(|part| all.parts.push(part))
        })
    }

    fn items(&self, service: &str, all: &mut Collected) -> Result<(), Fault> {
        for name in self.cluster.item_names(service)?.iter().map(|it| format!("{service}/{it}")) {
            match self.download(&name, all) {
                // The item may have been deleted since it was listed.
                Ok(()) | Err(Fault::Refused(404, _)) => {}
                Err(fault) if fault.is_of_cluster() => all.omitted.push(format!("{name}: {fault}")),
                Err(local) => return Err(local),
            }
        }
        Ok(())
    }

    /// A backup has all parts of an instance, or none.
    fn instances(&self, all: &mut Collected) -> Result<(), Fault> {
        let mut waiting = VecDeque::from(self.cluster.redis_instances()?);
        while let Some(instance) = waiting.pop_front() {
            let name = format!("{INSTANCE_PREFIX}{}", instance.name);
            if instance.is_loading {
                self.shell.print_message(&format!(
                    "{name}: left out, because its import or restore is unfinished"
                ));
                continue;
            }
            match self.instance(&name, &instance) {
                Ok(mut parts) => {
                    // If `default` is listed as an instance, it has moved off its original chain since the
                    // part `redis` was saved. That part is then obsolete.
                    all.parts.retain(|part| instance.name != "default" || part.name != "redis");
                    all.parts.append(&mut parts)
                }
                Err(local) if !local.is_of_cluster() => return Err(local),
                Err(fault) => match self.list_again(&instance) {
                    Ok(None) => {}
                    Ok(Some(resharded)) if resharded.query != instance.query => {
                        waiting.push_front(resharded)
                    }
                    _ => all.omitted.push(format!("{name}: {fault}")),
                },
            }
        }
        Ok(())
    }

    fn instance(&self, name: &str, instance: &Instance) -> Result<Vec<Part>, Fault> {
        let mut own = Collected::default();
        self.write(name, &instance.description, &mut own)?;
        for part in (0..instance.shards).map(|shard| format!("{name}/{shard}")) {
            let source = if instance.query.is_empty() {
                part.clone()
            } else {
                format!("{part}?{}", instance.query)
            };
            self.cluster.download(&source, &mut |body| {
                self.writer.write_part(&part, body).map(|part| own.parts.push(part))
            })?;
        }
        Ok(own.parts)
    }

    /// The instance as it is now, unless it has been deleted.
    fn list_again(&self, instance: &Instance) -> Result<Option<Instance>, Fault> {
        Ok(self.cluster.redis_instances()?.into_iter().find(|it| it.name == instance.name))
    }
}

impl NewBackup<'_> {
    /// Carries out the steps, saves the files, and commits the backup. Files come last, because the other
    /// services' data may refer to them.
    pub fn take(
        &self,
        cluster: &dyn LiveCluster,
        steps: &[Step<'_>],
        manifest: &mut Manifest,
    ) -> Result<(), StepFailure> {
        let collector = Collector { cluster, writer: self, shell: self.repository.shell() };
        Collected { parts: manifest.parts, omitted: manifest.omitted } =
            collector.collect(steps)?;
        FileSaver { cluster, backup: self }.save(manifest).map_err(failed(FILES))?;
        self.commit(manifest)
            .map_err(|fault| StepFailure { what: "finish the backup".into(), fault })
    }
}
