//! Lists and changes the voters and learners, for `quorate node` and `quorate member`.
//! All services share one member list. The commands use etcd's Cluster API, so they also work with etcd.

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::operate::Subject;
use quorate_cli::target::{Api, Survey};
use quorate_cli_clients::{Reach, RequestOptions};
use quorate_client::kv::{Kv as Client, KvError};
use quorate_etcd::Refusal;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_management::api;
use serde_json::{Value, json};

/// `quorate member`, whose flags may come before its subcommand.
#[derive(Args)]
pub struct Member {
    #[command(flatten)]
    reach: Reach,

    #[command(subcommand)]
    act: Action,
}

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Same as `quorate node list`
    #[command(after_help = "Example:\n  quorate member list --servers 10.0.0.1:2379")]
    List,
    /// Same as `quorate node add`
    #[command(after_help = "Example:\n  quorate member add 10.0.0.4:7400 --servers 10.0.0.1:2379")]
    Add(NewNode),
    /// Same as `quorate node remove`, but not for workers
    #[command(after_help = "Example:\n  quorate member remove 3 --servers 10.0.0.1:2379")]
    Remove(Id),
    /// Same as `quorate node promote`
    #[command(after_help = "Example:\n  quorate member promote 4 --servers 10.0.0.1:2379")]
    Promote(Id),
    /// Same as `quorate node move`
    #[command(
        after_help = "Example:\n  quorate member move 3 10.0.0.5:7400 --servers 10.0.0.1:2379"
    )]
    Move(NewAddress),
}

#[derive(Args)]
pub(crate) struct NewNode {
    /// Address at which the other nodes reach the new one
    #[arg(value_name = "HOST:PORT", value_parser = quorate_cli::servers::address)]
    address: String,

    /// Add the node as a learner, which does not vote until it is promoted
    #[arg(long)]
    learner: bool,
}

#[derive(Args)]
pub(crate) struct Id {
    /// Node ID, as shown by `quorate status`
    id: u64,
}

#[derive(Args)]
pub(crate) struct NewAddress {
    /// Node ID, as shown by `quorate status`
    id: u64,

    /// New address at which the other nodes reach it
    #[arg(value_name = "HOST:PORT", value_parser = quorate_cli::servers::address)]
    address: String,
}

/// The options of `quorate node` for these actions.
#[derive(Args)]
pub(crate) struct Connection {
    #[command(flatten)]
    request: RequestOptions,
}

impl Connection {
    pub(crate) fn run(&self, action: Action) -> Result<Done, Failure> {
        run(&Reach::of_cluster(self.request.clone()), action)
    }
}

impl Member {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        run(&self.reach, self.act)
    }
}

fn run(reach: &Reach, action: Action) -> Result<Done, Failure> {
    let json = reach.json();
    reach.with_client(async move |client| action.run(&client, json).await)
}

/// Removes a voter or a learner, and prints nothing.
pub(crate) fn remove(node: &Subject, what: &str) -> Result<Done, Failure> {
    let action = Action::Remove(Id { id: node.id().0 });
    Reach::of(<Survey>::take(&admin_addresses()?)?.endpoints(Api::Etcd)?).with_client(
        async move |client| {
            action.ask(&client, false).await.map_err(|error| explain(what, error))?;
            Ok(Done::Yes)
        },
    )
}

pub(crate) fn demote(node: &Subject, json: bool) -> Result<Done, Failure> {
    let id = node.id().0;
    let help = "nothing was changed";
    let reply = node.send(api::DEMOTE.at(id), &format!("demote member {id}"), help)?;
    print(json, &json!({ "demoted": id }), &reply.done);
    Ok(Done::Yes)
}

const METHOD: &str = "/etcdserverpb.Cluster/Member";

async fn list(client: &Client) -> Result<Vec<pb::Member>, KvError> {
    let request = pb::MemberListRequest { linearizable: true };
    let reply: pb::MemberListResponse = client.once(&format!("{METHOD}List"), &request).await?;
    Ok(reply.members)
}

