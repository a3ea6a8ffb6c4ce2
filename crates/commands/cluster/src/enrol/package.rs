//! Support for hosts with the Debian package, where the node belongs to the user `quorate` and systemd runs
//! it.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_cli::admin::INSTALLED_CONFIG;
use quorate_cli::data_dir::unwritable;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_server::{DataDir, ServeConfig};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

pub(super) const DIRECTORY: &str = "/var/lib/quorate";
/// The name of the user and of the unit.
const NAME: &str = "quorate";

pub(super) struct Package {
    user: Uid,
    group: Gid,
}

impl Package {
    /// Finds the package, if this process may use it.
    pub(super) fn find() -> Option<Self> {
        (geteuid().is_root() && Path::new(INSTALLED_CONFIG).parent()?.exists()).then_some(())?;
        let unit = Command::new("systemctl").args(["cat", NAME]).stdin(Stdio::null()).output();
        unit.ok().filter(|it| it.status.success())?;
        let entry = Command::new("getent").args(["passwd", NAME]).output().ok()?.stdout;
        let mut ids = str::from_utf8(&entry).ok()?.split(':').skip(2).map(|id| id.parse().ok());
        Some(Self { user: Uid::from_raw(ids.next()??), group: Gid::from_raw(ids.next()??) })
    }

    /// Checks that the unit runs no node that was set up by hand.
    pub(super) fn check_unused(&self) -> Result<(), Failure> {
        let config = ServeConfig::read(Path::new(INSTALLED_CONFIG)).ok();
        let Some(used) = config.filter(|it| DataDir::is_formatted(&it.data_dir)) else {
            return Ok(());
        };
        let cause = format!("{INSTALLED_CONFIG} describes one in {}", used.data_dir.display());
        let help = "nothing was changed; to run a second node, give --dir and --port-offset";
        Err(Failure::new(Kind::Config, "create a node", cause, help))
    }

    /// Runs `work` on a thread that acts as the node's user, so that root never writes in a directory that
    /// this user controls.
    pub(super) fn as_its_user(
        &self,
        work: impl FnOnce() -> Result<(), Failure> + Send,
    ) -> Result<(), Failure> {
        let Self { user, group } = *self;
        let switch = move || {
            set_thread_groups(&[])?;
            set_thread_res_gid(group, group, group)?;
            set_thread_res_uid(user, user, user)
        };
        let run = move || {
            if !user.is_root() {
                switch().map_err(|error| {
                    Failure::new(Kind::Config, "act as the user quorate", error, "or give --dir")
                })?;
            }
            work()
        };
        let ended = std::thread::scope(|scope| scope.spawn(run).join());
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Points the unit's configuration at the node's, and starts the unit.
    pub(super) fn install(&self, config: &Path, start: bool) -> Result<(), Failure> {
        let installed = Path::new(INSTALLED_CONFIG);
        if installed.read_link().ok().as_deref() != Some(config) {
            self.check_unused()?;
            link(config, installed).map_err(|error| unwritable(installed, error))?;
        }
        if !start {
            return Ok(());
        }
        let failed = |cause: String| {
            let help = "see `journalctl -u quorate`, and then repeat the command";
            Failure::new(Kind::Unreachable, "start the unit quorate", cause, help)
        };
        let status = Command::new("systemctl").args(["enable", "--now", NAME]).status();
        match status.map_err(|error| failed(error.to_string()))? {
            status if status.success() => {
                print_message("The node runs as the systemd unit `quorate`.")
            }
            status => return Err(failed(format!("systemctl: {status}"))),
        }
        Ok(())
    }
}

fn link(config: &Path, installed: &Path) -> io::Result<()> {
    if installed.symlink_metadata().is_ok() {
        std::fs::rename(installed, installed.with_extension("toml.orig"))?;
    }
    std::os::unix::fs::symlink(config, installed)
}
