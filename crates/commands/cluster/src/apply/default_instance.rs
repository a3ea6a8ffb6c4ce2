//! Compares the eviction policy of the Redis instance `default` with the declared one. That instance
//! has no record, so this is a Redis client.

use quorate_cli::admin::user_token;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::resp::Connection;
use quorate_cli::servers::Endpoints;
use quorate_cli::target::Api;

use super::retrying::retry;
use super::{Change, Declaration};
use crate::backup::Cluster;

const SETTING: &str = "maxmemory-policy";
/// The errors that another attempt would get too.
const FINAL: [&str; 5] = ["ERR", "NOAUTH", "WRONGPASS", "NOPERM", "DENIED"];

pub(super) fn compare<'a>(
    file: &'a Declaration,
    cluster: &Cluster,
) -> Result<Option<Change<'a>>, Failure> {
    let Some(policy) = &file.default_policy else { return Ok(None) };
    let servers = cluster.survey.endpoints(Api::Redis)?;
    if call(&servers, &["CONFIG", "GET", SETTING])?.last() == Some(&Some(policy.clone())) {
        return Ok(None);
    }
    let set = move || call(&servers, &["CONFIG", "SET", SETTING, policy]).map(drop);
    Ok(Some(Change::new(format!("redis default: set policy {policy}"), set)))
}

/// A password from the environment is never the first request, because it could choose another instance.
fn call(servers: &Endpoints, words: &[&str]) -> Result<Vec<Option<String>>, Failure> {
    let token = servers.tls.as_ref().and(user_token()).map(str::to_owned);
    let password = token.or_else(|| std::env::var("REDISCLI_AUTH").ok());
    let reply = retry(async |server| {
        let mut connection = Connection::dial(servers, server).await?;
        let mut reply = connection.call(words).await?;
        if let (Err(error), Some(password)) = (&reply, &password)
            && error.starts_with("NOAUTH")
        {
            reply = connection.call(&["AUTH", password]).await?;
            if reply.is_ok() {
                reply = connection.call(words).await?;
            }
        }
        match reply {
            Err(error) if !FINAL.iter().any(|it| error.starts_with(it)) => {
                Err(std::io::Error::other(error))
            }
            reply => Ok(reply),
        }
    });
    let what = "reach the Redis instance default";
    let help = "check `quorate status`, and repeat the command";
    reply.map_err(|error| Failure::new(Kind::Unreachable, what, error, help))?.map_err(|error| {
        Failure::new(Kind::Refused, what, error, "if it has a password, set REDISCLI_AUTH")
    })
}
