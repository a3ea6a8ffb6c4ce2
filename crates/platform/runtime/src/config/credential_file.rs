//! Loads a file of tokens or access keys into a table of [`Users`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate_roster::users::{Credential, Grant, User, Users};

use crate::config::ConfigError;
use crate::disk::is_shortage;
use crate::os::{Stamp, stamp};
use crate::threads::sync::lock;

/// Turns the words of a line into a user. An error never quotes them, since they may hold a secret.
type ParseLine = fn(&[&str]) -> Result<User, String>;

/// A file with one credential on each line. Removing a line revokes it without a restart.
#[derive(Debug)]
pub struct CredentialFile {
    path: PathBuf,
    parse: ParseLine,
    loaded: Mutex<(Option<Stamp>, Arc<Users>)>,
}

/// The user that a line of a file describes.
pub fn listed_user(name: &str, grants: Vec<Grant>, credential: Credential) -> User {
    let grants = grants.into_iter().collect();
    User { name: name.into(), number: 0, grants, credentials: vec![credential], ..User::default() }
}

/// Reads a file's text. An error names the line.
pub fn parse_credentials(text: &str, parse: ParseLine) -> Result<Users, String> {
    let mut access_keys = std::collections::BTreeSet::new();
    let lines = (1..).zip(text.lines().map(str::trim));
    let users = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let users = users.map(|(number, line)| {
        let user = parse(&Vec::from_iter(line.split_whitespace()));
        let user = user.map_err(|cause| format!("line {number}: {cause}"))?;
        let mut keys = user.credentials.iter().map(|it| &it.access_key).filter(|it| !it.is_empty());
        match keys.all(|key| access_keys.insert(key.clone())) {
            true => Ok(user),
            false => Err(format!("line {number} repeats an id")),
        }
    });
    users.collect()
}

fn read(path: &Path, parse: ParseLine) -> Result<Users, ConfigError> {
    let unreadable = |error: io::Error| ConfigError::Unreadable { path: path.into(), error };
    let text = quorate_bulk::text::read(path).map_err(unreadable)?;
    parse_credentials(&text, parse)
        .map_err(|cause| ConfigError::Invalid(format!("{}, {cause}", path.display())))
}

impl CredentialFile {
    /// Reads the file.
    pub fn open(path: &Path, parse: ParseLine) -> Result<Self, ConfigError> {
        let loaded = Mutex::new((stamp(path), Arc::new(read(path, parse)?)));
        Ok(Self { path: path.into(), parse, loaded })
    }

    /// Names the file and the access keys in it, if it has credentials for this name.
    pub(crate) fn describe(&self, name: &str) -> Option<String> {
        let users = self.current();
        users.by_name(name)?;
        let ids = users.access_keys_of(name);
        let what = if ids.is_empty() { "a token".into() } else { ids.join(", ") };
        Some(format!("{what} in the file {}", self.path.display()))
    }

    /// The users in the file. If the file becomes invalid, the users from its last valid version stay in
    /// effect.
    pub fn current(&self) -> Arc<Users> {
        let mut loaded = lock(&self.loaded);
        let now = stamp(&self.path);
        if now != loaded.0 {
            loaded.0 = now;
            match read(&self.path, self.parse) {
                Ok(users) => {
                    tracing::info!(file = %self.path.display(), "read the changed credentials");
                    loaded.1 = Arc::new(users);
                }
                // The shortage is temporary, so let the next request try again.
                Err(ConfigError::Unreadable { error, .. }) if is_shortage(&error) => {
                    loaded.0 = None
                }
                Err(error) => {
                    tracing::error!(%error, "cannot read the changed credentials; the old ones stay valid");
                }
            }
        }
        loaded.1.clone()
    }
}
