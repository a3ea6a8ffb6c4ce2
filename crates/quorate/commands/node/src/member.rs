//! `quorate member`: lists and changes the members. All services share one member list. The command uses etcd's Cluster
//! API, so it also works with etcd.

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_cli::admin::text_of;
use quorate_cli::failure::{Done, Failure, Kind, say, tell};
use quorate_cli::operate::Subject;
use quorate_cli_kv::Reach;
use quorate_client::kv::{Kv as Client, KvError};
use quorate_etcd::Refusal;
use quorate_etcd::messages::etcdserverpb as pb;
use serde_json::{Value, json};

/// List, add and remove members of a running cluster
#[derive(Args)]
#[command(after_help = "Examples:
  quorate member list
  quorate member add 10.0.0.4:7400              votes once it has caught up
  quorate member add --learner 10.0.0.4:7400    replicates data but does not vote until promoted
  quorate member promote 4                      a learner or a worker becomes a voter
  quorate member demote 3                       a voter or a learner becomes a worker
  quorate member move 4 10.0.0.9:7400           change a member's address
  quorate member remove 4
  quorate member --servers 10.0.0.1:2379,10.0.0.2:2379 list --json
  quorate member --servers zk1.example:2379 --tls list          see `quorate --help` for certificates")]
pub struct Member {
    #[command(flatten)]
    reach: Reach,

    #[command(subcommand)]
    act: Command,
}

#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Etcd(Action),
    /// Make a voter or a learner a worker, which keeps its chunks. Uses the admin port
    #[command(after_help = "Example:\n  quorate member demote 3 --admin 10.0.0.1:8080")]
    Demote(Subject),
}

#[derive(Subcommand)]
enum Action {
    /// List members and show whether each has started
    List,
    /// Add a member and print the next steps
    #[command(after_help = "Example:\n  quorate member add 10.0.0.4:7400")]
    Add {
        /// Peer address of the new member
        #[arg(value_name = "HOST:PORT", value_parser = quorate_cli::servers::address)]
        address: String,
        /// Add the member as a non-voting learner
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member, unless the cluster would lose quorum
    #[command(after_help = "Example:\n  quorate member remove 4")]
    Remove {
        /// Member ID, as shown by `quorate member list`
        id: u64,
    },
    /// Make a learner or a worker a voting member. A learner must have caught up; a worker restarts
    /// as a learner first
    #[command(after_help = "Example:\n  quorate member promote 4")]
    Promote {
        /// Node ID, as shown by `quorate status`
        id: u64,
    },
    /// Change the address of a member
    #[command(after_help = "Example:\n  quorate member move 4 10.0.0.9:7400")]
    Move {
        /// Member ID, as shown by `quorate member list`
        id: u64,
        /// New peer address
        #[arg(value_name = "HOST:PORT", value_parser = quorate_cli::servers::address)]
        address: String,
    },
}

impl Member {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let json = self.reach.json;
        match self.act {
            Command::Etcd(act) => {
                self.reach.with_client(async move |client| act.run(&client, json).await)
            }
            Command::Demote(node) => demote(&node, json),
        }
    }
}

fn demote(node: &Subject, json: bool) -> Result<Done, Failure> {
    let (id, help) = (node.id(), "nothing was changed");
    let body = node.send(&format!("POST /demote/{id}"), &format!("demote member {id}"), help)?;
    tell(&if json { json!({ "demoted": id }).to_string() } else { text_of(&body, "done") });
    Ok(Done::Yes)
}

const METHOD: &str = "/etcdserverpb.Cluster/Member";

async fn list(client: &Client) -> Result<Vec<pb::Member>, KvError> {
    let request = pb::MemberListRequest { linearizable: true };
    let reply: pb::MemberListResponse = client.once(&format!("{METHOD}List"), &request).await?;
    Ok(reply.members)
}

/// Promotes a learner or a worker. A worker may take longer to catch up than a request lasts, and the
/// cluster then finishes or gives up its promotion by itself.
async fn promote(client: &Client, id: u64) -> Result<Vec<pb::Member>, KvError> {
    let is_worker = list(client).await.is_ok_and(|all| all.iter().all(|member| member.id != id));
    let request = pb::MemberPromoteRequest { id };
    let error = match client.once(&format!("{METHOD}Promote"), &request).await {
        Ok(pb::MemberPromoteResponse { members, .. }) => return Ok(members),
        Err(error @ (KvError::Unknown | KvError::Refused(Refusal::Timeout))) if is_worker => error,
        Err(error) => return Err(error),
    };
    say(&format!("waiting for node {id} to catch up"));
    while let Ok(members) = list(client).await {
        match members.iter().find(|member| member.id == id) {
            Some(member) if member.is_learner => tokio::time::sleep(Duration::from_secs(1)).await,
            Some(_) => return Ok(members),
            None => break,
        }
    }
    Err(error)
}

