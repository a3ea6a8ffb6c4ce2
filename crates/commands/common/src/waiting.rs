//! Helpers for commands that wait for the cluster.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::failure::{Failure, Kind, print_message};

const SLOW: Duration = Duration::from_secs(10);
/// A node that has just started may not know the newest credentials yet.
const LOGIN_GRACE: Duration = Duration::from_secs(5);

/// Runs `work`. If it is slow, prints that the command is waiting for `subject`.
pub fn announce_if_slow<T>(subject: &str, work: impl FnOnce() -> T) -> T {
    let mut message = Some(format!("waiting for {subject}"));
    with_timer(SLOW, move || message.take().iter().for_each(|it| print_message(it)), work)
}

/// Runs `work`, while another thread calls `tick` after each `period`.
pub fn with_timer<T>(
    period: Duration,
    mut tick: impl FnMut() + Send,
    work: impl FnOnce() -> T,
) -> T {
    std::thread::scope(|scope| {
        let (_working, ended) = channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                tick();
            }
        });
        work()
    })
}

/// Stops a command's polling once its credentials are no longer accepted.
#[derive(Default)]
pub struct LoginWatch {
    failing_since: Option<Instant>,
}

impl LoginWatch {
    /// Checks the result of the latest poll. `failure` is `None` if it succeeded. `what` names the awaited
    /// change.
    pub fn check(&mut self, failure: Option<&Failure>, what: &str) -> Result<(), Failure> {
        let Some(failure) = failure.filter(|it| it.is_failed_login()) else {
            self.failing_since = None;
            return Ok(());
        };
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() < LOGIN_GRACE {
            return Ok(());
        }
        let cause = format!("this command's credentials have ceased to work: {}", failure.cause());
        let help = "what has begun may go on; check `quorate status` with current credentials";
        Err(Failure::new(Kind::Unknown, what, cause, help))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_login_that_keeps_failing_ends_the_wait() {
        let outage = Failure::new(Kind::Unreachable, "", "", "");
        let login = outage.clone().with_failed_login(true);
        for (poll, ends) in [(None, false), (Some(&outage), false), (Some(&login), true)] {
            let mut watch = LoginWatch { failing_since: Instant::now().checked_sub(LOGIN_GRACE) };
            assert_eq!(watch.check(poll, "wait").is_err(), ends);
            assert_eq!(watch.check(Some(&login), "wait").is_err(), ends);
        }
    }
}
