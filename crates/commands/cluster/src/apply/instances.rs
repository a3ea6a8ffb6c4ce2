//! Compares the declared Redis instances with the cluster's.

use quorate_backup::Fault;
use quorate_cli::failure::Failure;
use quorate_cli::request::WithJson;
use quorate_cli::target::Survey;
use quorate_cli::terminal::bytes;
use quorate_server::RedisOptions;
use quorate_server::redis_api::{self, InstanceReply, Refused, Wanted};

use super::file::Entry;
use super::{Change, Declaration};
use crate::backup::{Cluster, explain};
use crate::instance::DEFAULT;
use crate::redis;

pub(super) fn compare<'a>(
    file: &'a Declaration,
    cluster: &'a Cluster,
    has_users: bool,
) -> Result<Vec<Change<'a>>, Failure> {
    let failed = |fault| explain("list the Redis instances", fault);
    let existing = if file.instances.is_empty() { Ok(Vec::new()) } else { cluster.instances() };
    let existing = existing.map_err(failed)?;
    let survey = || Survey::take(&cluster.survey.admins());
    let mut changes = Vec::new();
    let mut requests = Vec::new();
    for Entry { name, line, value: wanted } in &file.instances {
        if has_users && wanted.password.is_some() {
            return Err(file.mistake(*line, "users log in with their tokens; leave out `password`"));
        }
        if name != DEFAULT && existing.iter().all(|it| it.name != *name) {
            requests.push(Wanted { name: name.clone(), options: wanted.clone() });
            let create = move || redis::create(survey()?, name, wanted.clone()).map(drop);
            changes.push(Change::new(format!("redis {name}: create"), create));
            continue;
        }
        let found = cluster.members.ask(redis_api::PASSWORD.at(name)).map_err(failed)?;
        let InstanceReply { instance, password } = found;
        let instance = redis::with_live_policy(&cluster.survey, instance);
        let shards = instance.cluster.then_some(instance.shards.len());
        for (key, differs) in [
            ("durability", wanted.durability.is_some_and(|it| it != instance.durability)),
            ("password", wanted.password.is_some() && wanted.password != password),
        ] {
            if differs {
                return Err(
                    file.mistake(*line, format!("`{key}` was fixed when {name} was created"))
                );
            }
        }
        let options = RedisOptions {
            maxmemory: wanted.maxmemory.filter(|it| *it != instance.maxmemory),
            policy: wanted.policy.clone().filter(|it| *it != instance.policy),
            replicas: wanted.replicas.filter(|it| *it != instance.replicas),
            shards: wanted.shards.filter(|it| Some(*it) != shards),
            port: wanted.port.filter(|it| *it != instance.port.unwrap_or(0)),
            ..Default::default()
        };
        let parts = [
            options.maxmemory.map(|it| format!("maxmemory {}", bytes(it))),
            options.policy.as_ref().map(|it| format!("policy {it}")),
            options.replicas.map(|it| format!("replicas {it}")),
            options.shards.map(|it| format!("shards {it}")),
            options.port.map(|it| format!("port {it}")),
        ];
        let text = Vec::from_iter(parts.into_iter().flatten()).join(", ");
        if !text.is_empty() {
            redis::check_data_fits(&cluster.survey, name, &options)
                .map_err(|failure| file.mistake(*line, failure.cause()))?;
            requests.push(Wanted { name: name.clone(), options: options.clone() });
            let set = move || redis::set(&survey()?, name, options, false).map(drop);
            changes.push(Change::new(format!("redis {name}: set {text}"), set));
        }
    }
    if !requests.is_empty() {
        dry_run(file, cluster, &requests)?;
    }
    Ok(changes)
}

/// Asks the cluster whether it would accept all requests, one after the other.
fn dry_run(file: &Declaration, cluster: &Cluster, requests: &Vec<Wanted>) -> Result<(), Failure> {
    match cluster.members.ask(redis_api::TRY.json(requests)) {
        // An older build lacks the dry-run route. It validates each request only when the request is made.
        Ok(None) | Err(Fault::Refused(404, _)) => Ok(()),
        Ok(Some(Refused { name, cause })) => {
            let entry = file.instances.iter().find(|it| it.name == name);
            Err(file.mistake(entry.map_or(1, |it| it.line), cause))
        }
        Err(fault) => Err(explain("check the Redis instances", fault)),
    }
}
