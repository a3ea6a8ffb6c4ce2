//! Keeps a guest's two processes running on this node. The edge is a separate process, so that its
//! connections stay open if the replica halts.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use quorate_guests::{Action, CONTROL_BYTES_MAX, Durability, Order, Record, Report};
use quorate_runtime::config::address::reachable;
use quorate_runtime::threads::tasks::spawn_local;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, sleep_until};

use super::local_guests::{Guest, LocalGuests};
use super::process::Process;
use super::{links, modules};

/// The minimum interval between restarts of a process.
const RESTART_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between restarts after a process did not fit in the service's share.
const SHORTAGE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the processes keep running after their guest has ended, so that pending output can be
/// delivered.
const GRACE: Duration = Duration::from_millis(500);

const NOT_DURABLE: &str = "it cannot be durable, because its state cannot be captured; `quorate-guest solo` says why. \
    With `--durability memory`, `guest run` and `restore --guest` accept that it loses its files if both replicas stop";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Replica,
    Edge,
}

/// Supervises a guest. Aborting this task kills the guest's processes.
pub(super) async fn supervise(local_guests: Rc<LocalGuests>, guest: Rc<Guest>) {
    let [replica, edge] = [Kind::Replica, Kind::Edge].map(|kind| ProcessSupervisor {
        local_guests: &local_guests,
        guest: &guest,
        kind,
    });
    tokio::join!(
        replica.run_while(Record::has_replicas),
        edge.run_while(|record| record.ended.is_none()),
        modules::follow(&local_guests, &guest),
    );
}

/// Ends a new guest whose primary first reports that it lacks the durability that was asked for. A guest
/// with an earlier report has been accepted, and may have data.
fn enforce_durability(record: &Record, action: Action) -> Action {
    let must_be_durable =
        record.condition().is_none() && record.spec.durability() != Durability::Memory;
    match action {
        Action::Observe(first) if must_be_durable && !first.is_durable => {
            Action::End(first.at.0, NOT_DURABLE.into())
        }
        action => action,
    }
}

struct ProcessSupervisor<'a> {
    local_guests: &'a Rc<LocalGuests>,
    guest: &'a Guest,
    kind: Kind,
}

/// A process that is killed when this is dropped. A replica that is still needed is dropped only when
/// the node exits, and may write a checkpoint first. That includes Ctrl-C, which services are not
/// told about.
struct Supervised<'a>(&'a ProcessSupervisor<'a>, Child);

