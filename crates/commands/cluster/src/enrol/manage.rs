//! `quorate invite` and `quorate authority`, which ask a voter's admin port.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, print, print_message};
use quorate_cli::request::{self, UNCHANGED, WithJson};
use quorate_cli::target::voter_address;
use quorate_cli::terminal;
use quorate_cli::units::parse_duration;
use quorate_contracts::admin::Call;
use quorate_management::api::KEPT_AUTHORITY;
use quorate_management::enrolment::api::{self, ListedToken, RetireRequest, RotateRequest};
use quorate_management::enrolment::{JoinRole, Terms};
use quorate_server::unix_ms;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::read;

const TIMEOUT: Duration = Duration::from_secs(40);

fn ask<R: DeserializeOwned>(what: &str, call: Call<R>) -> Result<R, Failure> {
    let is_of_tokens = call.request.target.starts_with("/invitations");
    let check = if is_of_tokens { "quorate invite --list" } else { "quorate authority show" };
    request::send(&voter_address()?, &call, TIMEOUT)
        .map_err(|error| error.explain(what, UNCHANGED, check))
}

/// The id of the recovery secret that decrypts the certificate authority in backups, if backups include the
/// authority.
fn recovery_secret() -> Option<String> {
    ask("read the setting", KEPT_AUTHORITY).ok()?.secret_id
}

/// Print a token with which further hosts join, or list and revoke tokens
#[derive(Args)]
#[command(after_help = "Examples:
  quorate invite                                       for one host, within a day
  quorate invite --role worker --uses 50 --expires 1h
  quorate invite --list
  quorate invite --revoke 3f09c1a4be72")]
pub struct Invite {
    /// What the hosts become. `auto` is a voter while the cluster has too few, and else a worker
    #[arg(long, default_value = "auto", value_parser = join_role())]
    role: JoinRole,

    /// How many hosts may use the token
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,

    /// How long the token is valid
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_duration)]
    expires: Duration,

    /// List the tokens that can still be used
    #[arg(long, conflicts_with_all = ["role", "uses", "expires", "revoke"])]
    list: bool,

    /// Revoke a token, given by its id or in full
    #[arg(long, value_name = "ID", value_parser = token_id, conflicts_with_all = ["role", "uses", "expires"])]
    revoke: Option<String>,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

fn join_role() -> impl TypedValueParser<Value = JoinRole> {
    PossibleValuesParser::new(["auto", "voter", "worker"])
        .try_map(|name| serde_json::from_value::<JoinRole>(Value::String(name)))
}

fn token_id(text: &str) -> Result<String, &'static str> {
    if !text.is_empty() && text.chars().all(|it| it.is_ascii_hexdigit()) {
        return Ok(text.to_owned());
    }
    Ok(text.parse::<quorate_management::enrolment::Token>()?.id())
}

impl Invite {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let Self { role, uses, expires, .. } = &self;
        if let Some(id) = &self.revoke {
            let answer = ask("revoke the token", api::REVOKE.at(id))?;
            print(self.json, &json!(answer), &format!("token {id} is revoked"));
        } else if self.list {
            let all = ask("list the tokens", api::TOKENS)?;
            let rows: String = all.iter().map(row).collect();
            print(self.json, &json!(all), &format!("id            role    uses  expires in{rows}"));
        } else {
            let terms = Terms { role: *role, uses: Some(*uses), valid_s: Some(expires.as_secs()) };
            let answer = ask("create a token", api::INVITE.json(&terms))?;
            print(self.json, &json!(answer), &answer.token);
        }
        Ok(Done::Yes)
    }
}

fn row(ListedToken { id, role, uses, expires_unix_s }: &ListedToken) -> String {
    let role = format!("{role:?}").to_lowercase();
    let uses = uses.map_or("any".into(), |uses| uses.to_string());
    let left = |at: u64| terminal::duration(at.saturating_mul(1_000).saturating_sub(unix_ms()));
    let expires = expires_unix_s.map_or("never".into(), left);
    format!("\n{id:<13} {role:<7} {uses:<5} {expires}")
}

/// An operator's CA.
#[derive(Args)]
pub(super) struct OwnCa {
    /// Your own CA for the client ports: its certificate, followed by those above it (PEM)
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    ca: Option<PathBuf>,

    /// That CA's private key (PKCS #8 in PEM). The voters keep it, so the file can be deleted
    #[arg(long, value_name = "FILE", requires = "ca")]
    ca_key: Option<PathBuf>,
}

impl OwnCa {
    pub(super) fn key_file(&self) -> Option<&Path> {
        self.ca_key.as_deref()
    }

    pub(super) fn read(&self) -> Result<Option<(String, String)>, Failure> {
        let files = self.ca.as_ref().zip(self.ca_key.as_ref());
        files.map(|(ca, key)| Ok((read(ca)?, read(key)?))).transpose()
    }
}

/// Show or replace the certificate authority of a cluster that `init` has created
#[derive(Args)]
#[command(after_help = "Example:
  quorate authority rotate     new certificates come from a new authority; the old ones keep working
  quorate authority retire     once every user has a new certificate
  quorate authority abandon    instead, lets the old authority sign again")]
pub struct Authority {
    #[command(subcommand)]
    step: Step,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Step {
    /// Print the CAs that clients should trust (PEM)
    #[command(after_help = "Example:\n  quorate authority show > ca.pem")]
    Show,
    /// Create a new authority. The nodes renew their certificates, and nobody is locked out
    #[command(after_help = "Example:
  quorate authority rotate

If backups keep the authority and their recovery secret may have leaked, replace that first, with
`quorate backup authority keep --replace`.")]
    Rotate(OwnCa),
    /// Take back a rotation that has not been retired. Nobody is locked out
    #[command(after_help = "Example:\n  quorate authority abandon")]
    Abandon,
    /// Stop trusting the former authority, and what it has signed
    #[command(after_help = "Example:\n  quorate authority retire")]
    Retire {
        /// Do so even if that locks out nodes or users
        #[arg(long)]
        force: bool,
    },
}

impl Authority {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        match self.step {
            Step::Show => {
                let answer = ask("read the authority", api::AUTHORITY)?;
                print(self.json, &json!(answer), (answer.ca + &answer.parents).trim_end());
            }
            Step::Rotate(own) => {
                let body = RotateRequest { own: own.read()? };
                let recovery_secret = recovery_secret();
                let answer = ask("replace the authority", api::ROTATE.json(&body))?;
                let next = "A new authority signs from now on. Give each user a new certificate with \
                            `quorate user renew`, and then run `quorate authority retire`.";
                print(self.json, &json!(answer), next);
                if let Some(id) = recovery_secret {
                    print_message(&format!(
                        "note: the recovery secret {id} also opens the new authority in backups. If \
                         that secret or a voter's disk may have leaked, replace the secret with \
                         `quorate backup authority keep --replace`, finish this rotation, and \
                         rotate again"
                    ));
                }
                if let Some(key) = own.key_file() {
                    print_message(&format!(
                        "note: if a node's Unix user can read {}, its tasks can too. Delete the \
                         file, or add it to `hidden` of `[jobs]`",
                        key.display()
                    ));
                }
            }
            Step::Abandon => {
                let answer = ask("abandon the rotation", api::ABANDON)?;
                print(self.json, &json!(answer), "The former authority signs again.");
            }
            Step::Retire { force } => {
                let body = RetireRequest { force };
                let answer = ask("retire the authority", api::RETIRE.json(&body))?;
                print(self.json, &json!(answer), "The former authority is retired.");
            }
        }
        Ok(Done::Yes)
    }
}
