//! `quorate init`, `join`, `invite`, `authority` and `address`: a cluster that sets itself up.
//!
//! | file | what it does |
//! | --- | --- |
//! | `init`, `join` | create a node, and run it |
//! | `address` | changes a node's address and names |
//! | `host` | their common options: the node's address, and how it is started |
//! | `directory` | the node's directory, which is complete once it has a configuration |
//! | `package` | the Debian package's user and systemd unit |
//! | `administrator` | the first user's folder |
//! | `restored` | the authority of a cluster that begins with a backup |
//! | `manage` | tokens and the authority of a running cluster |

mod address;
mod administrator;
mod directory;
mod host;
mod init;
mod join;
mod manage;
mod package;
mod restored;

use std::path::Path;

use quorate_cli::failure::{Failure, Kind};
use quorate_management::enrolment::Token;

pub use address::Address;
pub(crate) use host::{host, own_address, with_port};
pub use init::Init;
pub use join::Join;
pub use manage::{Authority, Invite};

fn read(path: &Path) -> Result<String, Failure> {
    quorate_bulk::text::read(path).map_err(|error| unreadable(path, error))
}

fn unreadable(path: &Path, cause: impl std::fmt::Display) -> Failure {
    let help = "does the file exist, and can this user read it?";
    Failure::new(Kind::Data, format!("read {}", path.display()), cause, help)
}

fn read_secret(path: &Path) -> Result<Token, Failure> {
    let key = quorate_bulk::text::read_key(path).map_err(|error| unreadable(path, error))?;
    let secret = str::from_utf8(&key).map_err(|error| unreadable(path, error))?;
    Token::shared(secret.trim()).map_err(|cause| {
        let help = "create one with `head -c 32 /dev/urandom | base64`";
        Failure::new(Kind::BadInput, format!("use {}", path.display()), cause, help)
    })
}
