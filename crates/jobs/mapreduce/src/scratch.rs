//! Working folders for attempts that run without a worker.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use quorate_jobs::api::JobSpec;
use quorate_jobs::task::{Assignment, TaskOrder};
use quorate_jobs::{AttemptId, Kind};
use tempfile::TempDir;

use crate::error::{IoContext, Result};

/// A private folder in `TMPDIR` for one job. It is deleted when dropped.
pub struct Scratch<'a> {
    spec: &'a JobSpec,
    root: TempDir,
}

impl<'a> Scratch<'a> {
    /// Creates the folder.
    pub fn new(spec: &'a JobSpec) -> Result<Self> {
        let root = tempfile::Builder::new()
            .prefix("quorate-job-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .doing("create a folder in", std::env::temp_dir().display())?;
        Ok(Self { spec, root })
    }

    /// Creates the working folder of an attempt, and returns its task order.
    pub fn order(&self, kind: Kind, task: u32, number: u32) -> Result<TaskOrder> {
        let id = AttemptId { job: 0, kind, task, number };
        let folder = self.root.path().join(id.to_string());
        fs::create_dir_all(&folder).doing("create", folder.display())?;
        Ok(TaskOrder {
            assignment: self.assignment(id),
            file_system: String::new(),
            token: String::new(),
            folder,
            shared: self.root.path().join("shared"),
            map_output: self.root.path().join(format!("{id}.out")),
            segments: Vec::new(),
            memory_bytes: u64::MAX,
        })
    }

    fn assignment(&self, id: AttemptId) -> Assignment {
        let split =
            if id.kind == Kind::Map { self.spec.splits.get(id.task as usize) } else { None };
        Assignment {
            id,
            user: self.spec.user.clone(),
            definition: self.spec.definition.clone(),
            submitted_ms: 0,
            maps: self.spec.splits.len() as u32,
            reduces: self.spec.reduces,
            input: split.map(|split| split.input.clone()).unwrap_or_default(),
            winners: Vec::new(),
            skip: Vec::new(),
            tracks_records: false,
            timeout_ms: 0,
        }
    }
}
