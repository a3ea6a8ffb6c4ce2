//! The access key of a local cluster, and `s3.env`, which gives it to clients.

use std::io;
use std::path::{Path, PathBuf};

use quorate_cli::cluster::NodeEntry;
use quorate_cli::data_dir::random_id;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_runtime::disk::write_privately;
use quorate_server::ServeConfig;

use super::announce::quoted;

pub(crate) fn environment_file(directory: &Path) -> PathBuf {
    directory.join("s3.env")
}

/// Returns the file of access keys, which is made at the first start unless `base` names one.
/// Writes its first key to `s3.env`.
pub(super) fn prepare(
    directory: &Path,
    base: &ServeConfig,
    first: &NodeEntry,
) -> Result<PathBuf, Failure> {
    let what = "prepare the access key of S3";
    let files = &base.services.files;
    let failed =
        |error: io::Error| Failure::new(Kind::Data, what, error, "is the directory writable?");
    let keys = files.s3.keys.clone().unwrap_or_else(|| directory.join("s3.keys"));
    let is_own = files.s3.keys.is_none();
    if is_own && !keys.try_exists().map_err(failed)? {
        if environment_file(directory).exists() {
            print_message(&format!("{} is missing, so S3 gets a new key", keys.display()));
        }
        let [id, high, low] = [random_id(what)?, random_id(what)?, random_id(what)?];
        let line = format!("QUOR{id:016X} {high:016x}{low:016x} quorate\n");
        write_privately(&keys, line.as_bytes()).map_err(failed)?;
    }
    let text = quorate_bulk::text::read(&keys).map_err(failed)?;
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut words = lines.flat_map(str::split_whitespace).map(str::to_owned);
    if is_own && words.clone().nth(1).is_none() {
        let cause = format!("{} holds no key", keys.display());
        let help =
            "write the clients' key into it as `ID SECRET quorate`, or delete it to get a new key";
        return Err(Failure::new(Kind::Data, what, cause, help));
    }
    let scheme = if files.tls.is_some() { "https" } else { "http" };
    let variables = [
        ("AWS_ACCESS_KEY_ID", words.next()),
        ("AWS_SECRET_ACCESS_KEY", words.next()),
        ("AWS_REGION", Some(files.s3.region.clone())),
        ("AWS_DEFAULT_REGION", Some(files.s3.region.clone())),
        ("AWS_ENDPOINT_URL", first.s3.map(|address| format!("{scheme}://{address}"))),
    ];
    let export = |(name, value): (_, Option<String>)| {
        Some(format!("export {name}={}\n", quoted(value?.as_ref())))
    };
    let exports: String = variables.into_iter().filter_map(export).collect();
    write_privately(&environment_file(directory), exports.as_bytes()).map_err(failed).map(|()| keys)
}
