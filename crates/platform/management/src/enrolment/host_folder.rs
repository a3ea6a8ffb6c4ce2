//! Keeps the folder of the host's administrator, which `quorate_controller::hosts` describes. It lies
//! in the node's directory, where only the node's user and root can read it, and tasks cannot.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use quorate_controller::hosts::{LIFETIME_S, add_credential, needs_credential};
use quorate_runtime::cluster::users::{Secrets, host_user_name, new_user, read_users};
use quorate_runtime::disk::write_privately;
use quorate_runtime::threads::tasks::spawn_blocking;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::{Value, json};

use super::EnrolError::Unavailable;
use super::{EnrolError, Enrolment};
use crate::authority::trusted;

const FOLDER: &str = "local";
const DRAFT: &str = "local.new";
/// The folder of the first administrator, which `init` has left on one host.
const FIRST_ADMIN: &str = "admin";
const USER: &str = "user.json";
/// The file with the credential's id.
const CREDENTIAL: &str = "credential";

/// The longest sleep, because the time may jump.
const SLEEP_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

impl Enrolment {
    pub(super) async fn keep_host_folder(self: Rc<Self>) {
        let Some(directory) = self.folder.0.parent().map(Path::to_owned) else { return };
        if self.is_worker {
            _ = spawn_blocking(move || fs::remove_dir_all(directory.join(FOLDER))).await;
            return;
        }
        let mut records = self.records.watch();
        let mut placement = self.reporter.client().members.watch();
        let mut logged = None;
        loop {
            records.mark_unchanged();
            placement.mark_unchanged();
            let error = self.update_host_folder(directory.clone()).await.err();
            match &error {
                None => {
                    let changed = async {
                        tokio::select! { _ = records.changed() => {}, _ = placement.changed() => {} }
                    };
                    _ = tokio::time::timeout(SLEEP_MAX, changed).await;
                }
                Some(Unavailable(_)) => {}
                Some(cause) => {
                    if error != logged {
                        tracing::warn!(%cause, "cannot keep the folder of this host's administrator");
                    }
                    tokio::time::sleep(SLEEP_MAX).await;
                }
            }
            logged = error;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn update_host_folder(&self, directory: PathBuf) -> Result<(), EnrolError> {
        let (records, authority) = self.authority()?;
        let admins = self.admin_addresses();
        let refresh = {
            let directory = directory.clone();
            let admins = admins.clone();
            let ca = trusted(&records).unwrap_or_default();
            move || refresh(&directory, &admins, &ca)
        };
        let held = spawn_blocking(refresh).await.map_err(io::Error::other)?;
        let known = self.roles.knowledge();
        let view = known.view();
        if !needs_credential(view, held.as_deref(), &authority.fingerprint()) {
            return Ok(());
        }
        let name = host_user_name(view.node);
        let issued = authority.issue_user(&name, Duration::from_secs(LIFETIME_S))?;
        let (secrets, credential) = Secrets::generate(issued)?;
        let number = new_user(&name, credential.clone(), &read_users(view.records))?.number;
        self.roles.propose(add_credential(view, held.as_deref(), credential, number)).await?;
        let user = json!({ "format": 1, "name": name, "admin": admins });
        let write = move || replace(&directory, &user, &secrets);
        Ok(spawn_blocking(write).await.map_err(io::Error::other)??)
    }
}

/// Brings the addresses and the CAs up to date, and returns the id of the folder's credential. The
/// credential stays usable if a file cannot be written, so errors are ignored.
fn refresh(directory: &Path, admins: &[String], ca: &str) -> Option<String> {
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
    fs::read_to_string(folder.join(CREDENTIAL)).ok().filter(|_| is_whole)
}

/// Replaces the whole folder in one step, so that a crash leaves a key that fits its certificate.
fn replace(directory: &Path, user: &Value, secrets: &Secrets) -> io::Result<()> {
    let Secrets { id, token, certificate, key, ca, .. } = secrets;
    let folder = directory.join(FOLDER);
    let draft = directory.join(DRAFT);
    _ = fs::remove_dir_all(&draft);
    DirBuilder::new().mode(0o700).create(&draft)?;
    let files = [
        (USER, &format!("{user:#}\n")),
        ("ca.pem", ca),
        ("user.pem", certificate),
        ("user.key", key),
        ("token", &format!("{token}\n")),
        (CREDENTIAL, id),
    ];
    files
        .iter()
        .try_for_each(|(name, text)| write_privately(&draft.join(name), text.as_bytes()))?;
    // There may be no folder yet, and not every file system can exchange two.
    if renameat_with(CWD, &draft, CWD, &folder, RenameFlags::EXCHANGE).is_err() {
        _ = fs::remove_dir_all(&folder);
        fs::rename(&draft, &folder)?;
    }
    File::open(directory)?.sync_all()?;
    _ = fs::remove_dir_all(&draft);
    Ok(())
}
