//! The folder of the host's administrator, which `quorate_controller::hosts` describes. It lies
//! in the node's directory, where only the node's user and root can read it, and tasks cannot.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use quorate_manager::effects::HostFiles;
use quorate_runtime::cluster::users::Secrets;
use quorate_runtime::disk::write_privately;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::{Value, json};

const FOLDER: &str = "local";
const DRAFT: &str = "local.new";
/// The folder of the first administrator, which `init` has left on one host.
const FIRST_ADMIN: &str = "admin";
const USER: &str = "user.json";
/// The file with the credential's id.
const CREDENTIAL: &str = "credential";

/// Brings the addresses and the CAs up to date, and returns the id of the folder's credential. The
/// credential stays usable if a file cannot be written, so errors are ignored.
pub(crate) fn refresh(directory: &Path, admins: &[String], ca: &str) -> Option<String> {
    for file in [FOLDER, FIRST_ADMIN].map(|folder| directory.join(folder).join(USER)) {
        let user = fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok());
        if let Some(Value::Object(mut user)) = user
            && !admins.is_empty()
            && user.insert("admin".into(), json!(admins)) != Some(json!(admins))
        {
            _ = write_privately(&file, format!("{:#}\n", json!(user)).as_bytes());
        }
    }
    let folder = directory.join(FOLDER);
    if fs::read_to_string(folder.join("ca.pem")).ok()? != ca {
        _ = write_privately(&folder.join("ca.pem"), ca.as_bytes());
    }
    let is_whole =
        [USER, "user.pem", "user.key", "token"].iter().all(|it| folder.join(it).exists());
    if is_whole { fs::read_to_string(folder.join(CREDENTIAL)).ok() } else { None }
}

/// The files of a new credential.
pub(crate) fn files(name: &str, admins: &[String], secrets: Secrets) -> HostFiles {
    let Secrets { id, token, certificate, key, ca, .. } = secrets;
    let user = json!({ "format": 1, "name": name, "admin": admins });
    vec![
        (USER, format!("{user:#}\n")),
        ("ca.pem", ca),
        ("user.pem", certificate),
        ("user.key", key),
        ("token", format!("{token}\n")),
        (CREDENTIAL, id),
    ]
}

pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    fs::remove_dir_all(directory.join(FOLDER))
}

/// Replaces the whole folder in one step, so that a crash never leaves a key that does not match its
/// certificate.
pub(crate) fn replace(directory: &Path, files: &HostFiles) -> io::Result<()> {
    let folder = directory.join(FOLDER);
    let draft = directory.join(DRAFT);
    _ = fs::remove_dir_all(&draft);
    DirBuilder::new().mode(0o700).create(&draft)?;
    files
        .iter()
        .try_for_each(|(name, text)| write_privately(&draft.join(name), text.as_bytes()))?;
    // Fall back if the atomic exchange fails: the folder may not exist yet, and not every file system
    // supports it.
    if renameat_with(CWD, &draft, CWD, &folder, RenameFlags::EXCHANGE).is_err() {
        _ = fs::remove_dir_all(&folder);
        fs::rename(&draft, &folder)?;
    }
    File::open(directory)?.sync_all()?;
    _ = fs::remove_dir_all(&draft);
    Ok(())
}
