//! Gives a replica's process the cluster's users.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};

use super::Chain;
use quorate_runtime::cluster::users::{User, UserWatch, Users};

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Passes the users to the processes, now and whenever they change. The service's own process accepts
/// clients once it has current ones.
pub(super) async fn share(watch: UserWatch, chain: Chain) {
    let mut is_ready = false;
    loop {
        let users = watch.current();
        match write(&users).map(Rc::new) {
            Ok(file) => chain.for_each(|supervisor| supervisor.pass_users(file.clone())),
            Err(error) => {
                tracing::error!(%error, "cannot pass the users to the replica's process");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        }
        chain.supervisor.set_awaits_users(!is_ready);
        tokio::select! {
            () = watch.ready(), if !is_ready => is_ready = true,
            () = watch.wait_for(|now| !Arc::ptr_eq(now, &users)) => {}
        }
    }
}

fn write(users: &Users) -> io::Result<OwnedFd> {
    let mut file = File::from(memfd_create("users", MemfdFlags::CLOEXEC)?);
    file.write_all(&serde_json::to_vec(&users.iter().map(|it| &**it).collect::<Vec<_>>())?)?;
    // Builds without sessions can read the file as long as it has no key.
    users.session_key.iter().try_for_each(|key| write!(file, "\n{key}"))?;
    Ok(file.into())
}

/// Reads the users from the file that the node has passed. If that fails, there are no users.
pub(super) fn read(file: Option<OwnedFd>) -> Users {
    let read = |file: OwnedFd| -> io::Result<Users> {
        let text = std::fs::read_to_string(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        let mut lines = text.lines();
        let users: Vec<User> = serde_json::from_str(lines.next().unwrap_or_default())?;
        let mut users = Users::from_iter(users);
        users.session_key = lines.next().map(Into::into);
        Ok(users)
    };
    let users = file.ok_or_else(|| io::Error::other("no descriptor is free")).and_then(read);
    users.inspect_err(|error| tracing::error!(%error, "cannot read the users")).unwrap_or_default()
}
