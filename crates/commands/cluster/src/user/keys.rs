//! `quorate user key`: further access keys of a user, so that each application can have its own.

use clap::Subcommand;
use quorate_cli::request::WithJson;
use quorate_management::api::users::{self as api, AddedKey, UserRequest};
use serde_json::json;

use super::connection::Connection;
use super::{Output, change, name};

#[derive(Subcommand)]
#[command(after_help = "Example:\n  quorate user key add shop")]
pub(super) enum Verb {
    /// Add an access key with the user's grants, and print it as variables for a shell
    #[command(after_help = "Example:\n  quorate user key add shop")]
    Add {
        /// User name
        #[arg(value_parser = name)]
        name: String,
        /// End the key after this time, such as 90d [default: never]
        #[arg(long = "expires", value_name = "DURATION", value_parser = super::parse_expiry)]
        expires_s: Option<u64>,
    },
    /// End an access key that `add` has made; `quorate user list` shows the ids
    #[command(after_help = "Example:\n  quorate user key remove shop QK7M2XW4T5NB3HZD6RFA")]
    Remove {
        /// User name
        #[arg(value_parser = name)]
        name: String,
        /// The key's id
        #[arg(value_parser = id)]
        id: String,
    },
}

fn id(text: &str) -> Result<String, &'static str> {
    let is_id = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_id.then(|| text.into()).ok_or("an id has only letters and digits")
}

impl Verb {
    pub(super) fn run(&self, cluster: &Connection) -> Output {
        match self {
            Self::Add { name, expires_s } => {
                let what = format!("add an access key for {name}");
                let key = cluster.send(
                    &what,
                    api::ADD_KEY
                        .at(name)
                        .json(&UserRequest { expires_s: *expires_s, ..Default::default() }),
                )?;
                let AddedKey { access_key, secret_key } = &key;
                let text = format!(
                    "export AWS_ACCESS_KEY_ID={access_key}\nexport AWS_SECRET_ACCESS_KEY={secret_key}"
                );
                Ok((json!(key), text))
            }
            Self::Remove { name, id } => {
                let what = format!("remove the access key {id}");
                change(cluster, &what, api::REMOVE_KEY.at(name).at(id))?;
                Ok((json!({ "removed": id }), format!("removed the access key {id} of {name}")))
            }
        }
    }
}
