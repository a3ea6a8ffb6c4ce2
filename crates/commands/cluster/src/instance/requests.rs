//! Lists, creates and deletes Redis instances through the admin port.

use quorate_backup::Fault;
use quorate_cli::request::WithJson;
use quorate_server::RedisOptions;
use quorate_server::redis_api::{self as api, InstanceReply, Listed};

use super::{DEFAULT, Origin};
use crate::backup::Cluster;

/// Parses the value of `--instance`, which becomes a part of URLs.
pub(crate) fn instance_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_valid = (1..=32).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.into()).ok_or("a name has at most 32 of a-z, 0-9, - and _")
}

impl Cluster {
    /// The instances that have their own chains. `default` is not included until it has been resharded.
    pub(crate) fn instances(&self) -> Result<Vec<Listed>, Fault> {
        self.members.ask(api::BACKUP_LIST)
    }

    pub(crate) fn has_default_moved(&self) -> Result<bool, Fault> {
        Ok(self.instances()?.iter().any(|it| it.name == DEFAULT))
    }

    /// Fails with status 409 if the name is in use, unless an unfinished load uses it. A restore may also use
    /// `default` while that instance is empty and still on its original chain.
    pub(crate) fn check_name_is_free(&self, name: &str, origin: Origin) -> Result<(), Fault> {
        let is_taken = |it: &Listed| it.name == name && !it.is_loading();
        let has_keys = self.survey.nodes().any(|node| node.services.redis.keys > 0);
        let is_in_use = name == DEFAULT && (origin != Origin::Backup || has_keys);
        if is_in_use || self.instances()?.iter().any(is_taken) {
            return Err(Fault::Refused(409, "an instance with this name exists".into()));
        }
        Ok(())
    }

    /// Deletes the instance that an unfinished load has left under this name, and returns its description.
    pub(super) fn delete_unfinished(&self, name: &str) -> Result<Option<Listed>, Fault> {
        let found = self.instances()?.into_iter().find(|it| it.name == name && it.is_loading());
        let Some(instance) = found else { return Ok(None) };
        let is_gone = || self.instances().is_ok_and(|all| all.iter().all(|it| it.name != name));
        match self.members.ask(api::DELETE.query(api::KEEP_GRANTS).at(name)) {
            Ok(_) | Err(Fault::Refused(404, _)) => Ok(Some(instance)),
            Err(Fault::Unknown(_)) if is_gone() => Ok(Some(instance)),
            Err(fault) => Err(fault),
        }
    }

    /// Moves `default` to new chains with these options, which mark it as loading. The move may already have
    /// happened.
    pub(super) fn move_default(&self, options: &RedisOptions) -> Result<InstanceReply, Fault> {
        let shards = Some(options.shards.unwrap_or(0));
        let options = RedisOptions { shards, durability: None, ..options.clone() };
        self.members.ask(api::CHANGE.at(DEFAULT).query(api::FORCE).json(&options))
    }

    /// Creates an instance that is marked as loading. If the reply is lost, checks whether the instance was
    /// created.
    pub(super) fn create_instance(
        &self,
        name: &str,
        options: &RedisOptions,
    ) -> Result<InstanceReply, Fault> {
        match self.members.ask(api::CREATE.at(name).json(options)) {
            Err(unknown @ Fault::Unknown(_)) => {
                let found = self.members.ask(api::PASSWORD.at(name)).ok();
                found.filter(|it| it.instance.loading).ok_or(unknown)
            }
            created => created,
        }
    }
}
