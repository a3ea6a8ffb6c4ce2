//! `quorate recover`: rebuilds a cluster from one member's data after the majority is permanently lost.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::data_dir::{as_owner_of, explain_data_dir};
use quorate_cli::failure::{Done, Failure, Kind, json_paths, print};
use quorate_contracts::{ClusterId, GroupId, NodeId};
use quorate_runtime::catalog::{Backup, Descriptor};
use quorate_server::{CATALOG, LogEnd, RecoverError, Recovery, ServeConfig, Survivor, rejoin};
use serde_json::{Value, json};

use crate::backup::RevisionOptions;
use crate::serve::{invalid_config, read_config};

/// Recover a cluster from one surviving member after permanent loss of quorum. Writes may be lost
#[derive(Args)]
#[command(after_help = "Examples:
  quorate recover --config /etc/quorate/serve.toml                   preview the recovery (dry run)
  quorate recover --config /etc/quorate/serve.toml --give-up 2,3     perform the recovery
  quorate recover --config /etc/quorate/serve.toml --join 5f3a09c1   on each worker, with the new cluster id

Stop the node first. If several members survive, do a dry run on each, and recover the one with the most recent log
(highest term, then highest index). Then add the others back as new members.
Before you recover, check whether a backup has newer data than the surviving member.")]
pub struct Recover {
    /// Configuration file of the surviving member, or of the node that joins it
    #[arg(long, value_name = "FILE")]
    config: PathBuf,

    /// Permanently remove these members (list all but the survivor). Any data stored only on them
    /// is lost
    #[arg(long, value_name = "ID,ID", value_delimiter = ',')]
    give_up: Option<Vec<u64>>,

    /// Make this stopped node a worker of the recovered cluster with this ID. It keeps its chunks
    #[arg(long, value_name = "HEX", conflicts_with = "give_up", value_parser = cluster_id)]
    join: Option<ClusterId>,

    #[command(flatten)]
    revisions: RevisionOptions,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Recover {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let mut config = read_config(&self.config)?;
        let what = format!("recover node {}", config.node.0);
        config.check().map_err(|error| invalid_config(&what, error))?;
        config.take_stored_role();
        as_owner_of(&config.data_dir, || self.recover(&config))
    }

    fn recover(&self, config: &ServeConfig) -> Result<Done, Failure> {
        let explained = |error| explain(config, error);
        if let Some(cluster) = self.join {
            let done = rejoin(config, CATALOG, cluster).map_err(explained)?;
            let node = config.node.0;
            let cluster = format!("{:x}", cluster.0);
            let old_files = json_paths(&done.old_files);
            let value = json!({ "node": node, "new_cluster": cluster, "old_files": old_files });
            print(
                self.json,
                &value,
                &format!("node {node} belongs to cluster {cluster}; start it"),
            );
            return Ok(Done::Yes);
        }
        let survivor = Survivor::open(config, CATALOG).map_err(explained)?;
        let mut plan = Plan::new(&self.config, config, &survivor);
        if let Some(given_up) = &self.give_up {
            let given_up = Vec::from_iter(given_up.iter().copied().map(NodeId));
            plan.done =
                Some(survivor.recover(&given_up, self.revisions.jump()).map_err(explained)?);
        }
        print(self.json, &plan.json(), &plan.in_words());
        Ok(if plan.done.is_some() { Done::Yes } else { Done::No })
    }
}

fn cluster_id(text: &str) -> Result<ClusterId, std::num::ParseIntError> {
    u64::from_str_radix(text, 16).map(ClusterId)
}

/// The planned or completed recovery.
struct Plan<'a> {
    /// The configuration's file.
    file: &'a Path,
    config: &'a ServeConfig,
    cluster: ClusterId,
    others: Vec<(NodeId, String)>,
    log_ends: Vec<LogEnd>,
    done: Option<Recovery>,
}

impl<'a> Plan<'a> {
    fn new(file: &'a Path, config: &'a ServeConfig, survivor: &Survivor) -> Self {
        let others = survivor.members().iter().filter(|(id, _)| **id != config.node);
        Self {
            file,
            config,
            cluster: survivor.cluster(),
            others: others.map(|(id, member)| (*id, member.address.clone())).collect(),
            log_ends: survivor.log_ends(),
            done: None,
        }
    }

    fn other_ids(&self) -> String {
        let ids: Vec<String> = self.others.iter().map(|(id, _)| id.0.to_string()).collect();
        ids.join(",")
    }

    fn in_words(&self) -> String {
        let others: Vec<String> =
            self.others.iter().map(|(id, at)| format!("{} ({at})", id.0)).collect();
        let mut text = format!(
            "node {} of cluster {:x}, in {}\n\nWhat it has:\n",
            self.config.node.0,
            self.cluster.0,
            self.config.data_dir.display()
        );
        for LogEnd { group, term, last } in &self.log_ends {
            let name = name_of(*group);
            text += &format!(
                "  {name:<14} up to entry {} of term {}; has seen term {term}\n",
                last.index, last.term
            );
        }
        match &self.done {
            None => text + &self.warning(&others.join(", ")),
            Some(recovery) => text + &self.next_steps(&others.join(", "), recovery),
        }
    }

