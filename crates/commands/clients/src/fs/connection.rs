//! Connection setup and error reporting for the file system commands.

use std::time::Duration;

use quorate_cli::admin::{self, Address};
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::servers::{Endpoints, host_and_port, listed_address, next_step, usual_addresses};
use quorate_cli::target::{Api, Survey, service_variable};
use quorate_cli::terminal::printable;
use quorate_client::files::{Error, Files, Options};
use quorate_client::is_distrust;

use super::rewind::LOST_VERSIONS;

const SERVERS: &str = "QUORATE_FILES";
const TOKEN: &str = "QUORATE_FILES_TOKEN";

/// Returns a client for these nodes. If the list is empty, the nodes are taken from the environment,
/// from `--cluster`, or from the local cluster.
pub(crate) fn client(
    servers: &[String],
    tls: bool,
    timeout_s: Option<u64>,
) -> Result<Files, Failure> {
    let Endpoints { mut addresses, tls } = endpoints(servers, tls)?;
    addresses.retain(|server| !server.is_empty());
    let usual = Options::default();
    let timeout = timeout_s.map_or(usual.timeout, Duration::from_secs);
    let servers: Vec<String> = addresses.iter().map(|server| host_and_port(server)).collect();
    let token =
        tls.as_ref().and(admin::user_token()).map(str::to_owned).or_else(|| variable(TOKEN));
    let mut options = Options { tls, timeout, token, ..usual };
    // An error can be ignored here, because the command's main request will report the same
    // problem.
    if (options.token.is_some() || options.tls.is_some())
        && let Ok(user) = Files::new(&servers, options.clone()).authenticated_user()
    {
        options.user = user;
    }
    Ok(Files::new(&servers, options))
}

/// Like [`client`], but if no file system is configured, connects to the cluster with the given admin ports.
pub(crate) fn client_beside(admins: &[Address]) -> Result<Files, Failure> {
    if admins.is_empty() || service_variable(SERVERS).is_some() {
        return client(&[], false, None);
    }
    let found = <Survey>::take(admins)?.endpoints(Api::WebHdfs)?;
    client(&found.addresses, found.tls.is_some(), None)
}

fn endpoints(given: &[String], tls: bool) -> Result<Endpoints, Failure> {
    match service_variable(SERVERS) {
        Some(list) if given.is_empty() => {
            Endpoints::find(Api::WebHdfs, &parse_variable(&list)?, tls)
        }
        _ => Endpoints::find(Api::WebHdfs, given, tls),
    }
}

fn parse_variable(list: &str) -> Result<Vec<String>, Failure> {
    list.split(',').map(listed_address).collect::<Result<_, _>>().map_err(|cause| {
        let usual = usual_addresses(Api::WebHdfs).join(",");
        let help = format!("set {SERVERS} to the WebHDFS ports, such as {usual}");
        Failure::new(Kind::Usage, format!("use {SERVERS}={list}"), cause, help)
    })
}

fn variable(name: &str) -> Option<String> {
    Some(std::env::var(name).ok()?.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Converts a file system error to a failure with an exit code and advice for the user. `what` is
/// the action that failed, and is printed after "cannot".
pub(crate) fn failure(what: &str, error: &Error) -> Failure {
    let if_down = "start a cluster with `quorate up`, or name one with --cluster";
    let (kind, help) = match error {
        Error::Refused { exception, .. } => (Kind::Refused, after_refusal(exception)),
        Error::Unreachable(cause) => (Kind::Unreachable, next_step(is_distrust(cause), if_down)),
        Error::Unknown(_) => {
            (Kind::Unknown, "when `quorate status` shows a leader, check with `quorate fs stat`")
        }
        Error::Local(_) => (Kind::Data, "check the local path, its permissions and the free space"),
    };
    Failure::new(kind, what, printable(error.to_string()), help)
}

fn after_refusal(exception: &str) -> &'static str {
    match exception {
        "FileNotFoundException" => {
            "`quorate fs ls` lists files, and `quorate fs trash` lists deleted ones"
        }
        "FileAlreadyExistsException" => {
            "choose another name; put, get, cp and mv overwrite files with --force"
        }
        "PathIsNotEmptyDirectoryException" => {
            "`quorate fs rm -r` removes a directory with its contents"
        }
        "AccessControlException" => "`quorate fs ls` shows owners and permissions",
        "SecurityException" => "set QUORATE_FILES_TOKEN to a token that the cluster accepts",
        "NSQuotaExceededException" | "DSQuotaExceededException" => {
            "remove files, or raise the limit with `quorate fs quota`"
        }
        "IllegalArgumentException" | "InvalidPathException" => {
            "correct or rename what is named above; `quorate fs help` describes each command"
        }
        LOST_VERSIONS => {
            "all other keys can be rewound. Restore these from a backup, choose another time, or pass \
             --accept-lost-versions, which gives each an older version or hides it"
        }
        "IOException" => "`quorate fs health` shows the chunkservers and their disks",
        _ => "`quorate fs help` describes each command",
    }
}
