//! `quorate guest upgrade`: uploads a module, and waits until it has started or was rolled back.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_cli::failure::{Failure, Kind, print_result};
use quorate_server::guests_api;

use super::run::{hash, read_module};
use super::target::Target;

/// The primary gives up after ten minutes of compiling and one minute of starting.
const TIMEOUT: Duration = Duration::from_secs(12 * 60);

#[derive(Args)]
#[command(after_help = "Example:
  quorate guest upgrade notes notes-2.wasm

The program's memory and its accepted connections end. If the new module fails before it waits for a
client, the old module starts again, with the files as it left them.")]
pub(crate) struct Upgrade {
    #[command(flatten)]
    target: Target,

    /// New WebAssembly module
    module: PathBuf,
}

impl Upgrade {
    pub(super) fn run(self) -> Result<(), Failure> {
        let target = &self.target;
        let name = &self.target.name;
        let (id, module) = read_module(&self.module)?;
        let body = [&hash(&module), &module[..]].concat();
        target.call("upgrade", guests_api::UPGRADE.at(name).at(id).body(body))?;
        let finished = target.wait(TIMEOUT, |guest, _| {
            (guest.record.upgraded == Some(id)).then(|| guest.record.upgrade_error.clone())
        })?;
        if let Some(cause) = finished.ok_or_else(|| {
            target.failure(Kind::Unknown, "upgrade", "the upgrade is still pending")
        })? {
            let help = format!(
                "the guest keeps its old module; `quorate guest logs {name}` shows its output"
            );
            return Err(Failure::new(
                Kind::Refused,
                format!("upgrade the guest {name}"),
                cause,
                help,
            ));
        }
        print_result(&format!("{name} runs {}", self.module.display()));
        Ok(())
    }
}
