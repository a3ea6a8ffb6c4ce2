//! `quorate dashboard`: prints a link to the dashboard, which logs in if that is needed.

use std::time::Duration;

use clap::Args;
use quorate_cli::admin::{self, text_of};
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::nodes::Nodes;
use quorate_cli::target::Survey;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(6);

/// Print a link that opens the dashboard and logs in
#[derive(Args)]
#[command(after_help = "Examples:
  quorate dashboard --cluster ./ann
  xdg-open \"$(quorate dashboard)\"")]
pub struct Dashboard {
    #[command(flatten)]
    nodes: Nodes,
}

impl Dashboard {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let failed = |kind, cause: String| {
            let help = "name a user's folder with --cluster; the user needs the grant `status`";
            Failure::new(kind, "get a link to the dashboard", cause, help)
        };
        let via = <Survey>::take(&self.nodes.addresses()?)?.via;
        let site = format!("{}://{via}", if admin::speaks_tls() { "https" } else { "http" });
        if !admin::can_prove_itself() {
            print_result(&format!("{site}/"));
            return Ok(Done::Yes);
        }
        let answer = admin::request(via, "POST /dashboard/links", TIMEOUT)
            .and_then(|answer| Ok((answer.status, answer.text()?)));
        let (status, body) =
            answer.map_err(|error| failed(Kind::Unreachable, error.to_string()))?;
        if status != 200 {
            return Err(failed(Kind::Refused, text_of(&body, "error")));
        }
        let link: Value = serde_json::from_str(&body).unwrap_or_default();
        let code = text_of(&body, "code");
        let user = text_of(&body, "user");
        print_result(&format!("{site}/dashboard/login#link={code}"));
        let minutes = link["seconds"].as_u64().unwrap_or_default() / 60;
        print_message(&format!(
            "The link logs in as {user}. It works once, within {minutes} minutes."
        ));
        Ok(Done::Yes)
    }
}
