//! The first administrator, whose folder `init` leaves in the node's directory.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_cli::user_folder::{Ports, UserFolder};
use quorate_management::authority::Authority;
use quorate_runtime::cluster::records::Records;
use quorate_runtime::cluster::users::{ADMIN, Secrets, User, new_user, put_user, read_users};
use quorate_server::NewNode;

const NAME: &str = "admin";
const LIFETIME: Duration = Duration::from_secs(365 * 86_400);
/// The default client ports, by their names in a node's status. They are needed because no node is running
/// yet to report its ports.
const PORTS: [(&str, u16); 5] =
    [("zookeeper_tls", 2281), ("etcd", 2379), ("redis", 6379), ("s3", 9000), ("webhdfs", 9870)];

/// Adds the user to the records, and fills `folder`. `admin` is the node's admin port. If `keeps_folders` is
/// set and a restored administrator has the same name, that administrator's old folder stays valid too.
pub(super) fn create(
    records: &mut Records,
    folder: &Path,
    admin: &str,
    keeps_folders: bool,
) -> io::Result<()> {
    let authority = Authority::read(records).ok_or_else(|| io::Error::other("no authority"))?;
    let (secrets, credential) = Secrets::generate(authority.issue_user(NAME, LIFETIME)?)?;
    let users = read_users(records);
    let mut user = match users.by_name(NAME).filter(|old| keeps_folders && old.is_admin()) {
        Some(old) => {
            let credentials = old.credentials.iter().cloned().chain([credential]).collect();
            User { credentials, ..User::clone(old) }
        }
        None => new_user(NAME, credential, &users)?,
    };
    user.grants.insert(ADMIN.into());
    let edit = put_user(records, &user);
    records.apply(vec![edit]).map_err(|error| io::Error::other(format!("{error:?}")))?;
    let (host, port) = admin.rsplit_once(':').unwrap_or_default();
    let offset = port.parse::<u16>().map_err(io::Error::other)? - NewNode::ADMIN_PORT;
    let clients =
        PORTS.map(|(name, port)| (name.into(), vec![format!("{host}:{}", port + offset)]));
    let ports = Ports { admin: vec![admin.into()], clients: clients.into() };
    UserFolder::create(folder, NAME, true)?.write(&secrets, &ports)
}