impl Drop for Supervised<'_> {
    fn drop(&mut self) {
        let ProcessSupervisor { local_guests, guest, kind } = *self.0;
        let is_listed = local_guests.guest(&guest.name).is_some_and(|it| std::ptr::eq(&*it, guest));
        let is_needed = kind == Kind::Replica && is_listed && guest.record.borrow().is_durable();
        while is_needed
            && !std::thread::panicking()
            && matches!(self.1.try_wait(), Ok(None))
            && std::time::Instant::now() < local_guests.stop()
        {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl ProcessSupervisor<'_> {
    async fn run_while(&self, is_needed: fn(&Record) -> bool) {
        let mut record = self.guest.record.subscribe();
        loop {
            _ = record.wait_for(is_needed).await;
            let ended = async {
                _ = record.wait_for(|record| !is_needed(record)).await;
                sleep(GRACE).await;
            };
            tokio::select! {
                () = self.keep_running() => {}
                () = ended => {}
            }
            self.forget();
        }
    }

    async fn keep_running(&self) {
        loop {
            let mut restart_at = Instant::now() + RESTART_INTERVAL;
            if let Err(error) = self.run().await {
                if error.kind() == io::ErrorKind::OutOfMemory {
                    restart_at = Instant::now() + SHORTAGE_INTERVAL;
                }
                self.guest.complain(error.to_string());
            }
            self.forget();
            sleep_until(restart_at).await;
        }
    }

    fn forget(&self) {
        match self.kind {
            Kind::Replica => _ = (self.guest.replica.take(), self.guest.stats.take()),
            Kind::Edge => _ = self.guest.address.take(),
        }
    }

    async fn command(&self) -> io::Result<Command> {
        let mut command =
            Command::new(self.local_guests.config.find_program().map_err(io::Error::other)?);
        if self.kind == Kind::Edge {
            command.args(["node-edge", &self.address()?]);
            command.args(self.local_guests.is_owner_only.then_some("--owner-only"));
            let tls = self.local_guests.config.certificate(&self.guest.record.borrow().spec);
            command.args(
                tls.map_err(io::Error::other)?.iter().flat_map(|it| [&it.certificate, &it.key]),
            );
        } else {
            let needed = self.guest.record.borrow().needed_files();
            for hash in needed {
                let obtained = modules::obtain(self.local_guests, self.guest, hash).await;
                // Other nodes delete the image once the guest is durable.
                if self.guest.files().contains(&hash) {
                    obtained?;
                }
            }
            command
                .args(["replica", &self.local_guests.node().0.to_string(), &self.guest.name])
                .arg(&self.guest.directory);
        }
        Ok(command)
    }

    fn address(&self) -> io::Result<String> {
        let config = &self.local_guests.config;
        let spec = &self.guest.record.borrow().spec;
        let uses_tls = config.certificate(spec).map_err(io::Error::other)?.is_some();
        let ip = if uses_tls { config.tls_address } else { None };
        let port = spec.port.checked_add(config.port_offset);
        let address = config
            .listen
            .zip(port)
            .map(|(at, port)| SocketAddr::new(ip.unwrap_or(at.ip()), port).to_string());
        address.ok_or(io::Error::other("the port plus `port_offset` exceeds 65535"))
    }

    fn update(&self) -> Order {
        Order::Update(
            Box::new(self.guest.record.borrow().clone()),
            self.guest.hosts.borrow().clone(),
        )
    }

    async fn run(&self) -> io::Result<()> {
        let budget = &self.local_guests.budget;
        let shortage = |cause| io::Error::new(io::ErrorKind::OutOfMemory, cause);
        let _descriptors = budget.admit().map_err(shortage)?;
        let command = self.command().await?;
        let mut record = self.guest.record.subscribe();
        let (process, child) = Process::start(command, &self.update())
            .map_err(|error| io::Error::other(format!("cannot start quorate-guest: {error}")))?;
        let Supervised(_, child) = &mut Supervised(self, child);
        let process = Rc::new(process);
        let mut buffer = vec![0; CONTROL_BYTES_MAX];
        let mut has_explained = false;
        if self.kind == Kind::Replica {
            self.guest.replica.replace(Some(process.clone()));
        }
        let memory = budget.watch(process.id.unwrap_or_default());
        let mut measure_at = Instant::now() + budget.interval();
        let mut fits = Ok(());
        while fits.is_ok() {
            tokio::select! {
                () = sleep_until(measure_at) => {
                    measure_at = Instant::now() + budget.interval();
                    fits = memory.check();
                }
                _ = record.changed() => process.order(&self.update()).await,
                report = process.report(&mut buffer) => {
                    let Some(report) = report else { break };
                    has_explained = matches!(report, Report::Problem(_));
                    self.handle(&process, report);
                }
            }
        }
        // Make sure that this replica has exited, because its replacement will report it to the
        // registry as dead.
        _ = child.start_kill();
        let status = child.wait().await?;
        fits.map_err(shortage)?;
        match status {
            status if status.success() || has_explained => Ok(()),
            status => Err(io::Error::other(format!(
                "quorate-guest failed ({status}); see the node's log"
            ))),
        }
    }

    fn handle(&self, process: &Rc<Process>, report: Report) {
        let Self { local_guests, guest, .. } = *self;
        match report {
            Report::Dial(node) => {
                let name = guest.name.clone();
                spawn_local(links::dial(local_guests.clone(), name, process.clone(), node));
            }
            Report::Propose(action) => {
                let action = enforce_durability(&guest.record.borrow(), action);
                local_guests.propose(&guest.name, action);
            }
            Report::Figures(stats) => _ = guest.stats.replace(stats),
            Report::Printed(bytes) => guest.print(&bytes),
            Report::Problem(problem) => guest.complain(problem),
            Report::Listening => {
                let member = local_guests.address_of(local_guests.node()).unwrap_or_default();
                guest.address.replace(self.address().ok().map(|it| reachable(&it, &member)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_guests::{Observation, Options};

    use super::*;

    #[test]
    fn only_a_new_guest_ends_for_lack_of_durability() {
        let observation = |is_durable| Observation {
            at: Default::default(),
            is_durable,
            condition: Default::default(),
        };
        for (durability, is_new, is_durable, must_end) in [
            (Durability::Always, true, false, true),
            (Durability::Everysec, true, false, true),
            (Durability::Always, true, true, false),
            (Durability::Memory, true, false, false),
            (Durability::Always, false, false, false),
        ] {
            let mut record = Record::default();
            record.spec.options = Some(Options { durability, ..Options::default() }.into());
            record.supervision.observed = (!is_new).then(|| observation(is_durable));
            let action = Action::Observe(observation(is_durable).into());
            assert_eq!(matches!(enforce_durability(&record, action), Action::End(..)), must_end);
        }
    }
}
