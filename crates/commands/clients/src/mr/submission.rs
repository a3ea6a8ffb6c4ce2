//! Submits a job to the cluster, and downloads the output if the user asked for a local path.

use quorate_cli::failure::{Failure, Kind};
use quorate_client::files;
use quorate_contracts::Feature;
use quorate_jobs::api::{JobSpec, JobState, JobStatus};
use quorate_mapreduce::Error;
use quorate_mapreduce::job::Options;
use quorate_mapreduce::plan::{self, Request};
use quorate_mapreduce::storage::{self, Entry, LOCAL, Storage};

use super::coordinator::Coordinator;
use super::interrupt;
use super::storage::Places;

/// A job whose files are in the cluster.
pub(crate) struct Prepared<'a> {
    places: &'a Places,
    spec: JobSpec,
    /// The output path that the user specified. If it is a local path, the job first writes to a
    /// hidden directory under the user's home directory in the cluster.
    output: String,
}

impl<'a> Prepared<'a> {
    pub(crate) fn new(
        places: &'a Places,
        coordinator: &Coordinator,
        mut request: Request,
        mut options: Options,
        is_detached: bool,
    ) -> Result<Self, Error> {
        interrupt::catch();
        let output = request.job.output.path.clone();
        let user = places.0.user();
        if output.starts_with(LOCAL) {
            if is_detached {
                return Err(Error::Invalid(
                    "a job in the background cannot write to a local folder".into(),
                ));
            }
            plan::check_absent(places, &output)?;
            request.job.output.path = files::resolve(&format!(".output-{}", plan::token()), user);
        }
        adapt_to_level(&mut options, || coordinator.has(Feature::SixthRelease))?;
        let spec = plan::prepare_with(request, options, user, places.host())?;
        Ok(Self { places, spec, output })
    }

    pub(crate) fn submit(&self, coordinator: &Coordinator) -> Result<JobStatus, Failure> {
        coordinator.submit(&self.spec).inspect_err(|failure| {
            if failure.kind() != Kind::Unknown {
                // Ignore cleanup errors, so that the user sees why the job was refused.
                let _ = plan::abandon(&self.spec, self.places);
            }
        })
    }

    /// Moves a finished job's output to the requested location.
    pub(crate) fn deliver(&self, status: JobStatus) -> Result<JobStatus, Failure> {
        if status.state == JobState::Succeeded && self.output != self.spec.output {
            let partial = storage::sibling(&self.output, &format!("_quorate-{}", self.spec.token));
            self.download(&partial).map_err(|error| {
                let _ = self.places.delete(&partial);
                let help = format!(
                    "the job succeeded; `quorate fs get {}` fetches its output",
                    self.spec.output
                );
                Failure::new(Kind::Data, format!("write {}", self.output), error, help)
            })?;
        }
        Ok(JobStatus { output: self.output.clone(), ..status })
    }

    fn download(&self, partial: &str) -> Result<(), Box<dyn std::error::Error>> {
        let folder: Entry = self.places.find(&self.spec.output)?.ok_or("the output was removed")?;
        storage::copy(self.places, &folder, partial)?;
        self.places.rename(partial, &self.output)?;
        Ok(self.places.delete(&folder.path)?)
    }
}

/// Adapts the options to a cluster below level 15, whose workers do not support all of them. `--quoting` is
/// refused, and flaws in the input cause warnings instead of failing the job.
fn adapt_to_level(options: &mut Options, has_level_15: impl Fn() -> bool) -> Result<(), Error> {
    let has_quoting = options.csv.as_ref().is_some_and(|csv| csv.quoting.is_some());
    if (!has_quoting && options.refused_flaws.is_empty()) || has_level_15() {
        return Ok(());
    }
    if has_quoting {
        return Err(Error::Invalid(
            "--quoting needs cluster level 15, which starts when all nodes are upgraded".into(),
        ));
    }
    options.refused_flaws.clear();
    Ok(())
}

/// Converts an error that occurred while preparing a job to a failure with an exit code and advice
/// for the user.
pub(crate) fn failure(error: Error) -> Failure {
    let (kind, help) = match error {
        Error::Io { what, source } => return crate::fs::failure(&what, &source.into()),
        Error::Invalid(_) => (Kind::Usage, "`quorate mr run --help` describes the options"),
        Error::Missing(ref path) if path.starts_with(LOCAL) => {
            (Kind::BadInput, "check the path; a path in the cluster starts with hdfs:")
        }
        Error::Missing(_) => (
            Kind::BadInput,
            "`quorate fs ls` lists the cluster's files; a local path starts with ./ or file:",
        ),
        Error::OutputExists(_) => (Kind::Refused, "remove it, or choose another --output"),
        Error::BadData(_) => (Kind::BadInput, "correct the input, and run the job again"),
        Error::Code { .. } => {
            (Kind::Refused, "a total order samples keys by running the mapper on this machine")
        }
        Error::Damaged(_) => (Kind::Data, "check the disk that holds TMPDIR"),
    };
    Failure::new(kind, "run the job", error, help)
}

#[cfg(test)]
mod tests {
    use quorate_mapreduce::job::{Csv, Flaw, Quoting};

    use super::*;

    #[test]
    fn below_level_15_quoting_is_refused_and_flaws_are_warnings() {
        let mut options = Options::default();
        options.refused_flaws.insert(Flaw::TotalRow);
        let mut quoted = options.clone();
        quoted.csv.insert(Csv::default()).quoting = Some(Quoting::None);

        let mut upgraded = quoted.clone();
        adapt_to_level(&mut upgraded, || true).unwrap();
        assert_eq!(upgraded, quoted);
        let refusal = adapt_to_level(&mut quoted, || false).unwrap_err().to_string();
        assert!(refusal.contains("--quoting needs cluster level 15"), "{refusal}");
        adapt_to_level(&mut options, || false).unwrap();
        assert_eq!(options, Options::default());
    }
}
