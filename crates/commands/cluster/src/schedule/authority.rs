//! `quorate backup authority`.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_bulk::text;
use quorate_cli::admin::Address;
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::request::{self, WithJson};
use quorate_cli::target::voter_address;
use quorate_management::api::{self, KeepRequest, KeptAuthority};
use quorate_management::authority::RecoveryKey;
use quorate_runtime::disk::write_privately;
use quorate_server::absolute;
use serde_json::json;

const CHECK: &str = "quorate backup authority show";

#[derive(Args)]
#[command(after_help = "Example:
  quorate backup authority keep --recovery-secret-file recovery-secret
  quorate init --from /backups --password-file secret --recovery-secret-file recovery-secret

A cluster that is restored with the recovery secret has the old certificate authority, so users' folders stay valid.")]
pub(crate) struct Authority {
    #[command(subcommand)]
    action: Action,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Action {
    /// Let all further backups keep the authority, sealed to a recovery secret
    #[command(
        after_help = "Example:\n  quorate backup authority keep --recovery-secret-file recovery-secret"
    )]
    Keep {
        /// File with the recovery secret. If it does not exist, a new secret is written to it
        #[arg(long, value_name = "FILE")]
        recovery_secret_file: PathBuf,
        /// Replace the secret that backups are sealed to. Earlier backups still need the earlier one
        #[arg(long)]
        replace: bool,
    },
    /// Let further backups leave the authority out
    #[command(after_help = "Example:\n  quorate backup authority omit")]
    Omit,
    /// Say whether backups keep the authority, and the id of their recovery secret
    #[command(after_help = "Example:\n  quorate backup authority show")]
    Show,
}

/// Reads a recovery secret.
pub(crate) fn read_recovery_secret(path: &Path) -> Result<RecoveryKey, Failure> {
    let failed = |kind, cause: String| {
        let help = "name the file that `quorate backup authority keep` has written";
        Failure::new(kind, format!("read a recovery secret from {}", path.display()), cause, help)
    };
    let bytes = File::open(path).and_then(|file| text::read_bytes(file, text::BYTES_MAX));
    let bytes = bytes.map_err(|error| failed(Kind::Data, error.to_string()))?;
    let key = RecoveryKey::of_secret(&String::from_utf8_lossy(&bytes));
    key.ok_or_else(|| failed(Kind::BadInput, "it holds something else".into()))
}

/// Creates a recovery secret, and makes it durable before any backup depends on it.
fn create_secret(path: &Path) -> io::Result<()> {
    write_privately(&absolute(path), (RecoveryKey::new_secret()? + "\n").as_bytes())
}

impl Authority {
    pub(crate) fn run(&self) -> Result<Done, Failure> {
        let via = voter_address()?;
        let answer = match &self.action {
            Action::Keep { recovery_secret_file, replace } => {
                keep(via, recovery_secret_file, *replace)?
            }
            Action::Omit => request::ask(&via, "omit the authority", api::OMIT_AUTHORITY, CHECK)?,
            Action::Show => request::ask(&via, "read the setting", api::KEPT_AUTHORITY, CHECK)?,
        };
        let text = match &answer.secret_id {
            Some(id) => format!("Backups keep the authority, sealed to the recovery secret {id}."),
            None => "Backups leave the authority out.".into(),
        };
        print(self.json, &json!(answer), &text);
        Ok(Done::Yes)
    }
}

fn keep(via: Address, path: &Path, may_replace: bool) -> Result<KeptAuthority, Failure> {
    let what = "keep the authority";
    let in_use = match request::ask(&via, what, api::KEPT_AUTHORITY, CHECK) {
        // Ignore this error. The change will be refused too, and that refusal names the grant that is needed.
        Err(failure) if failure.is_failed_login() => None,
        setting => setting?.secret_id,
    };
    let given = path.exists().then(|| read_recovery_secret(path)).transpose()?;
    let replaced = in_use.as_deref().filter(|id| given.as_ref().is_none_or(|key| key.id() != *id));
    // The node checks this too, but only after a useless secret would have been written to the file.
    if !may_replace && let Some(id) = replaced {
        let cause = format!(
            "backups already keep it, sealed to the recovery secret {id}, which is not in {}",
            path.display()
        );
        let help = "nothing was changed; to seal further backups to another secret, pass --replace";
        return Err(Failure::new(Kind::Refused, what, cause, help));
    }
    let key = given.map_or_else(|| secret_in(path), Ok)?;
    let call = api::KEEP_AUTHORITY.query(if may_replace { "replace=true" } else { "" });
    let answer = request::ask(&via, what, call.json(&KeepRequest { key }), CHECK)?;
    if let Some(id) = replaced {
        print_message(&format!(
            "note: the recovery secret {id} is replaced. Earlier backups still need it"
        ));
    }
    print_message(&format!(
        "note: store {} outside the cluster's hosts and apart from the repository's password, and delete \
         it here. With both, anyone can pass for the cluster",
        path.display()
    ));
    Ok(answer)
}

fn secret_in(path: &Path) -> Result<RecoveryKey, Failure> {
    if path.symlink_metadata().is_err() {
        create_secret(path).map_err(|error| {
            let what = format!("write a recovery secret to {}", path.display());
            Failure::new(Kind::Data, what, error, "nothing was changed; choose another file")
        })?;
    }
    read_recovery_secret(path)
}
