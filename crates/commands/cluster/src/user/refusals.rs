//! `quorate user refusals`: shows a user's recently refused requests.

use quorate_cli::failure::print_message;
use quorate_cli::terminal::{Table, colours, left, printable, right, second};
use quorate_management::api::users::REFUSALS;
use quorate_runtime::cluster::users::Refusal;
use serde_json::json;

use super::Output;
use super::connection::Connection;

pub(super) fn show(cluster: &Connection, name: &str) -> Output {
    let what = format!("list the refusals of {name}");
    let listed = cluster.send(&what, REFUSALS.at(name))?;
    for node in &listed.unanswered {
        print_message(&format!("warning: the refusals of {node} are missing: it does not answer"));
    }
    if listed.refusals.is_empty() {
        return Ok((json!(listed), format!("no node remembers a refusal of {name}")));
    }
    let mut table = Table::new([
        left("last (UTC)"),
        right("times"),
        left("service"),
        left("refused"),
        left("allowed by the grant"),
    ]);
    for Refusal { service, action, grant, count, unix_ms } in &listed.refusals {
        let [service, action, grant] = [service, action, &grant.to_string()].map(printable);
        table.row([second(*unix_ms), count.to_string(), service, action, grant].map(Into::into));
    }
    let advice = format!("`quorate user grant {name} GRANT` adds a grant.");
    Ok((json!(listed), format!("{}\n\n{advice}", table.text(colours()))))
}
