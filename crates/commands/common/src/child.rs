//! The command that runs while a lock is held.

use std::process::{Command, ExitStatus};
use std::time::Duration;

use crate::failure::{Done, Failure, Kind};

/// After the lock is lost, the command has this long to exit before it is killed.
const GRACE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// A child process that is interrupted on drop, and killed if it does not exit within two seconds.
pub struct Running(std::process::Child);

impl Running {
    /// Starts a command with these variables in its environment.
    ///
    /// # Panics
    /// Panics if `command` is empty.
    pub fn start(command: &[String], variables: &[(&str, &str)]) -> Result<Self, Failure> {
        let (program, arguments) = command.split_first().expect("the command is missing");
        let child = Command::new(program).args(arguments).envs(variables.iter().copied()).spawn();
        child.map(Self).map_err(|error| {
            let help = "does it exist, and is it executable?";
            Failure::new(Kind::Usage, format!("run {program}"), error, help)
        })
    }

    /// Waits for the process to exit, and returns whether it succeeded.
    pub async fn done(&mut self) -> Done {
        loop {
            if let Some(status) = self.ended() {
                return if status.success() { Done::Yes } else { Done::No };
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn ended(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.ended().is_some() {
            return;
        }
        crate::process::interrupt(self.0.id());
        let end = std::time::Instant::now() + GRACE;
        while self.ended().is_none() && std::time::Instant::now() < end {
            std::thread::sleep(POLL);
        }
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
