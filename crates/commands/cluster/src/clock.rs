//! `quorate clock`: shows the cluster's time, and confirms a jump of it.

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_cli::admin::Address;
use quorate_cli::failure::{Done, Failure, print, print_message};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::request;
use quorate_cli::target::Survey;
use quorate_cli::terminal::{duration, parse_noon, second};
use quorate_contracts::NodeId;
use quorate_management::api;
use quorate_server::ClockStatus;
use quorate_server::health::{self, Findings};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(10);
const WHAT: &str = "confirm the time";

/// Show the cluster's time and each host's clock. Exits with 1 if a clock is wrong, or no file expires
#[derive(Args)]
#[command(after_help = "Examples:
  quorate clock
  quorate clock confirm 2027-03-14            after a jump, or an outage of more than a day")]
pub struct Clock {
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,

    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand)]
enum Action {
    /// Confirm that the cluster's time is right after a jump. Files that are due by then are deleted
    #[command(after_help = "Example:\n  quorate clock confirm 2027-03-14")]
    Confirm {
        /// Today's date. The command is refused if the cluster's time is more than a day from it
        #[arg(value_name = "YYYY-MM-DD", value_parser = parse_noon)]
        today: i64,
    },
}

impl Clock {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let survey = <Survey>::take(&admin_addresses()?)?;
        match self.action {
            Some(Action::Confirm { today }) => self.confirm(&survey, today),
            None => Ok(self.show(&survey)),
        }
    }

    fn show(&self, survey: &Survey) -> Done {
        let clocks: Vec<_> = survey.nodes().map(|node| (node.id, node.clock)).collect();
        let nodes: Vec<Value> =
            clocks.iter().map(|(id, clock)| json!({ "id": id, "clock": clock })).collect();
        print(self.json, &json!({ "nodes": nodes }), &table(&clocks));
        let mut found = Findings::default();
        clocks.iter().for_each(|(id, clock)| health::clocks(*id, *clock, &mut found));
        let (findings, _) = found.finish();
        findings.iter().for_each(|it| print_message(&format!("{}: {}", it.cause, it.next)));
        if findings.is_empty() { Done::Yes } else { Done::No }
    }

    /// Confirms the jump on one voter. That suffices, because the others learn of it from that voter.
    fn confirm(&self, survey: &Survey, noon_ms: i64) -> Result<Done, Failure> {
        let voters = survey.cluster.members.iter().filter(|(_, member)| member.votes);
        let voters = voters.filter(|(id, _)| !survey.cluster.unreachable.contains(id));
        let voters = voters.filter_map(|(id, _)| survey.admin_of(*id));
        let mut outcome = confirm_at(survey.via.clone(), noon_ms);
        for voter in voters {
            if outcome.is_err() && confirm_at(voter, noon_ms).is_ok() {
                outcome = Ok(());
            }
        }
        outcome?;
        print(
            self.json,
            &json!({ "confirmed": true }),
            "the time is confirmed: files expire by it",
        );
        Ok(Done::Yes)
    }
}

fn confirm_at(node: Address, noon_ms: i64) -> Result<(), Failure> {
    let help = "`quorate clock` shows the clocks; set the wrong ones, and ask a voter";
    request::send(&node, &api::CONFIRM_TIME.at(noon_ms), TIMEOUT)
        .map(drop)
        .map_err(|error| error.explain(WHAT, help, "quorate clock"))
}

fn table(clocks: &[(NodeId, ClockStatus)]) -> String {
    let line = |node: &str, time: &str, source: &str, host: &str| {
        format!("{node:6} {time:20} {source:12} {host}")
    };
    let rows = clocks.iter().map(|(id, clock)| {
        let time = if clock.unix_ms == 0 { "-".to_owned() } else { second(clock.unix_ms) };
        let host = match clock.is_host_wrong() {
            true => distance(clock.host_ahead_ms),
            false => format!("{:+} ms", clock.host_ahead_ms),
        };
        line(&id.to_string(), &time, clock.source.name(), &host)
    });
    let head = line("node", "cluster time (UTC)", "source", "host's clock");
    [head].into_iter().chain(rows).collect::<Vec<_>>().join("\n")
}

fn distance(ahead_ms: i64) -> String {
    let direction = if ahead_ms < 0 { "behind" } else { "ahead" };
    format!("{} {direction}", duration(ahead_ms.unsigned_abs()))
}