/// Promotes a learner or a worker. A worker may need longer to catch up than the request timeout. The cluster
/// then completes or aborts the promotion on its own.
async fn promote(client: &Client, id: u64) -> Result<Vec<pb::Member>, KvError> {
    let is_worker = list(client).await.is_ok_and(|all| all.iter().all(|member| member.id != id));
    let request = pb::MemberPromoteRequest { id };
    let error = match client.change_once(&format!("{METHOD}Promote"), &request).await {
        Ok(pb::MemberPromoteResponse { members, .. }) => return Ok(members),
        Err(error @ (KvError::Unknown | KvError::Refused(Refusal::Timeout))) if is_worker => error,
        Err(error) => return Err(error),
    };
    print_message(&format!("waiting for node {id} to catch up"));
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
        members.iter().for_each(|member| print(json, &value(member), &line(member)));
        Ok(Done::Yes)
    }

    /// The words that follow "cannot" in an error message.
    fn what(&self) -> String {
        match self {
            Self::List => "list the members".to_string(),
            Self::Add(NewNode { address, .. }) => format!("add a member at {address}"),
            Self::Remove(Id { id }) => format!("remove member {id}"),
            Self::Promote(Id { id }) => format!("promote member {id}"),
            Self::Move(NewAddress { id, .. }) => format!("move member {id}"),
        }
    }

    /// Sends the request and returns the resulting member list.
    async fn ask(self, client: &Client, json: bool) -> Result<Vec<pb::Member>, KvError> {
        Ok(match self {
            Self::List => list(client).await?,
            Self::Add(NewNode { address, learner }) => {
                let request =
                    pb::MemberAddRequest { peer_ur_ls: vec![url(&address)], is_learner: learner };
                let reply: pb::MemberAddResponse =
                    client.change_once(&format!("{METHOD}Add"), &request).await?;
                if !json {
                    print_next_step(&reply);
                }
                reply.members
            }
            Self::Remove(Id { id }) => {
                let request = pb::MemberRemoveRequest { id };
                let reply = client.change_once(&format!("{METHOD}Remove"), &request).await?;
                let pb::MemberRemoveResponse { members, .. } = reply;
                members
            }
            Self::Promote(Id { id }) => promote(client, id).await?,
            Self::Move(NewAddress { id, address }) => {
                let request = pb::MemberUpdateRequest { id, peer_ur_ls: vec![url(&address)] };
                let reply = client.change_once(&format!("{METHOD}Update"), &request).await?;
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

fn print_next_step(reply: &pb::MemberAddResponse) {
    let id = reply.member.as_ref().map_or(0, |member| member.id);
    let cluster = reply.header.as_ref().map_or(0, |header| header.cluster_id);
    print_message(&format!(
        "added member {id}. Next, on its machine:
  quorate format --dir DIR --cluster-id {cluster:x} --node {id}
  quorate serve --config serve.toml     with `join = true`, and all members including the new one"
    ));
}

fn value(member: &pb::Member) -> Value {
    json!({
        "id": member.id, "name": member.name, "peers": member.peer_ur_ls,
        "clients": member.client_ur_ls, "learner": member.is_learner, "started": !member.name.is_empty(),
    })
}

fn line(member: &pb::Member) -> String {
    let role = if member.is_learner { "learner" } else { "voter" };
    let state = if member.name.is_empty() { "not started" } else { "started" };
    let peers = member.peer_ur_ls.join(",");
    let clients = member.client_ur_ls.join(",");
    format!("{:<4} {role:<8} {state:<12} members {peers}  clients {clients}", member.id)
}

fn explain(what: &str, error: KvError) -> Failure {
    let (kind, help) = match &error {
        KvError::Unreachable(_) => {
            (Kind::Unreachable, "is the cluster running? name it with --cluster")
        }
        KvError::Unknown | KvError::Refused(Refusal::Timeout) => (
            Kind::Unknown,
            "the change may have taken effect, or wait for a member that is down: check `quorate status` before you stop a node or try again",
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
            "`quorate status` shows the ids and roles; `quorate node remove` also removes workers",
        ),
        _ => (Kind::Refused, "nothing was changed"),
    };
    Failure::new(kind, what, error, help)
}
