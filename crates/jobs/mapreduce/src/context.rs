//! The state shared by all parts of one attempt: its task order, counters, progress and log.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use quorate_jobs::api::Counters;
use quorate_jobs::task::TaskOrder;

use crate::definition::{Definition, Options};
use crate::job::Job;
use crate::storage::Storage;
use crate::warnings::{self, Warning};

/// Hadoop's name for the group of built-in counters.
const FRAMEWORK: &str = "Map-Reduce Framework";

/// The environment in which a task runs.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    /// The file system that holds the job's input and output.
    pub storage: &'a dyn Storage,
    /// Receives each line of the attempt's log, without the line terminator.
    pub log: &'a (dyn Fn(&[u8]) + Sync),
}

pub(crate) struct Context<'a> {
    pub(crate) job: &'a Job,
    pub(crate) options: &'a Options,
    pub(crate) order: &'a TaskOrder,
    pub(crate) host: Host<'a>,
    pub(crate) progress: Arc<Progress>,
    /// The line of the map's current record, counted from the start of its split.
    line: AtomicU64,
    counters: Mutex<Counters>,
    spills: Arc<AtomicU64>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        Definition { job, options }: &'a Definition,
        order: &'a TaskOrder,
        host: Host<'a>,
        progress: Arc<Progress>,
    ) -> Self {
        let (line, counters, spills) = Default::default();
        Self { job, options, order, host, progress, line, counters, spills }
    }

    /// A context for repeating the attempt's work, whose log and counters are discarded.
    pub(crate) fn quiet(&self) -> Self {
        let host = Host { log: &|_| {}, ..self.host };
        let progress = self.progress.clone();
        let (line, counters) = Default::default();
        Self { host, progress, line, counters, spills: self.spills.clone(), ..*self }
    }

    #[inline]
    pub(crate) fn line(&self) -> u64 {
        self.line.load(Relaxed)
    }

    #[inline]
    pub(crate) fn set_line(&self, line: u64) {
        self.line.store(line, Relaxed);
    }

    /// Reports a warning, unless the attempt has already reported it.
    pub(crate) fn warn(&self, warning: Warning<'_>, details: &str) {
        let text = warning.text();
        let mut counters = self.counters.lock().expect("counting does not panic");
        if counters.entry(warnings::GROUP.into()).or_default().insert(text.clone(), 1).is_none() {
            (self.host.log)(format!("warning: {text}: {details}").as_bytes());
        }
    }

    /// Adds to a built-in counter.
    pub(crate) fn count(&self, name: &str, amount: u64) {
        self.count_in(FRAMEWORK, name, amount.cast_signed());
    }

    /// Adds to a counter, and returns how many counters exist.
    pub(crate) fn count_in(&self, group: &str, name: &str, amount: i64) -> usize {
        let mut counters = self.counters.lock().expect("counting does not panic");
        add_counter(&mut counters, group, name, amount);
        counters.values().map(|group| group.len()).sum()
    }

    pub(crate) fn into_counters(self) -> Counters {
        self.counters.into_inner().expect("counting does not panic")
    }

    /// An unused name in the working folder.
    pub(crate) fn spill_path(&self) -> PathBuf {
        self.order.folder.join(format!(".spill-{}", self.spills.fetch_add(1, Relaxed)))
    }

    /// The folder whose files are published if this attempt wins.
    pub(crate) fn output_folder(&self) -> String {
        format!("{}/{}", self.job.temporary, self.order.assignment.id)
    }
}

pub(crate) fn add_counter(counters: &mut Counters, group: &str, name: &str, amount: i64) {
    let value = counters.entry(group.into()).or_default().entry(name.into()).or_default();
    *value = value.saturating_add(amount);
}

/// How much of its input an attempt has read, and whether it is still active.
#[derive(Default)]
pub struct Progress {
    done: AtomicU64,
    total: AtomicU64,
    is_active: AtomicBool,
}

impl Progress {
    /// The fraction of the work that is done, or `None` if there has been no activity since the
    /// last call.
    pub fn poll(&self) -> Option<f64> {
        /// The fraction of the work attributed to reading. The remainder accounts for sorting and
        /// writing.
        const READING: f64 = 0.9;
        let total = self.total.load(Relaxed);
        let share = self.done.load(Relaxed).min(total) as f64 / total.max(1) as f64;
        self.is_active.swap(false, Relaxed).then_some(share * READING)
    }

    pub(crate) fn begin(&self, total_bytes: u64) {
        self.done.store(0, Relaxed);
        self.total.store(total_bytes, Relaxed);
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.done.fetch_add(bytes as u64, Relaxed);
        self.touch();
    }

    /// Records activity, which resets the attempt's timeout.
    #[inline]
    pub(crate) fn touch(&self) {
        self.is_active.store(true, Relaxed);
    }
}
