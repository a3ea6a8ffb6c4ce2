//! Requests a rolling restart, and shows its progress. The restart continues even if this command exits,
//! unless `--run` makes the command restart each node itself.

use std::time::{Duration, Instant};

use quorate_cli::admin::Address;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::operate::choose;
use quorate_cli::request::WithJson;
use quorate_cli::waiting::LoginWatch;
use quorate_contracts::NodeId;
use quorate_management::api;
use quorate_management::roles::{End, RestartProgress, RestartRequest};

use super::{POLL, STOPPED, Survey, Upgrade, print_return, request, run_command};

const WHAT: &str = "restart the nodes";
/// The leader aborts a stalled restart. The command waits this much longer than the leader's timeout, so that
/// it sees the abort.
const GRACE: Duration = Duration::from_secs(15);

/// The progress that has already been printed.
#[derive(Default)]
struct Shown {
    done: usize,
    restarting: Option<NodeId>,
    waits_for: Option<String>,
}

impl Upgrade {
    pub(super) fn by_controller(&self, first: &Survey) -> Result<(), Failure> {
        let restart_request = RestartRequest {
            only: self.only().into_iter().collect(),
            timeout_s: self.timeout,
            allow_downtime: self.allow_downtime,
            by_command: self.run.is_some(),
        };
        let id = request(&first.via, api::BEGIN_RESTARTS.json(&restart_request), WHAT)?.id;
        let admins = first.admins();
        let mut shown = Shown::default();
        let mut changed_at = Instant::now();
        let mut login = LoginWatch::default();
        loop {
            let progress = progress_of(&admins, id);
            login.check(progress.as_ref().err(), WHAT)?;
            let waits_for = match &progress {
                Ok(progress) => progress.waits_for.clone(),
                Err(failure) => Some(failure.cause().to_owned()),
            };
            if let Some(restart) = progress.ok().and_then(|progress| progress.restart) {
                if restart.id != id {
                    let cause = "another restart has begun since this one has ended";
                    return Err(Failure::new(Kind::Unknown, WHAT, cause, "see `quorate status`"));
                }
                for &node in restart.done.iter().skip(shown.done) {
                    shown.restart(node);
                    print_return(Survey::take(&admins).as_ref().unwrap_or(first), node);
                    shown.done += 1;
                    changed_at = Instant::now();
                }
                match restart.end {
                    Some(End::Done) => return Ok(()),
                    Some(End::Stopped(cause)) => {
                        return Err(Failure::new(Kind::Refused, WHAT, cause, STOPPED));
                    }
                    None => {}
                }
                let turn =
                    restart.turn.filter(|turn| turn.is_granted && shown.is_new(&restart.done));
                if let Some(turn) = turn.filter(|turn| shown.restart(turn.node)) {
                    self.restart_by_command(first, &admins, turn.node)?;
                    changed_at = Instant::now();
                }
            }
            if let Some(cause) = waits_for.filter(|it| shown.waits_for.as_ref() != Some(it)) {
                print_message(&format!("  waiting: {cause}"));
                shown.waits_for = Some(cause);
            }
            if changed_at.elapsed() >= Duration::from_secs(self.timeout).saturating_add(GRACE) {
                let help = "the restarts may go on; `quorate restart --cancel` stops them";
                let cause = shown.waits_for.unwrap_or_else(|| "no leader acts".into());
                return Err(Failure::new(Kind::Unknown, WHAT, cause, help));
            }
            std::thread::sleep(POLL);
        }
    }

    fn restart_by_command(
        &self,
        survey: &Survey,
        admins: &[Address],
        node: NodeId,
    ) -> Result<(), Failure> {
        let Some(command) = &self.run else { return Ok(()) };
        run_command(command, survey, node, &format!("restart {node}")).inspect_err(|_| {
            admins.iter().find(|admin| request(admin, api::CANCEL_RESTARTS, WHAT).is_ok());
        })
    }
}

impl Shown {
    /// Prints that a node is restarting. Returns false if that has already been printed.
    fn restart(&mut self, node: NodeId) -> bool {
        let is_new = self.restarting.replace(node) != Some(node);
        if is_new {
            print_message(&format!("restarting {node}"));
        }
        is_new
    }

    /// Whether a progress record is current, rather than from a lagging member.
    fn is_new(&self, done: &[NodeId]) -> bool {
        done.len() == self.done
    }
}

/// Fetches the progress from a member that is in contact with the cluster, and that knows of this restart or
/// a later one.
fn progress_of(admins: &[Address], id: u64) -> Result<RestartProgress, Failure> {
    let progress = request(&choose(admins, None, WHAT)?, api::RESTART_PROGRESS, WHAT)?;
    match progress.restart.as_ref().is_some_and(|it| it.id >= id) {
        true => Ok(progress),
        false => Err(Failure::new(Kind::Unknown, WHAT, "no node knows the restart yet", "wait")),
    }
}
