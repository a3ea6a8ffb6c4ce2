//! `quorate migrate`: raises a stopped node's data directory to the lowest level at which this build runs.

use std::path::PathBuf;

use clap::Args;
use quorate_cli::data_dir::{as_owner_of, explain_data_dir};
use quorate_cli::failure::{Done, Failure, print_result};
use quorate_contracts::LOWEST_LEVEL;
use quorate_server::{DataDir, absolute};

use crate::log::data_directory;
use crate::serve::read_config;

/// Prepare the data of a stopped node from version 0.1.0, or of any level below 14, for this build
#[derive(Args)]
#[command(after_help = "Examples:
  quorate migrate --config /etc/quorate/serve.toml
  quorate migrate /var/lib/quorate

Take a backup, and stop every node, also the workers. Run this command on each, and then start them.
Earlier builds cannot work with a migrated node. It is safe to repeat the command, and `quorate up` runs it by itself.")]
pub struct Migrate {
    /// Node data directory
    #[arg(value_name = "DIR", value_parser = data_directory(), required_unless_present = "config")]
    dir: Option<PathBuf>,

    /// Take the data directory from the node's configuration file
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    config: Option<PathBuf>,
}

impl Migrate {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let path = absolute(&match &self.config {
            Some(file) => read_config(file)?.own.data_dir,
            None => self.dir.unwrap_or_default(),
        });
        let migrate = || DataDir::open(&path, DataDir::identity_of(&path)?.node)?.migrate();
        let shown = path.display();
        let what = format!("migrate {shown}");
        let before = as_owner_of(&path, || migrate().map_err(|it| explain_data_dir(&what, it)))?;
        print_result(&match before {
            Some(level) => format!(
                "{shown} is raised from level {level} to {LOWEST_LEVEL}; start the node once all others are stopped or migrated"
            ),
            None => format!("{shown} needs no migration; nothing was changed"),
        });
        Ok(Done::Yes)
    }
}
