//! The file system workload. Clients connect to random nodes, where they read and replace files,
//! append to shared logs and abandon uploads.

use quorate_contracts::{NodeId, Random, Time};
use quorate_files::Error;
use quorate_namespace::{CallId, Change, Done};

use super::deployment::Deployment;
use super::io::Response;
use super::model::{File, Model};
use super::operation::{Ending, Operation, create};
use crate::Failure;

pub(super) const ANSWERED: &str = "every request is answered";
const FILES: u64 = 12;
const LOGS: u64 = 2;
const CLIENTS_PER_NODE: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Task {
    Read(File),
    /// A read that is repeated until it succeeds.
    ReadBack(File),
    CreateLog(File),
    /// A create or a plain append, which is never retried.
    Write(usize),
    /// A record append, which is retried on other nodes as long as its outcome is unknown.
    Record {
        number: usize,
        in_doubt: bool,
    },
}

struct Running {
    task: Task,
    operation: Operation,
    generation: u64,
    began: Time,
}

pub(super) struct Clients {
    random: Random,
    model: Model,
    running: Vec<Running>,
    backlog: Vec<Task>,
    last_id: u64,
    body_bytes_max: u64,
    /// The probability of starting a new operation in each tick.
    pub(super) start_ppm: u32,
    /// The nodes that clients use.
    pub(super) gateways: Vec<NodeId>,
    /// Whether every operation must succeed.
    pub(super) is_strict: bool,
}

impl Clients {
    pub(super) fn new(
        random: Random,
        gateways: Vec<NodeId>,
        start_ppm: u32,
        body_bytes_max: u64,
    ) -> Self {
        Self {
            start_ppm,
            body_bytes_max,
            random,
            model: Model::new(),
            running: Vec::new(),
            backlog: (0..LOGS).map(File::Log).map(Task::CreateLog).collect(),
            last_id: 0,
            gateways,
            is_strict: false,
        }
    }

    /// Stops starting operations, and waits for the running ones.
    pub(super) fn finish(&mut self) -> Option<Failure> {
        self.start_ppm = 0;
        let task = self.running.first().map(|it| &it.task).or(self.backlog.first())?;
        Some(Failure::liveness(ANSWERED, format!("a client still waits for {task:?}")))
    }

    pub(super) fn read_everything(&mut self) {
        let files = (0..FILES).map(File::Whole).chain((0..LOGS).map(File::Log));
        self.backlog.extend(files.map(Task::ReadBack));
    }

    pub(super) fn tick(&mut self, site: &mut Deployment) -> Result<(), Failure> {
        let now = site.now;
        let is_cut = |it: &Running| site.has_ended(it.operation.node, it.generation);
        while let Some(at) = self.running.iter().position(is_cut) {
            self.end(now, at, Ending::Failed(Error::Unknown))?;
        }
        if self.gateways.is_empty() {
            return Ok(());
        }
        let node = self.gateways[self.random.below(self.gateways.len() as u64) as usize];
        let load = self.running.iter().filter(|running| running.operation.node == node).count();
        if load < CLIENTS_PER_NODE
            && site.is_up(node)
            && let Some(task) = self.backlog.pop().or_else(|| self.draw(now))
        {
            self.start(site, node, task);
        }
        Ok(())
    }

    /// Randomly picks the next task, if any. High-numbered files are rarely picked, so their chunks
    /// stay in use until compaction moves the data.
    fn draw(&mut self, now: Time) -> Option<Task> {
        let Self { random, model, .. } = self;
        let whole = File::Whole(random.below(FILES).min(random.below(FILES)));
        let log = File::Log(random.below(LOGS));
        random.chance_ppm(self.start_ppm).then(|| match random.below(20) {
            0..=4 => Task::Read(whole),
            5 => Task::Read(log),
            6..=10 => Task::Write(model.begin(now, whole, random.below(4_000))),
            11..=12 => Task::Write(model.begin(now, whole, random.below(self.body_bytes_max))),
            13..=14 => Task::Write(model.begin(now, log, random.below(6_000))),
            _ => {
                Task::Record { number: model.begin(now, log, random.below(1_000)), in_doubt: false }
            }
        })
    }

    fn start(&mut self, site: &mut Deployment, node: NodeId, task: Task) {
        self.last_id += 1;
        let mut operation = Operation::new(self.last_id, node);
        match task {
            Task::Read(file) | Task::ReadBack(file) => operation.read(site, &file.path()),
            Task::CreateLog(file) => {
                operation.write(site, &file.path(), create(false), Default::default())
            }
            Task::Write(number) | Task::Record { number, .. } => {
                let id = CallId { client: number as u64 + 1, sequence: 1 };
                let record = matches!(task, Task::Record { .. }).then_some(id);
                let write = &self.model.writes[number];
                let change = match write.file {
                    File::Whole(_) => create(true),
                    File::Log(_) => Change::Append { record, extents: Vec::new() },
                };
                operation.write(site, &write.file.path(), change, write.body.clone());
            }
        }
        let generation = site.hosts[&node].generation;
        let began = site.now;
        self.running.push(Running { task, operation, generation, began });
    }

    pub(super) fn receive(&mut self, site: &mut Deployment) -> Result<(), Failure> {
        for (id, response) in std::mem::take(&mut site.responses) {
            let Some(at) = self.running.iter().position(|it| it.operation.id == id) else {
                continue;
            };
            let operation = &mut self.running[at].operation;
            let breaks_off =
                operation.edit.is_some() && !self.is_strict && self.random.chance_ppm(50_000);
            let response = if breaks_off { Response::Failed(Error::Interrupted) } else { response };
            if let Some(ending) = operation.receive(site, response) {
                self.end(site.now, at, ending)?;
            }
        }
        Ok(())
    }

    fn end(&mut self, now: Time, at: usize, ending: Ending) -> Result<(), Failure> {
        let Running { task, began, operation, .. } = self.running.remove(at);
        match (task, ending) {
            (_, ending @ (Ending::Failed(_) | Ending::Written(Err(_)))) if self.is_strict => {
                let what = format!("{task:?} at {} since {began}: {ending:?}", operation.node);
                return Err(Failure::liveness("clients see no error", what));
            }
            (Task::Read(file) | Task::ReadBack(file), Ending::Read(content)) => {
                self.model.read(began, now, file, &content)?
            }
            (Task::CreateLog(_), Ending::Failed(_)) | (Task::ReadBack(_), _) => {
                self.backlog.push(task)
            }
            (Task::Read(_) | Task::CreateLog(_), _)
            | (Task::Write(_), Ending::Failed(Error::Unknown)) => {}
            (Task::Write(number) | Task::Record { number, .. }, Ending::Written(Ok(done))) => {
                let offset = if let Done::Appended { offset, .. } = done { offset } else { 0 };
                self.model.see(now, number, offset)?;
            }
            (Task::Record { number, .. }, Ending::Failed(Error::Unknown)) => {
                self.backlog.push(Task::Record { number, in_doubt: true });
            }
            (Task::Record { in_doubt: true, .. }, _) => {}
            (Task::Write(number) | Task::Record { number, .. }, _) => self.model.refuse(number)?,
        }
        Ok(())
    }
}
