//! The environment variables of a command, under Hadoop's current and older names.

use std::ffi::OsString;
use std::process::Command;

use quorate_jobs::Kind;

use crate::context::Context;
use crate::input::Split;
use crate::names::{JobName, uri};

/// The environment variable that names a map task's input file.
pub(crate) const INPUT_FILE: &str = "mapreduce_map_input_file";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Mapper,
    Combiner,
    Reducer,
}

impl Role {
    /// The environment variable that holds the role's name.
    pub(crate) const VARIABLE: &str = "QUORATE_TASK_ROLE";

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mapper => "mapper",
            Self::Combiner => "combiner",
            Self::Reducer => "reducer",
        }
    }
}

/// Returns the name of the environment variable for a Hadoop setting.
pub(crate) fn variable_name(setting: &str) -> String {
    setting.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

pub(super) fn set(command: &mut Command, context: &Context<'_>, role: Role) {
    let order = context.order;
    let path = std::env::var("PATH").unwrap_or_else(|_| "/usr/local/bin:/usr/bin:/bin".into());
    command.env("PATH", format!("{}:{path}", order.folder.display()));
    command.env("TMPDIR", &order.folder).env("PWD", &order.folder);
    if let Some(address) = order.file_system.strip_prefix("http://") {
        command.env("QUORATE_FILES", address).env("QUORATE_FILES_TOKEN", &order.token);
        command.env("HADOOP_USER_NAME", &order.assignment.user);
    }
    let options = context.options;
    let is_map = order.assignment.id.kind == Kind::Map;
    for (name, value) in if is_map { &options.map_environment } else { &options.reduce_environment }
    {
        command.env(name, expand(value, command));
    }
    command.envs(&context.job.environment).env(Role::VARIABLE, role.name());
    for (name, older_name, value) in task_settings(context) {
        command.env(name, &value).env(older_name, &value);
    }
}

/// Replaces `$NAME` and `${NAME}` with the values that the command would get.
fn expand(text: &str, command: &Command) -> String {
    let mut pieces = text.split('$');
    let mut expanded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let end =
            piece.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(piece.len());
        let braced = piece.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let (name, rest) = braced.unwrap_or(piece.split_at(end));
        let set = command.get_envs().find(|(other, _)| *other == name).and_then(|(_, value)| value);
        let value = set.map(OsString::from).or_else(|| std::env::var_os(name)).unwrap_or_default();
        expanded += &if name.is_empty() { "$".into() } else { value.to_string_lossy() };
        expanded += rest;
    }
    expanded
}

fn task_settings(context: &Context<'_>) -> Vec<(&'static str, &'static str, String)> {
    let task = &context.order.assignment;
    let id = context.order.assignment.id;
    let job = JobName { submitted_ms: task.submitted_ms, id: id.job };
    let mut settings = vec![
        ("mapreduce_job_id", "mapred_job_id", format!("job_{job}")),
        ("mapreduce_job_name", "mapred_job_name", context.job.name.clone()),
        ("mapreduce_job_user_name", "user_name", task.user.clone()),
        ("mapreduce_job_maps", "mapred_map_tasks", task.maps.to_string()),
        ("mapreduce_job_reduces", "mapred_reduce_tasks", task.reduces.to_string()),
        ("mapreduce_task_id", "mapred_tip_id", job.task(id)),
        ("mapreduce_task_attempt_id", "mapred_task_id", job.attempt(id)),
        ("mapreduce_task_partition", "mapred_task_partition", id.task.to_string()),
        ("mapreduce_task_ismap", "mapred_task_is_map", (id.kind == Kind::Map).to_string()),
        ("mapreduce_task_output_dir", "mapred_work_output_dir", uri(&context.output_folder())),
        (
            "mapreduce_output_fileoutputformat_outputdir",
            "mapred_output_dir",
            uri(&context.job.output.path),
        ),
    ];
    if let Ok(split) = Split::parse(&task.input) {
        settings.extend([
            (INPUT_FILE, "map_input_file", uri(&split.path)),
            ("mapreduce_map_input_start", "map_input_start", split.range.start.to_string()),
            ("mapreduce_map_input_length", "map_input_length", split.length().to_string()),
        ]);
    }
    settings
}
