//! `quorate mr`: runs and inspects MapReduce jobs.

mod arguments;
mod coordinator;
mod inspect;
mod interrupt;
mod run;
mod storage;
mod submission;
pub(crate) mod task;
pub(crate) mod text;

use clap::{Args, Subcommand};
pub(crate) use coordinator::Coordinator;
use quorate_cli::failure::{Done, Failure};
use quorate_jobs::JobId;
pub(crate) use storage::{Places, Plain};
pub(crate) use submission::{Prepared, failure};

/// `quorate mr`
#[derive(Args)]
#[command(after_help = "Example:\n  quorate mr run wordcount --input ./book.txt --output ./counts")]
pub struct Mr {
    #[command(subcommand)]
    verb: Verb,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Verb {
    /// Run a job and wait for it. Ctrl-C kills the job
    Run(Box<arguments::Run>),
    /// List running and recent jobs
    #[command(after_help = "Example:\n  quorate mr list")]
    List,
    /// Show a job's progress and counters. Exits with 1 if it failed or was killed
    #[command(after_help = "Example:\n  quorate mr status 7 --attempts")]
    Status {
        /// Job number
        job: JobId,
        /// Wait until the job has ended
        #[arg(long)]
        wait: bool,
        /// List the task attempts instead of the counters
        #[arg(long)]
        attempts: bool,
    },
    /// Print the stderr of one task attempt, or of all attempts in a job
    #[command(after_help = "Examples:\n  quorate mr logs 7\n  quorate mr logs 7-map-12.0")]
    Logs {
        /// Job number or task attempt ID
        #[arg(value_name = "JOB|ATTEMPT")]
        of: inspect::Subject,
    },
    /// Stop a job and remove its temporary files
    #[command(after_help = "Example:\n  quorate mr kill 7")]
    Kill {
        /// Job number
        job: JobId,
    },
}

impl Mr {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let json = self.json;
        match self.verb {
            Verb::Run(run) if run.local => run::locally(&run, json),
            Verb::Run(run) => run::in_cluster(&run, json),
            Verb::List => inspect::list(&Coordinator::find()?, json),
            Verb::Status { job, wait, attempts } => {
                let coordinator = Coordinator::find()?;
                let mut status = coordinator.status(job, 0)?;
                if wait {
                    status = run::watch(&coordinator, status)?;
                }
                if attempts {
                    inspect::attempts(&coordinator, &status, json)
                } else {
                    inspect::result(&status, json)
                }
            }
            Verb::Logs { of } => inspect::logs(&Coordinator::find()?, of, json),
            Verb::Kill { job } => inspect::kill(&Coordinator::find()?, job, json),
        }
    }
}
