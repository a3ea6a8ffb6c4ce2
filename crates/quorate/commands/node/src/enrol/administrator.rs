//! The first administrator, whose folder `init` leaves in the node's directory.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_runtime::authority::Authority;
use quorate_runtime::disk::write_privately;
use quorate_runtime::records::Records;
use serde_json::json;

const NAME: &str = "admin";
const LIFETIME: Duration = Duration::from_secs(365 * 86_400);

/// Fills `folder`, which exists. `admin` is the address of the node's admin port.
pub(super) fn create(records: &mut Records, folder: &Path, admin: &str) -> io::Result<()> {
    let authority = Authority::read(records).ok_or_else(|| io::Error::other("no authority"))?;
    let issued = authority.issue_user(NAME, LIFETIME)?;
    let user = json!({ "format": 1, "name": NAME, "admin": [admin] }).to_string();
    let files = [
        ("ca.pem", issued.ca),
        ("user.pem", issued.certificate),
        ("user.key", issued.key),
        ("user.json", user),
    ];
    files.iter().try_for_each(|(name, text)| write_privately(&folder.join(name), text.as_bytes()))
}
