//! `quorate upgrade`: restarts the nodes one at a time, each as soon as the cluster can tolerate its absence.
//!
//! | file | what it does |
//! | --- | --- |
//! | `by_controller` | requests the restart, and shows the controller's progress |
//! | `checks` | refuses before anything changes |

mod by_controller;
mod checks;

use std::process::Command;
use std::time::Duration;

use clap::Args;
use quorate_cli::admin::Address;
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::request::{UNCHANGED, send};
use quorate_cli::target;
use quorate_cli::units;
use quorate_contracts::NodeId;
use quorate_contracts::admin::Call;
use quorate_management::api;
use quorate_management::roles::{Level, Operation};
use quorate_server::{ServicesStatus, host_of};
use serde::de::DeserializeOwned;

use checks::{check_level, check_restarts};

type Survey = target::Survey<ServicesStatus>;

const POLL: Duration = Duration::from_millis(500);
const STOPPED: &str = "no further node was stopped; fix that, and run the command again";

/// Restart the nodes one by one, to load a new binary or new settings
#[derive(Args)]
#[command(after_help = "Examples:
  quorate upgrade                     each node starts the binary that is installed on its host
  quorate upgrade --run 'ssh \"$QUORATE_NODE_HOST\" sudo apt install -y ./quorate.deb'
  quorate upgrade --only 4,5
  quorate upgrade --hold              the same, but the old binary can come back
  quorate upgrade --finish            gives that up, and turns on the new binary's features

A node stops only while all others are well and all data has its replicas. The restarts stop at the
first node that does not come back, and the command is safe to repeat.")]
pub struct Upgrade {
    /// Restart each node with this shell command, which gets QUORATE_NODE_ID and QUORATE_NODE_HOST
    #[arg(long, value_name = "COMMAND")]
    run: Option<String>,

    /// Restart only these nodes
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    only: Vec<u64>,

    /// Give up if a node or its data is not back after this long
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    timeout: u64,

    /// Go on although the cluster has fewer than three voters, so that each restart is an outage
    #[arg(long)]
    allow_downtime: bool,

    /// Keep the cluster's formats as they are, so that the nodes can return to the old binary
    #[arg(long)]
    hold: bool,

    /// Restart nothing, and end the hold. The nodes cannot return to the old binary afterwards
    #[arg(long, conflicts_with_all = ["run", "only", "timeout", "allow_downtime", "hold", "cancel"])]
    finish: bool,

    /// Stop the restarts that are under way, after the present node
    #[arg(long, conflicts_with_all = ["run", "only", "timeout", "allow_downtime", "hold"])]
    cancel: bool,
}

impl Upgrade {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let survey = Survey::take(&admin_addresses()?)?;
        // `--finish` and `--cancel` restart no nodes. They also let a 0.2.0 cluster whose level is held back
        // advance to its build's level.
        if self.finish || self.cancel {
            check_level(&survey, |node| node.build_level)?;
            print_result(&match self.finish {
                true => finish(&survey)?,
                false => request(&survey.via, api::CANCEL_RESTARTS, "cancel the restarts")?.done,
            });
            return Ok(Done::Yes);
        }
        check_level(&survey, |node| node.cluster_level)?;
        check_restarts(&survey, &self.only(), self.allow_downtime)?;
        if self.hold {
            let Level { level, .. } = request(&survey.voter(), api::HOLD_LEVEL, "hold the level")?;
            print_result(&format!("level {level} is held until `quorate upgrade --finish`"));
        }
        self.by_controller(&survey)?;
        Ok(Done::Yes)
    }

    fn only(&self) -> Vec<NodeId> {
        self.only.iter().copied().map(NodeId).collect()
    }
}

fn finish(survey: &Survey) -> Result<String, Failure> {
    let Level { level, .. } = request(&survey.voter(), api::FINISH_UPGRADE, "finish the upgrade")?;
    Ok(format!("the upgrade is finished, and the cluster has level {level}"))
}

/// Sends a request for the controller. `what` names it in an error message.
fn request<T: DeserializeOwned>(to: &Address, call: Call<T>, what: &str) -> Result<T, Failure> {
    send(to, &call, Operation::TIMEOUT + POLL * 4)
        .map_err(|error| error.explain(what, UNCHANGED, "quorate status"))
}

fn print_return(survey: &Survey, id: NodeId) {
    let version = survey.nodes().find(|node| node.id == id).map_or("", |it| &it.version);
    print_result(&format!("{id} is back, with version {version}"));
}

fn run_command(command: &str, survey: &Survey, id: NodeId, what: &str) -> Result<(), Failure> {
    let member = survey.cluster.members.get(&id).map(|member| &*member.address);
    let address = member.or(survey.cluster.workers.get(&id).map(|worker| &*worker.address));
    let ended = Command::new("sh")
        .args(["-c", command])
        .env("QUORATE_NODE_ID", id.0.to_string())
        .env("QUORATE_NODE_HOST", host_of(address.unwrap_or_default()))
        .status();
    let cause = match ended {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("the command of --run ended with {status}"),
        Err(error) => format!("sh: {error}"),
    };
    Err(Failure::new(Kind::Unknown, what, cause, "check the node with `quorate status`"))
}
