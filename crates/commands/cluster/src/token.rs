//! `quorate token`: generates an access token for the admin port. The token is printed once, and
//! only its hash is stored.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_runtime::config::{Role, token_line};
use quorate_runtime::os::random_u64;
use serde_json::json;

/// Generate an access token for the admin port or WebHDFS
#[derive(Args)]
#[command(after_help = "Example:
  quorate token --role viewer --name grafana --file admins.tokens > grafana.token

The token is printed to stdout, and only its hash is saved in FILE. Copy FILE to every node (`tokens` in `[admin_access]` or `[files]`).
Nodes reload the file when it changes. To revoke a token, delete its line. In a browser, enter the token on the dashboard's login page.")]
pub struct Token {
    /// User role: viewer (read-only) or admin (read-write)
    #[arg(long, value_name = "viewer|admin")]
    role: Role,

    /// User name (a single word)
    #[arg(long, value_name = "NAME", value_parser = word)]
    name: String,

    /// File to add the token's hash to; created if missing
    #[arg(long, value_name = "FILE")]
    file: PathBuf,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn word(text: &str) -> Result<String, String> {
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    if plain { Ok(text.to_owned()) } else { Err("a name is one word without spaces".into()) }
}

impl Token {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let token = self.make().map_err(|error| {
            let what = format!("add a token to {}", self.file.display());
            Failure::new(Kind::Data, what, error, "does the directory exist, and is it writable?")
        })?;
        if self.json {
            print_result(
                &json!({ "token": token, "role": self.role, "name": self.name }).to_string(),
            );
        } else {
            print_result(&token);
            print_message(&format!(
                "this token gives {} the role `{}` wherever `tokens` names {}: `[admin_access]` for the admin port, or `[files]` for files",
                self.name,
                self.role,
                self.file.display()
            ));
        }
        Ok(Done::Yes)
    }

    fn make(&self) -> io::Result<String> {
        // A fast hash is sufficient, because a token with 256 random bits cannot be brute-forced.
        let parts = [random_u64()?, random_u64()?, random_u64()?, random_u64()?];
        let token: String = parts.iter().map(|part| format!("{part:016x}")).collect();
        let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.file)?;
        writeln!(file, "{}", token_line(self.role, &self.name, &token))?;
        file.sync_all()?;
        quorate_runtime::disk::sync_parent(&self.file)?;
        Ok(token)
    }
}
