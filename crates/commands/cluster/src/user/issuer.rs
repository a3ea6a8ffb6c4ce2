//! `quorate issuer`: the OpenID issuers whose tokens the users' trust rules can name.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::request::WithJson;
use quorate_cli::terminal::{Table, colours, counted, left, minute};
use quorate_management::api::sessions::{self as api, Described, IssuerRequest};
use serde_json::json;

use super::connection::Connection;
use super::name;

const ADD_HELP: &str = "Examples:
  quorate issuer add ci https://token.actions.githubusercontent.com
  quorate issuer add pods https://kubernetes.default.svc.cluster.local --jwks keys.json
  quorate user trust shop ci repository_id=456789 ref=refs/heads/main";

/// Trust OpenID issuers, whose tokens are exchanged for sessions
#[derive(Args)]
#[command(after_help = ADD_HELP)]
pub struct Issuer {
    #[command(subcommand)]
    verb: Verb,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Verb {
    /// Add an issuer, or replace its options and its keys
    #[command(after_help = ADD_HELP)]
    Add {
        /// Its name in this cluster
        #[arg(value_parser = name)]
        name: String,
        /// Its URL, exactly as its tokens have it in `iss`
        url: String,
        /// What its tokens must have in `aud`. For `quorate login`, this is the client's id [default: one that only this cluster has]
        #[arg(long)]
        audience: Option<String>,
        /// The CA of its certificate, in PEM [default: the system's]
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
        /// Take its keys from this JWKS file, and never fetch them
        #[arg(long, value_name = "FILE")]
        jwks: Option<PathBuf>,
    },
    /// List the issuers
    #[command(after_help = "Example:\n  quorate issuer list")]
    List,
    /// Remove an issuer and its trust rules, and end their sessions
    #[command(after_help = "Example:\n  quorate issuer remove ci")]
    Remove {
        /// Its name
        #[arg(value_parser = name)]
        name: String,
    },
}

fn read(file: Option<&Path>) -> Result<Option<String>, Failure> {
    let unread = |file: &Path, error| {
        Failure::new(Kind::Data, format!("read {}", file.display()), error, "check the file's name")
    };
    file.map(|file| quorate_bulk::text::read(file).map_err(|error| unread(file, error))).transpose()
}

fn keys_of(issuer: &Described) -> String {
    let source = issuer
        .fetched_unix_s
        .map_or("from a file".into(), |it| format!("fetched {}", minute(it * 1_000)));
    format!("{}, {source}", counted(issuer.keys.len() as u64, "key"))
}

impl Issuer {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let cluster = Connection::open()?;
        let (value, text) = match self.verb {
            Verb::Add { name, url, audience, ca, jwks } => {
                let request = IssuerRequest {
                    url,
                    audience,
                    ca: read(ca.as_deref())?,
                    jwks: read(jwks.as_deref())?,
                };
                let issuer = cluster.send(
                    &format!("add the issuer {name}"),
                    api::PUT_ISSUER.at(&name).json(&request),
                )?;
                let text = format!(
                    "{name} has {}; its tokens need the audience {}",
                    keys_of(&issuer),
                    issuer.audience
                );
                (json!(issuer), text)
            }
            Verb::List => {
                let issuers = cluster.send("list the issuers", api::PROVIDERS)?;
                let mut table =
                    Table::new([left("issuer"), left("url"), left("audience"), left("keys")]);
                for it in &issuers {
                    table.row(
                        [it.name.clone(), it.url.clone(), it.audience.clone(), keys_of(it)]
                            .map(Into::into),
                    );
                }
                (json!(issuers), table.text(colours()))
            }
            Verb::Remove { name } => {
                cluster.send(&format!("remove the issuer {name}"), api::REMOVE_ISSUER.at(&name))?;
                (
                    json!({ "removed": name }),
                    format!("removed {name}, with its trust rules and their sessions"),
                )
            }
        };
        print(self.json, &value, &text);
        Ok(Done::Yes)
    }
}
