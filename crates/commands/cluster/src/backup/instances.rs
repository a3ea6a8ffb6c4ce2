//! Restores the named Redis instances.
//!
//! The part `redis/NAME` describes an instance in JSON, and `redis/NAME/SHARD` is the snapshot of
//! one of its shards. A backup has all parts of an instance, or none. A shard whose snapshot is
//! damaged comes back empty.

use quorate_backup::Fault;
use quorate_backup::INSTANCE_PREFIX as PREFIX;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_redis::Store;
use quorate_server::RedisOptions;
use quorate_server::redis_api::Listed;

use super::options::{not_in_backup, unreadable};
use super::restore::{Report, Restoring};
use super::saved::state_of;
use crate::instance::{DEFAULT, Input, Load, Loaded, Origin, Size, Visitor, instance_name};

impl Restoring {
    /// Restores every instance that the cluster lacks.
    pub(super) fn restore_instances(&self, report: &mut Report) {
        let names = self.manifest.parts.iter().filter_map(|part| part.name.strip_prefix(PREFIX));
        let names = Vec::from_iter(names.filter(|name| !name.contains('/')));
        for name in &names {
            if let Err(Fault::Refused(409, cause)) =
                self.cluster.check_name_is_free(name, Origin::Backup)
            {
                if *name == DEFAULT && self.cluster.has_default_moved().is_ok_and(|it| !it) {
                    let help = "restore it with `--instance default --as NAME`";
                    report.left_out.push(format!("{PREFIX}{name}: it has keys already; {help}"));
                } else {
                    print_message(&format!("{PREFIX}{name}: {cause}"));
                }
                continue;
            }
            match self.load_instance(name, name, &Size::default()) {
                Ok(loaded) => report.add_instance(loaded),
                Err(failure) => {
                    report.left_out.push(format!("{PREFIX}{name}: {}", failure.cause()))
                }
            }
        }
        if !names.is_empty() {
            report.restored.push(("instance", report.instances.len() as u64));
        }
    }

    pub(super) fn restore_instance(
        &self,
        from: &str,
        to: &str,
        size: &Size,
    ) -> Result<Report, Failure> {
        let usage = |cause| {
            Failure::new(
                Kind::Usage,
                format!("restore the Redis instance {to}"),
                cause,
                "give a new name with --as",
            )
        };
        if instance_name(to).map_err(usage)? == DEFAULT {
            return Err(usage("the default instance is restored only with a whole cluster"));
        }
        let mut report = Report { restored: vec![("instance", 1)], ..Report::default() };
        report.add_instance(self.load_instance(from, to, size)?);
        Ok(report)
    }

    fn load_instance(&self, from: &str, to: &str, size: &Size) -> Result<Loaded, Failure> {
        let is_first_chain =
            from == DEFAULT && self.manifest.part(&format!("{PREFIX}{from}")).is_none();
        let (mut options, parts) = if is_first_chain {
            (RedisOptions::default(), vec!["redis".to_owned()])
        } else {
            let Listed { options, shards, .. } = self.saved_instance(from)?;
            (options, Vec::from_iter((0..shards).map(|shard| format!("{PREFIX}{from}/{shard}"))))
        };
        size.apply(&mut options);
        if from != to {
            options.password = None;
            options.port = None;
        }
        let (parts, damaged) = self.split_off_damaged(parts)?;
        let store_of = |part: &str| state_of::<Store>(&self.repository, &self.manifest, part);
        // All shards have the same settings and users.
        let first = store_of(&parts[0])?;
        let mut settings = first.keyspace().changed_settings();
        let mut users = first.keyspace().changed_users();
        // A client may have replaced the operator's policy.
        if first.keyspace().policy_version() > 0 {
            options.policy = first.keyspace().setting("maxmemory-policy");
        }
        // A named instance has its own login, so drop the password and user of the default instance.
        if from == DEFAULT && to != DEFAULT {
            settings.retain(|(name, _)| *name != "requirepass");
            users.retain(|(name, _)| name != DEFAULT);
        }
        // These have no effect, and an instance with the durability `memory` refuses them.
        settings.retain(|(name, _)| !["appendonly", "save"].contains(name));
        // A `maxmemory` that a client has set applies to each shard. If the instance is restored with another
        // size, that limit would cause evictions.
        if is_first_chain || size.is_given() {
            settings.retain(|(name, _)| *name != "maxmemory");
        }
        let mut inputs = vec![Input::of_keyspace(parts[0].clone(), first.keyspace())];
        for part in &parts[1..] {
            let read =
                move |visit: &mut Visitor| store_of(part)?.keyspace().records().try_for_each(visit);
            inputs.push(Input { name: part.clone(), read: Box::new(read) });
        }
        let origin = Origin::Backup;
        let is_memory_given = size.maxmemory.is_some();
        let load = Load { name: to, options, is_memory_given, inputs, origin, settings, users };
        let mut loaded = load.run(&self.cluster)?;
        loaded.left_out.extend(damaged);
        Ok(loaded)
    }

    /// Returns the shards to load (at least one), and a report line for each damaged shard.
    fn split_off_damaged(
        &self,
        shards: Vec<String>,
    ) -> Result<(Vec<String>, Vec<String>), Failure> {
        let mut readable = Vec::new();
        let mut damaged = Vec::new();
        for shard in &shards {
            let is_only_one = damaged.len() + 1 == shards.len();
            match (!is_only_one).then(|| state_of::<Store>(&self.repository, &self.manifest, shard))
            {
                None | Some(Ok(_)) => readable.push(shard.clone()),
                Some(Err(it)) if it.kind() == Kind::Data => {
                    damaged.push(format!("{shard}: {}", it.cause()))
                }
                Some(Err(failure)) => return Err(failure),
            }
        }
        Ok((readable, damaged))
    }

    fn saved_instance(&self, name: &str) -> Result<Listed, Failure> {
        let part =
            self.manifest.part(&format!("{PREFIX}{name}")).ok_or_else(|| not_in_backup(name))?;
        let json =
            self.repository.joined(&part.pieces).and_then(|it| Ok(serde_json::from_slice(&it)?));
        let listed: Listed = json.map_err(unreadable)?;
        let empty = || unreadable(std::io::Error::other("the Redis instance has no shards"));
        (listed.shards > 0).then_some(listed).ok_or_else(empty)
    }
}

impl Report {
    fn add_instance(&mut self, mut loaded: Loaded) {
        self.left_out.append(&mut loaded.left_out);
        self.instances.push(loaded);
    }
}
