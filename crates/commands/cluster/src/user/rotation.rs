//! The steps of `quorate user rotate` that follow once the new credentials are on disk. Only they
//! end older ones.

use std::path::Path;

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::user_folder::UserFolder;
use quorate_runtime::cluster::users::digest;
use serde_json::{Value, json};

use super::connection::Connection;
use super::{Described, Issue, Output, change};

/// The digest of the token in a user's folder, which shows that this credential has reached a disk.
/// Older builds are not told, since some refuse the field.
pub(super) fn held_token(cluster: &Connection, path: &Path, name: &str) -> Option<String> {
    let (_, token) = UserFolder::open(path, name).ok()?;
    cluster.confirms_rotations.then(|| digest(token.as_bytes()))
}

/// Adds a [`held_token`] to a request's body.
pub(super) fn with_token(mut body: Value, held: Option<&str>) -> Value {
    if let Some(held) = held {
        body["token_sha256"] = held.into();
    }
    body
}

/// Says that the credential `id` is on disk. If no answer comes, the old and the new one both work,
/// as was asked for. That is no failure, which would invite a further rotation.
pub(super) fn confirm(
    cluster: &Connection,
    name: &str,
    id: &str,
    held: Option<&str>,
) -> Result<Option<Described>, Failure> {
    let what = format!("confirm the new credentials of {name}");
    let request = format!("POST /users/{name}/rotated");
    let attempt = || change(cluster, &what, &request, with_token(json!({ "id": id }), held));
    match attempt().or_else(|_| attempt()) {
        Ok(changed) => Ok(changed.user),
        Err(failure) if failure.kind() == Kind::Refused => Err(failure),
        Err(failure) => {
            print_message(&format!(
                "warning: the old and the new credentials work, but the cluster may not know that \
                 the folder is written ({}). Name the folder with --to when you run --finish",
                failure.cause()
            ));
            Ok(None)
        }
    }
}

/// Ends all credentials but the one that has just been written.
pub(super) fn end_others(cluster: &Connection, name: &str, id: &str) -> Result<Described, Failure> {
    keep(cluster, name, json!({ "id": id })).map_err(|failure| {
        if failure.kind() == Kind::Refused {
            return failure;
        }
        let help = "the folder has the new ones; repeat the command with --finish";
        Failure::new(Kind::Unknown, ending(name), failure.cause(), help)
    })
}

fn ending(name: &str) -> String {
    format!("end the old credentials of {name}")
}

fn keep(cluster: &Connection, name: &str, body: Value) -> Result<Described, Failure> {
    let changed = change(cluster, &ending(name), &format!("POST /users/{name}/keep"), body)?;
    Ok(changed.user.unwrap_or_default())
}

impl Issue {
    /// Ends all credentials but the newest.
    pub(super) fn finish(&self, cluster: &Connection) -> Output {
        let name = &self.name;
        let path = self.to.as_deref().or(self.own_folder(cluster)).unwrap_or(Path::new(name));
        let held = held_token(cluster, path, name);
        let user = keep(cluster, name, with_token(json!({}), held.as_deref()))?;
        Ok((json!(user), format!("only the newest credentials of {name} are valid")))
    }
}
