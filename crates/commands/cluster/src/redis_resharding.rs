//! `quorate redis set --shards`: reads the number of shards, and follows the change.

use std::time::{Duration, Instant};

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_server::RedisInstance;
use quorate_server::redis_api as api;

use crate::redis::{Cluster, ask, data_of};

const POLL_EVERY: Duration = Duration::from_millis(100);
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// The change counts as finished only after this many answers that do not mention it, because a lagging voter
/// may not know of it yet.
const ABSENCES_MAX: u32 = 10;
/// The command gives up after the cluster has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Reads a number of shards. The word `none` gives 0.
pub(crate) fn parse_shards(text: &str) -> Result<usize, &'static str> {
    let count = text.parse().ok().filter(|count| *count > 0);
    count
        .or(text.eq_ignore_ascii_case("none").then_some(0))
        .ok_or("expected a number from 1, or `none`")
}

/// Waits until the change that `begun` describes has ended, and returns the instance.
pub(crate) fn follow(cluster: &Cluster, begun: &RedisInstance) -> Result<RedisInstance, Failure> {
    let name = &begun.name;
    let what = format!("change the shards of {name}");
    let mut heard_at = Instant::now();
    let mut shown_at = Instant::now();
    let mut absences = 0;
    let mut newer = None;
    loop {
        std::thread::sleep(POLL_EVERY);
        let cluster = newer.as_ref().unwrap_or(cluster);
        let all = match ask(cluster, &what, api::LIST) {
            Ok(all) => all,
            Err(_) if heard_at.elapsed() < SILENCE_MAX => {
                // Another voter may answer.
                newer = Cluster::take(&cluster.admins()).ok().or(newer);
                continue;
            }
            Err(failure) => {
                let help =
                    "the change goes on without this command; repeat it to follow the change";
                return Err(Failure::new(Kind::Unknown, what, failure.cause(), help));
            }
        };
        heard_at = Instant::now();
        let found = all.into_iter().find(|it| it.name == *name);
        match found {
            Some(instance) if instance.switches > begun.switches => return Ok(instance),
            Some(instance) if instance.change.is_some() => {
                absences = 0;
                if shown_at.elapsed() >= PROGRESS_EVERY {
                    shown_at = Instant::now();
                    print_message(&progress(cluster, &instance));
                }
            }
            _ if absences < ABSENCES_MAX => absences += 1,
            ended => {
                let cause = ended
                    .and_then(|it| it.failure)
                    .unwrap_or_else(|| "the change was cancelled".into());
                return Err(Failure::new(
                    Kind::Refused,
                    what,
                    cause,
                    "the instance has kept its shards and its keys",
                ));
            }
        }
    }
}

fn progress(cluster: &Cluster, instance: &RedisInstance) -> String {
    let latest = Cluster::take(&cluster.admins());
    let nodes = || latest.as_ref().unwrap_or(cluster).nodes();
    let keys = |chain: &String| {
        let replicas = nodes().flat_map(|node| &node.services.redis.instances);
        replicas.filter(|it| it.chain == *chain).map(|it| it.keys).max().unwrap_or(0)
    };
    let old = instance
        .shards
        .iter()
        .filter_map(|it| data_of(latest.as_ref().unwrap_or(cluster), &it.chain));
    let old: usize = old.map(|(keys, _)| keys).sum();
    let new: usize = instance.change.iter().flat_map(|change| &change.chains).map(keys).sum();
    let retry =
        instance.failure.as_ref().map(|cause| format!("; it has started again, because {cause}"));
    format!(
        "{}: the new shards have {} of {old} keys{}",
        instance.name,
        new.min(old),
        retry.unwrap_or_default()
    )
}
