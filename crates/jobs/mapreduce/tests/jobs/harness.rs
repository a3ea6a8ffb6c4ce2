//! A temporary folder with the input in `in` and the output in `out`.

use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;

use quorate_jobs::api::{JobSpec, JobStatus};
use quorate_mapreduce::hadoop::Translation;
use quorate_mapreduce::job::Options;
use quorate_mapreduce::plan::{self, Request};
use quorate_mapreduce::storage::LocalDisk;
use quorate_mapreduce::task::Host;
use quorate_mapreduce::{Error, local, warnings};

pub(crate) const QUIET: Host<'static> = Host { storage: &LocalDisk, log: &|_| {} };

/// A job with its options.
#[derive(Clone, Debug)]
pub(crate) struct Work {
    pub(crate) request: Request,
    options: Options,
}

impl From<Request> for Work {
    fn from(request: Request) -> Self {
        Self { request, options: Options::default() }
    }
}

impl From<(Request, Options)> for Work {
    fn from((request, options): (Request, Options)) -> Self {
        Self { request, options }
    }
}

/// Builds a job from Hadoop Streaming options.
pub(crate) fn streaming(options: &str) -> Work {
    let Translation { streaming, options, .. } = translate(options).unwrap();
    Work { request: streaming.request, options }
}

pub(crate) fn translate(options: &str) -> Result<Translation, Error> {
    Translation::parse(&shlex::split(&format!("-input in -output out {options}")).unwrap())
}

pub(crate) struct Folder(tempfile::TempDir);

impl Folder {
    pub(crate) fn with_input(text: impl AsRef<[u8]>) -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        folder.write("in/a", text);
        folder
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), bytes).unwrap();
    }

    pub(crate) fn names(&self, folder: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(folder)).into_iter().flatten();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    pub(crate) fn plan(&self, work: impl Into<Work>) -> Result<JobSpec, Error> {
        let Work { mut request, options } = work.into();
        let place =
            |name: &str| format!("file:{}", self.path(name.trim_start_matches("file:")).display());
        request.inputs = vec![place("in")];
        request.job.output.path = place("out");
        request.job.files.iter_mut().for_each(|file| file.path = place(&file.path));
        plan::prepare_with(request, options, "tester", QUIET)
    }

    /// Why the planner refuses a job.
    pub(crate) fn refusal(&self, work: impl Into<Work>) -> String {
        let _ = fs::remove_dir_all(self.path("out"));
        self.plan(work).unwrap_err().to_string()
    }

    /// Runs a job, which may fail.
    pub(crate) fn attempt(&self, work: impl Into<Work>) -> Ran {
        let _ = fs::remove_dir_all(self.path("out"));
        let lines = Mutex::new(String::new());
        let log =
            |line: &[u8]| *lines.lock().unwrap() += &format!("{}\n", String::from_utf8_lossy(line));
        let status = local::run(&self.plan(work).unwrap(), Host { log: &log, ..QUIET }, 2).unwrap();
        Ran { status, log: lines.into_inner().unwrap(), parts: self.parts() }
    }

    pub(crate) fn run(&self, work: impl Into<Work>) -> Ran {
        let ran = self.attempt(work);
        assert_eq!(ran.status.cause, None, "{}", ran.log);
        ran
    }

    pub(crate) fn parts(&self) -> Vec<String> {
        let read = |name| {
            String::from_utf8_lossy(&fs::read(self.path("out").join(name)).unwrap()).into_owned()
        };
        self.names("out").into_iter().filter(|name| name.starts_with("part-")).map(read).collect()
    }
}

pub(crate) struct Ran {
    pub(crate) status: JobStatus,
    pub(crate) log: String,
    pub(crate) parts: Vec<String>,
}

impl Ran {
    pub(crate) fn text(&self) -> String {
        self.parts.concat()
    }

    pub(crate) fn sorted_lines(&self) -> Vec<&str> {
        let mut lines: Vec<_> = self.parts.iter().flat_map(|part| part.lines()).collect();
        lines.sort_unstable();
        lines
    }

    pub(crate) fn counter(&self, name: &str) -> i64 {
        self.status.counters.values().find_map(|group| group.get(name)).copied().unwrap_or(0)
    }

    pub(crate) fn warnings(&self) -> String {
        let names = self.status.counters.get(warnings::GROUP).into_iter().flat_map(|it| it.keys());
        names.cloned().collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn message(&self) -> &str {
        &self.status.cause.as_ref().expect("the job must fail").failure.as_ref().unwrap().message
    }
}
