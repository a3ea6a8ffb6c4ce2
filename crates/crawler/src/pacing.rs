//! When the workers may send a request. The times are shared, in microseconds since 1970.
//!
//! | znode | content |
//! | --- | --- |
//! | `hosts/HASH` | when the host may get its next request under the rate limit |
//! | `pauses/HASH` | the end of the pause that a server has asked for |

use std::time::{Duration, SystemTime};

use quorate_client::{Failure, Multi};
use url::Url;

use crate::znodes::Znodes;

/// Reserves the next time slot for a request to the URL's host, and sleeps until that slot begins.
pub(crate) async fn wait_for_turn(
    znodes: &Znodes,
    url: &Url,
    interval: Duration,
) -> Result<(), Failure> {
    let path = znodes.hashed("hosts", url.host_str().unwrap_or_default());
    let next = update(znodes, &path, |turn| turn.max(now()) + interval).await?;
    tokio::time::sleep((next - interval).saturating_sub(now())).await;
    Ok(())
}

/// Stops all requests to the URL's server for a time.
pub(crate) async fn pause(znodes: &Znodes, url: &Url, time: Duration) -> Result<(), Failure> {
    let end = now() + time;
    update(znodes, &znodes.hashed("pauses", url.authority()), |old| old.max(end)).await.map(drop)
}

/// How much longer the URL's server is paused.
pub(crate) async fn paused(znodes: &Znodes, url: &Url) -> Result<Duration, Failure> {
    let (end, _) = read(znodes, &znodes.hashed("pauses", url.authority())).await?;
    Ok(end.saturating_sub(now()))
}

/// Changes a time atomically, and returns the new one.
async fn update(
    znodes: &Znodes,
    path: &str,
    change: impl Fn(Duration) -> Duration,
) -> Result<Duration, Failure> {
    loop {
        let (old, version) = read(znodes, path).await?;
        let new = change(old);
        let text = new.as_micros().to_string();
        let write = || match version {
            Some(version) => Multi::new().set_data(path, text.as_bytes(), version),
            None => znodes.create(Multi::new(), path, text.as_bytes()),
        };
        if znodes.commit(write).await? {
            return Ok(new);
        }
    }
}

async fn read(znodes: &Znodes, path: &str) -> Result<(Duration, Option<i32>), Failure> {
    let (data, version) = znodes.read(path).await?.unzip();
    let micros = data.and_then(|data| str::from_utf8(&data).ok()?.parse().ok());
    Ok((Duration::from_micros(micros.unwrap_or(0)), version))
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
