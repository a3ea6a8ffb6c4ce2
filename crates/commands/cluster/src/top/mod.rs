//! `quorate top`: a live view of each node and its busiest clients. The command polls the admin
//! ports for counters. The `rates` module turns two samples into rates, and `view` draws them.

mod rates;
mod users;
mod view;
mod workers;

use std::time::Duration;

use clap::Args;
use quorate_cli::failure::{Done, Failure};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::nodes::ask_nodes;
use quorate_cli::request;
use quorate_cli::target::Survey;
use quorate_cli::terminal::{Pace, View as _, watch};
use quorate_management::api;
use quorate_server::ServicesStatus;

use crate::Row;
use rates::{ClientCounts, Clients, Sample};
use view::Samples;

/// Monitor request rates, latencies and the busiest clients on each node
#[derive(Args)]
#[command(after_help = "Examples:
  quorate top                       press q to quit; other keys change the sort order
  quorate top --users               who causes the load?
  quorate top --cluster 10.0.0.1
  quorate top --rounds 5 | cat      print five updates in sequence
  quorate top --rounds 1 --json

The requests/s column counts the answered requests of all services. p50 and p99 are their latency percentiles.")]
pub struct Top {
    /// Show the load of each user on each service
    #[arg(long)]
    users: bool,

    /// Print each update as a line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    pace: Pace,
}

/// The timeout of a status request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The delay between the first two samples. It is short because rates cannot be computed from a
/// single sample.
const FIRST: Duration = Duration::from_millis(300);

impl Top {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        if self.users {
            let cluster: Survey = Survey::take(&admin_addresses()?)?;
            let now = Ok(users::look(&cluster.via)?);
            std::thread::sleep(FIRST);
            let view = users::Users { now, before: Default::default(), json: self.json };
            return watch(view, self.pace, move || users::look(&cluster.via)).map(|_| Done::Yes);
        }
        let mut view = Samples::new(self.json);
        view.take(look());
        if let Some(failure) = view.failure() {
            return Err(failure.clone());
        }
        std::thread::sleep(FIRST);
        watch(view, self.pace, look)?;
        Ok(Done::Yes)
    }
}

/// Samples every node's status and client counters.
fn look() -> Result<Vec<Sample>, Failure> {
    let rows = ask_nodes::<ServicesStatus>(TIMEOUT)?;
    Ok(std::thread::scope(|scope| {
        let asked: Vec<_> = rows.into_iter().map(|row| scope.spawn(|| with_clients(row))).collect();
        asked.into_iter().filter_map(|look| look.join().ok()).collect()
    }))
}

fn with_clients(row: Row) -> Sample {
    let asked = if row.status.is_some() && !row.is_worker { row.admin.clone() } else { None };
    let clients = asked.and_then(|at| request::send(&at, &api::CLIENTS.read_as(), TIMEOUT).ok());
    let Clients { clients, clients_total } = clients.unwrap_or_default();
    let clients = clients.into_iter().map(|client| (client.address(), client)).collect();
    let node = row.name();
    let Row { status, closed, is_worker, .. } = row;
    Sample { node, status, closed, is_worker, clients, clients_total }
}

impl ClientCounts {
    fn address(&self) -> String {
        match self.peer.contains(':') {
            true => format!("[{}]:{}", self.peer, self.port),
            false => format!("{}:{}", self.peer, self.port),
        }
    }
}