impl Action {
    async fn run(self, client: &Client, json: bool) -> Result<Done, Failure> {
        let what = self.what();
        let members = self.ask(client, json).await.map_err(|error| explain(&what, error))?;
        members.iter().for_each(|member| print(member, json));
        Ok(Done::Yes)
    }

    /// The words that follow "cannot" in an error message.
    fn what(&self) -> String {
        match self {
            Self::List => "list the members".to_string(),
            Self::Add { address, .. } => format!("add a member at {address}"),
            Self::Remove { id } => format!("remove member {id}"),
            Self::Promote { id } => format!("promote member {id}"),
            Self::Move { id, .. } => format!("move member {id}"),
        }
    }

    /// Sends the request and returns the resulting member list.
    async fn ask(self, client: &Client, json: bool) -> Result<Vec<pb::Member>, KvError> {
        Ok(match self {
            Self::List => list(client).await?,
            Self::Add { address, learner } => {
                let request =
                    pb::MemberAddRequest { peer_ur_ls: vec![url(&address)], is_learner: learner };
                let reply: pb::MemberAddResponse =
                    client.once(&format!("{METHOD}Add"), &request).await?;
                if !json {
                    tell_next_step(&reply);
                }
                reply.members
            }
            Self::Remove { id } => {
                let request = pb::MemberRemoveRequest { id };
                let reply = client.once(&format!("{METHOD}Remove"), &request).await?;
                let pb::MemberRemoveResponse { members, .. } = reply;
                members
            }
            Self::Promote { id } => promote(client, id).await?,
            Self::Move { id, address } => {
                let request = pb::MemberUpdateRequest { id, peer_ur_ls: vec![url(&address)] };
                let reply = client.once(&format!("{METHOD}Update"), &request).await?;
                let pb::MemberUpdateResponse { members, .. } = reply;
                members
            }
        })
    }
}

/// Adds a URL scheme to an address if it has none, because the API requires one. Quorate ignores
/// the scheme, since the members' configuration determines whether they use TLS.
fn url(address: &str) -> String {
    if address.contains("://") { address.to_string() } else { format!("http://{address}") }
}

fn tell_next_step(reply: &pb::MemberAddResponse) {
    let id = reply.member.as_ref().map_or(0, |member| member.id);
    let cluster = reply.header.as_ref().map_or(0, |header| header.cluster_id);
    say(&format!(
        "added member {id}. Next, on its machine:
  quorate format --dir DIR --cluster {cluster:x} --node {id}
  quorate serve --config serve.toml     with `join = true`, and all members including the new one"
    ));
}

fn value(member: &pb::Member) -> Value {
    json!({
        "id": member.id, "name": member.name, "peers": member.peer_ur_ls,
        "clients": member.client_ur_ls, "learner": member.is_learner, "started": !member.name.is_empty(),
    })
}

fn print(member: &pb::Member, json: bool) {
    if json {
        return tell(&value(member).to_string());
    }
    let role = if member.is_learner { "learner" } else { "voter" };
    let state = if member.name.is_empty() { "not started" } else { "started" };
    let (peers, clients) = (member.peer_ur_ls.join(","), member.client_ur_ls.join(","));
    tell(&format!("{:<4} {role:<8} {state:<12} members {peers}  clients {clients}", member.id));
}

fn explain(what: &str, error: KvError) -> Failure {
    let (kind, help) = match &error {
        KvError::Unreachable(_) => (
            Kind::Unreachable,
            "is the cluster running? choose its servers with --servers, and add --tls if they use TLS; check `quorate member list` before trying again",
        ),
        KvError::Unknown | KvError::Refused(Refusal::Timeout) => (
            Kind::Unknown,
            "the change may have taken effect: check `quorate member list` before trying again",
        ),
        KvError::Refused(Refusal::Unhealthy | Refusal::MemberNotEnoughStarted) => (
            Kind::Refused,
            "nothing was changed: first start the members that are down, or remove those that will not come back",
        ),
        KvError::Refused(Refusal::LearnerNotReady) => (
            Kind::Refused,
            "nothing was changed: start the member, and wait until it has caught up",
        ),
        KvError::Refused(Refusal::TooManyLearners) => {
            (Kind::Refused, "promote a learner, or raise `learners_max` in `[etcd]`")
        }
        KvError::Refused(Refusal::MemberNotFound) => (
            Kind::Refused,
            "`quorate member list` shows the ids; `quorate node remove` removes a worker",
        ),
        _ => (Kind::Refused, "nothing was changed"),
    };
    Failure::new(kind, what, error, help)
}
