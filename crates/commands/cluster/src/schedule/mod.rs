//! `quorate backup schedule` and `quorate backup authority`: configure the cluster's automatic backups.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the commands of the schedule |
//! | `set` | turns options and variables into a schedule |
//! | `show` | prints one |
//! | `step` | starts a process of a scheduled run |
//! | `authority` | lets backups keep the certificate authority, and reads a recovery secret |

mod authority;
mod set;
mod show;
mod step;

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::request::{self, WithJson};
use quorate_cli::target::voter_address;
use quorate_contracts::admin::Call;
use quorate_management::api::{self, Scheduled};
use serde_json::json;

pub(crate) use authority::{Authority, read_recovery_secret};

const CHECK: &str = "quorate backup schedule show";
const POLL: Duration = Duration::from_millis(500);
/// How many consecutive polls may fail before a waiting command gives up.
const MISSES_MAX: u32 = 20;

#[derive(Args)]
#[command(after_help = "Examples:
  quorate backup schedule set --repository s3://backups/prod --password-file secret --every 1d --at 02:17 --wait
  quorate backup schedule show
  quorate backup schedule run --wait

A healthy voter takes each backup, verifies the repository and prunes it. Another one takes over if it fails.")]
pub(crate) struct Schedule {
    #[command(subcommand)]
    action: Action,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Action {
    /// Store or replace the schedule. The first run begins at once
    Set {
        #[command(flatten)]
        options: set::Options,

        /// Wait for the first run, and exit with 1 if it fails
        #[arg(long)]
        wait: bool,
    },
    /// Show the schedule and its last runs
    #[command(after_help = "Example:\n  quorate backup schedule show")]
    Show,
    /// Ask for a run at once
    #[command(after_help = "Example:\n  quorate backup schedule run --wait")]
    Run {
        /// Wait for the run, and exit with 1 if it fails
        #[arg(long)]
        wait: bool,
    },
    /// Remove the schedule and its secrets from the cluster. The backups stay
    #[command(after_help = "Example:\n  quorate backup schedule remove")]
    Remove,
    /// Run one step of a scheduled backup (used internally by nodes)
    #[command(hide = true)]
    Step(step::Step),
}

impl Schedule {
    pub(crate) fn run(&self) -> Result<Done, Failure> {
        match &self.action {
            Action::Set { options, wait } => {
                let schedule_request = options.schedule_request()?;
                if let Some(s3) = &schedule_request.s3 {
                    set::refuse_own_s3(&s3.endpoint, voter_address()?)?;
                }
                let call = api::SET_SCHEDULE.json(&schedule_request);
                self.begin(self.ask("schedule backups", call)?, *wait)
            }
            Action::Show => self.print(&self.read()?),
            Action::Run { wait } => {
                self.begin(self.ask("ask for a backup", api::RUN_SCHEDULE)?, *wait)
            }
            Action::Remove => {
                let none = self.ask("remove the schedule", api::REMOVE_SCHEDULE)?;
                print(
                    self.json,
                    &json!(none),
                    "The schedule is removed. The repository keeps its backups.",
                );
                Ok(Done::Yes)
            }
            Action::Step(step) => Err(step.run()),
        }
    }

    fn read(&self) -> Result<Option<Scheduled>, Failure> {
        self.ask("read the schedule", api::SCHEDULE)
    }

    fn ask(&self, what: &str, call: Call<Option<Scheduled>>) -> Result<Option<Scheduled>, Failure> {
        request::ask(&voter_address()?, what, call, CHECK)
    }

    fn print(&self, schedule: &Option<Scheduled>) -> Result<Done, Failure> {
        let none = "No backups are scheduled; `quorate backup schedule set` changes that.";
        let text = schedule.as_ref().map_or(none.into(), show::text);
        print(self.json, &json!(schedule), &text);
        Ok(Done::Yes)
    }

    /// Prints the schedule after a run has been requested. With `wait`, waits for that run instead.
    fn begin(&self, schedule: Option<Scheduled>, wait: bool) -> Result<Done, Failure> {
        let asked = match &schedule {
            Some(asked) if wait => asked,
            _ => return self.print(&schedule),
        };
        print_message("waiting for the run; it goes on if you interrupt this command");
        let mut misses = 0;
        loop {
            std::thread::sleep(POLL);
            let schedule = match self.read() {
                Err(_) if misses < MISSES_MAX => {
                    misses += 1;
                    continue;
                }
                read => read?,
            };
            misses = 0;
            let Some(now) = schedule.as_ref() else {
                let cause = "the schedule has been removed";
                return Err(Failure::new(Kind::Refused, "wait for the run", cause, "set it again"));
            };
            if let Some(run) = now.runs.iter().rev().find(|run| run.number >= asked.requested_run) {
                self.print(&schedule)?;
                return Ok(if run.error.is_none() { Done::Yes } else { Done::No });
            }
        }
    }
}
