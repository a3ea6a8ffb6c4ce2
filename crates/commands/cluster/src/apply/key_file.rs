//! A cluster from `quorate up` has no users, and checks only S3's keys. Those are in a file, which the
//! nodes read again when it changes.

use std::path::Path;

use quorate_cli::data_dir::unwritable;
use quorate_cli::failure::Failure;
use quorate_runtime::cluster::users::{ADMIN, Grant};
use quorate_runtime::disk::write_privately;

use super::file::{Entry, User};
use super::{Change, Declaration};

fn word(line: &str, at: usize) -> Option<&str> {
    if line.trim_start().starts_with('#') {
        return None;
    }
    line.split_whitespace().nth(at)
}

/// Returns the key file's lines for a user. A key without scopes allows everything.
fn lines_of(name: &str, User { grants, keys, .. }: &User) -> Result<Vec<String>, &'static str> {
    let has_all = grants.iter().any(|it| it.name == ADMIN || it.to_string() == "s3");
    let scopes = grants.iter().filter(|it| it.service() == "s3" && !has_all);
    let scopes = Vec::from_iter(scopes.map(Grant::to_string));
    let is_usable = has_all || !scopes.is_empty() && !scopes.concat().contains(char::is_whitespace);
    if !keys.is_empty() && !is_usable {
        return Err("a user with keys needs a grant for s3, without spaces");
    }
    let line =
        |(id, secret)| format!("{id} {secret} {name} {}", scopes.join(" ")).trim_end().into();
    Ok(keys.iter().map(line).collect())
}

pub(super) fn compare<'a>(
    file: &'a Declaration,
    directory: &Path,
) -> Result<Vec<Change<'a>>, Failure> {
    let mut changes = Vec::new();
    let Some(first) = file.users.first() else { return Ok(changes) };
    let path = directory.join("s3.keys");
    let text = quorate_bulk::text::read(&path).map_err(|_| {
        let cause =
            "users need an administrator's folder or the directory of `quorate up` in --cluster";
        file.mistake(first.line, cause)
    })?;
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    for Entry { name, line, value } in &file.users {
        let wanted = lines_of(name, value).map_err(|cause| file.mistake(*line, cause))?;
        // The first key is the one in `s3.env`, and must be kept.
        let own = lines.first().and_then(|it| word(it, 0)).unwrap_or_default().to_owned();
        let is_users = |it: &mut String| word(it, 2) == Some(name) && word(it, 0) != Some(&own);
        let found = Vec::from_iter(lines.extract_if(.., is_users));
        if let Some(id) =
            lines.iter().filter_map(|it| word(it, 0)).find(|id| value.keys.contains_key(*id))
        {
            return Err(
                file.mistake(*line, format!("the key {id} is in use; remove it from s3.keys"))
            );
        }
        lines.extend(wanted.iter().cloned());
        if found != wanted {
            let ids = Vec::from_iter(value.keys.keys().cloned()).join(", ");
            let text = lines.join("\n") + "\n";
            let path = path.clone();
            changes.push(Change::new(format!("user {name}: set the keys [{ids}]"), move || {
                write_privately(&path, text.as_bytes()).map_err(|error| unwritable(&path, error))
            }));
        }
    }
    Ok(changes)
}
