//! `quorate view`: shows which nodes serve each chain.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::nodes::ask_nodes;
use quorate_cli::terminal::{Cell, Table, colours, left, right};
use quorate_contracts::NodeId;
use quorate_server::{ServicesStatus, ViewStatus};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(2);
const NONE_YET: &str = "There are no views yet. The first Redis client makes one.";

/// Show which nodes serve each replication chain
#[derive(Subcommand)]
#[allow(private_interfaces, missing_docs, reason = "the binary only parses and runs it")]
#[command(after_help = "Example:\n  quorate view list")]
pub enum View {
    /// List the current view (membership) of each replication chain
    #[command(after_help = "Example:\n  quorate view list")]
    List(Options),
    /// Show a view's members and their roles. Exits with 1 if the view does not exist
    #[command(after_help = "Example:\n  quorate view show redis")]
    Show {
        /// View name
        name: String,
        #[command(flatten)]
        options: Options,
    },
}

#[derive(Args)]
pub(crate) struct Options {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl View {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let (Self::List(options) | Self::Show { options, .. }) = &self;
        let views = newest_views()?;
        let Self::Show { name, .. } = &self else {
            print(options.json, &json!(views), &list(&views));
            return Ok(Done::Yes);
        };
        let found = views.iter().find(|view| view.name == *name);
        let missing = || format!("There is no view `{name}`; `quorate view list` shows all views.");
        print(options.json, &json!(found), &found.map_or_else(missing, show));
        Ok(if found.is_some() { Done::Yes } else { Done::No })
    }
}

/// Queries the nodes and returns the newest view reported for each chain.
fn newest_views() -> Result<Vec<ViewStatus>, Failure> {
    let answers: Vec<_> =
        ask_nodes::<ServicesStatus>(TIMEOUT)?.into_iter().filter_map(|row| row.status).collect();
    if answers.is_empty() {
        let help = "`quorate status` with the same options shows why";
        return Err(Failure::new(Kind::Unreachable, "read the views", "no node answers", help));
    }
    let mut all: Vec<ViewStatus> = answers.into_iter().flat_map(|status| status.views).collect();
    all.sort_by_key(|view| (view.epoch, view.leaving.is_empty()));
    let newest: BTreeMap<_, _> = all.into_iter().map(|view| (view.name.clone(), view)).collect();
    Ok(newest.into_values().collect())
}

fn list(views: &[ViewStatus]) -> String {
    if views.is_empty() {
        return NONE_YET.into();
    }
    let names = |nodes: &[NodeId]| match nodes {
        [] => "-".into(),
        _ => nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" "),
    };
    let mut table = Table::new([
        left("view"),
        right("epoch"),
        left("head to tail"),
        left("joining"),
        left("leaving"),
    ]);
    for ViewStatus { name, epoch, serving, joining, leaving } in views {
        table.row(
            [name.clone(), epoch.to_string(), names(serving), names(joining), names(leaving)]
                .map(Cell::from),
        );
    }
    table.text(colours())
}

fn show(view: &ViewStatus) -> String {
    let role = |node| match (view.serving.first() == Some(node), view.serving.last() == Some(node))
    {
        (true, true) => "head and tail",
        (true, false) => "head: orders writes",
        (false, true) => "tail: commits writes",
        (false, false) => "middle",
    };
    let serving = view.serving.iter().map(|node| (node, role(node)));
    let joining = view.joining.iter().map(|node| (node, "joining: copies the state"));
    let leaving =
        view.leaving.iter().map(|node| (node, "leaving: writes wait until its lease ends"));
    let lines =
        serving.chain(joining).chain(leaving).map(|(node, role)| format!("\n  {node}  {role}"));
    format!("{}, epoch {}{}", view.name, view.epoch, lines.collect::<String>())
}
