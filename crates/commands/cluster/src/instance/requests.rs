//! Lists, creates and deletes Redis instances through the admin port.

use quorate_backup::Fault;
use quorate_cli::request::WithJson;
use quorate_server::RedisOptions;
use quorate_server::redis_api::{self as api, InstanceReply, Listed};

use super::DEFAULT;
use crate::backup::Cluster;

/// Parses the value of `--instance`, which becomes a part of URLs.
pub(crate) fn instance_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_valid = (1..=32).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.into()).ok_or("a name has at most 32 of a-z, 0-9, - and _")
}

impl Cluster {
    /// The named instances.
    pub(crate) fn instances(&self) -> Result<Vec<Listed>, Fault> {
        self.members.ask(api::BACKUP_LIST)
    }

    /// Fails with status 409 if the name belongs to anything but an unfinished load.
    pub(crate) fn check_name_is_free(&self, name: &str) -> Result<(), Fault> {
        let is_taken = |it: &Listed| it.name == name && !it.is_loading();
        if name == DEFAULT || self.instances()?.iter().any(is_taken) {
            return Err(Fault::Refused(409, "an instance with this name exists".into()));
        }
        Ok(())
    }

    /// Deletes what an unfinished load has left under this name, and returns it.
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

    /// Creates an instance that is marked as loading. If the reply is lost, it looks for that.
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
