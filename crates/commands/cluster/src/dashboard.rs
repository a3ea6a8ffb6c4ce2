//! `quorate dashboard`: prints a link to the dashboard, which logs in if that is needed.

use std::time::Duration;

use clap::Args;
use quorate_cli::failure::{Done, Failure, print_message, print_result};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::target::Survey;
use quorate_cli::{admin, request};
use quorate_management::api::{LOGIN_LINK, LoginLink};

const TIMEOUT: Duration = Duration::from_secs(6);

/// Print a link that opens the dashboard and logs in
#[derive(Args)]
#[command(after_help = "Examples:
  quorate dashboard --cluster ./ann
  xdg-open \"$(quorate dashboard)\"")]
pub struct Dashboard {}

impl Dashboard {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let via = <Survey>::take(&admin_addresses()?)?.via;
        let site = format!("{}://{via}", if admin::speaks_tls() { "https" } else { "http" });
        if !admin::has_credentials() {
            print_result(&format!("{site}/"));
            return Ok(Done::Yes);
        }
        let LoginLink { code, user, seconds } =
            request::send(&via, &LOGIN_LINK, TIMEOUT).map_err(|error| {
                let help = "name a user's folder with --cluster; the user needs the grant `status`";
                Failure::new(error.kind, "get a link to the dashboard", error, help)
            })?;
        print_result(&format!("{site}/dashboard/login#link={code}"));
        let minutes = seconds / 60;
        print_message(&format!(
            "The link logs in as {user}. It works once, within {minutes} minutes."
        ));
        Ok(Done::Yes)
    }
}