    fn warning(&self, others: &str) -> String {
        format!(
            "\nIf you continue:
  - members {others} are given up FOR GOOD. Writes that they acknowledged after these entries ARE LOST; nobody can
    tell how many there are. Writes that were never acknowledged may take effect.
  - node {node} becomes the only member of a cluster with ANOTHER id, which refuses the old members.
  - etcd's revision jumps ahead and its history is compacted, so watchers list again (unless --keep-revisions).
  - zxids jump ahead too. Both continue at this host's time, so its clock must be right.
  - the cluster takes this build's level, so the node cannot go back to an older release.
  - the file system keeps its names, but only the chunks that are stored here, until other nodes join with theirs.
  - the old files stay beside the new ones; this needs free space for a second copy.

Do this only if the other disks are lost for good. If the members can be started, start them instead. If a backup is
newer, restore it.
Nothing was changed. To do it:
  quorate recover --config {config} --give-up {ids}",
            node = self.config.node.0,
            config = self.file.display(),
            ids = self.other_ids(),
        )
    }

    fn next_steps(&self, others: &str, recovery: &Recovery) -> String {
        let files: Vec<String> =
            recovery.old_files.iter().map(|file| file.display().to_string()).collect();
        let cluster = recovery.cluster.0;
        let replace = match self.config.managed {
            true => "quorate invite        on this host, once for each new voter. Run `quorate join TOKEN` on the new host;
                        on a lost member's host, move its directory away first"
                .to_owned(),
            false => format!(
                "quorate node add HOST:PORT            for each new member; prints the next steps there. Move a lost member's
                                        directory away, and make a new one with `quorate format --cluster-id {cluster:x}`"
            ),
        };
        format!(
            "\nDone: node {node} is the only member of cluster {cluster:x}; members {others} are given up.

What to do next:
  quorate serve --config {config}    as the node's user; with the package, `systemctl start quorate`
  quorate recover --config FILE --join {cluster:x}    on each stopped worker, which keeps its chunks; then start it
  {replace}
  rm -r {files}    the old files, once everything works",
            node = self.config.node.0,
            config = self.file.display(),
            files = files.join(" "),
        )
    }

    fn json(&self) -> Value {
        let group = |standing: &LogEnd| {
            json!({
                "group": standing.group.0,
                "name": name_of(standing.group),
                "term": standing.term.0,
                "last": standing.last.to_string(),
            })
        };
        let others: Vec<Value> =
            self.others.iter().map(|(id, at)| json!({"id": id, "member": at})).collect();
        json!({
            "node": self.config.node,
            "cluster": format!("{:x}", self.cluster.0),
            "groups": self.log_ends.iter().map(group).collect::<Vec<_>>(),
            "others": others,
            "done": self.done.is_some(),
            "new_cluster": self.done.as_ref().map(|done| format!("{:x}", done.cluster.0)),
            "old_files": self.done.as_ref().map(|done| json_paths(&done.old_files)),
        })
    }
}

fn name_of(group: GroupId) -> String {
    match group {
        GroupId::SYSTEM => "system".to_owned(),
        GroupId::COORDINATION => "coordination".to_owned(),
        GroupId::KEY_VALUE => "key/value".to_owned(),
        quorate_runtime::cluster::views::GROUP => "views".to_owned(),
        quorate_server::GUESTS_GROUP => "guests".to_owned(),
        other => {
            let has = |it: &&Descriptor| matches!(it.backup, Backup::Group(own, _) if own == other);
            CATALOG.services().find(has).map_or_else(|| other.to_string(), |it| it.name.into())
        }
    }
}

fn explain(config: &ServeConfig, error: RecoverError) -> Failure {
    let what = format!("recover node {}", config.node.0);
    let (kind, help) = match error {
        RecoverError::DataDir(error) => return explain_data_dir(&what, error),
        RecoverError::OtherMembers { .. } => (
            Kind::Usage,
            "--give-up must name exactly the other members; they are then removed permanently",
        ),
        RecoverError::Worker => (
            Kind::Usage,
            "recover a voter or learner first, then run this command with --join and the new cluster id",
        ),
        RecoverError::Unrelated { .. } => (
            Kind::Refused,
            "nothing was changed: that cluster would delete this node's chunks. Use the id that `quorate recover` has printed; a restored cluster needs newly formatted workers",
        ),
        RecoverError::Answers { .. } => (
            Kind::Refused,
            "a cluster whose members run needs no recovery: see `quorate status`; to recover it anyway, stop it first",
        ),
        RecoverError::Offline(_) | RecoverError::Io { .. } => (
            Kind::Data,
            "the directory was not changed; is there free space for a second copy? `quorate log verify` shows damage",
        ),
    };
    Failure::new(kind, what, error, help)
}
