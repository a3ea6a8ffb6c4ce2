//! Answers the admin port's requests about instances.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::chains::InstanceChains;
use axum::Router;
use axum::extract::{Extension, Path, RawQuery, State};
use axum::response::Response;
use bytes::Bytes;
use quorate_admin::{AdminHandle, Answer, ApiError, Json, Serve, send_backup};
use quorate_chain::{ChainsRole, Cluster, DEFAULT_INSTANCE, Instance, Instances, Recovery};
use quorate_contracts::admin::ErrorCode;
use quorate_contracts::{Feature, hex};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::cluster::users::STATUS;
use quorate_runtime::config::Caller;
use quorate_runtime::os::random_u64;
use quorate_runtime::threads::Remote;
use quorate_views::Epoch;
use tokio::time::{sleep, timeout};

use super::api::{self, Deleted, InstanceReply, Listed, RecoverRequest, Refused, Wanted};
use super::options::missing;
use super::slot_rules::Replicas;
use super::{Described, FirstChain, Options, Stored, grants};
use crate::direct;
use crate::process::secret_bytes;

/// A cluster that has just started needs a moment to divide its memory.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const START_POLL: Duration = Duration::from_millis(50);
const PASSWORD_BYTES: usize = 20;
const SECURE_PASSWORD_CHARS_MIN: usize = 16;

type Admin = State<AdminHandle>;

/// Manages the instances on the control thread.
pub(crate) struct Manager {
    pub(crate) chains: InstanceChains,
    pub(crate) first_chain: Rc<FirstChain>,
    pub(crate) level: ClusterLevel,
    /// The address of this node's Redis port.
    pub(crate) listen: std::net::SocketAddr,
    pub(crate) has_users: bool,
    /// Whether the port has a password file or TLS, which suggests that it is not a development setup.
    pub(crate) is_secured: bool,
    /// The name by which Sentinel clients know the default instance.
    pub(crate) master_name: String,
}

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new().serve(api::LIST, list)
}

/// The routes for backups. They include those that show a password or delete data, so a port that serves no
/// backups serves none of those either.
pub(crate) fn backup_routes() -> Router<AdminHandle> {
    Router::new()
        .serve(api::CREATE, create)
        .serve(api::CHANGE, change)
        .serve(api::TRY, dry_run)
        .serve(api::DELETE, delete)
        .serve(api::RECOVER, recover)
        .serve(api::PASSWORD, password)
        .serve(api::BACKUP_LIST, list_for_backup)
        .serve(api::SNAPSHOT, back_up)
}

/// Runs a task on the control thread.
async fn ask<T: Send + 'static, F: Future<Output = Result<T, ApiError>> + 'static>(
    admin: &AdminHandle,
    task: impl FnOnce(Rc<Manager>) -> F + Send + 'static,
) -> Result<T, ApiError> {
    let manager = admin.export::<Remote<Manager>>().await;
    let cause = "Redis is off on this node, or the node is stopping";
    let manager = manager.map_err(|_| ApiError::unavailable(cause))?;
    manager.ask(task).await.unwrap_or_else(|_| Err(ApiError::unavailable("the node is stopping")))
}

fn describe(instances: &Instances, name: &str) -> Answer<InstanceReply> {
    let instance = &find(instances, name)?;
    let password = Stored::of(name, instance)?.password;
    Ok(Json(InstanceReply {
        instance: Described::new(name, instance, instances.next(name))?,
        password,
    }))
}

/// Looks up an instance whose record and settings can be read.
fn find(instances: &Instances, name: &str) -> Result<Instance, ApiError> {
    let instance = match instances.get(name)? {
        Some(instance) if ChainsRole::of(name).1 == ChainsRole::Current => instance,
        _ => return Err(ApiError::not_found(missing(name)).with_code(Some(ErrorCode::NoInstance))),
    };
    Stored::of(name, instance)?;
    Ok(instance.clone())
}

/// How options are checked: as those of a new instance, or of a change.
type Check = fn(&Options, &str) -> Result<(), String>;

fn read_options(name: &str, body: &[u8], check: Check) -> Result<Options, ApiError> {
    let options =
        if body.is_empty() { Ok(Options::default()) } else { serde_json::from_slice(body) };
    let options = options.map_err(ApiError::invalid)?;
    check(&options, name).map(|()| options).map_err(ApiError::invalid)
}

/// Adds the record of `default`. A node without Redis does not know its options.
async fn with_default(admin: &AdminHandle, instances: Instances) -> Instances {
    let copy = instances.clone();
    ask(admin, async move |manager| Ok(manager.with_default(copy))).await.unwrap_or(instances)
}

async fn list(State(admin): Admin, Extension(caller): Extension<Caller>) -> Answer<Vec<Described>> {
    let is_shown = |name: &str| {
        let service =
            if name == DEFAULT_INSTANCE { "redis".into() } else { format!("redis@{name}") };
        caller.has(STATUS) || caller.user.as_ref().is_some_and(|user| user.may_enter(&service))
    };
    let instances = with_default(&admin, Instances::read_all(&admin.records().current())?).await;
    let all = instances
        .current()
        .filter(|(name, _)| is_shown(name))
        .map(|(name, instance)| Described::new(name, instance, instances.next(name)));
    let all: Vec<_> = all.collect::<Result<_, _>>()?;
    if all.is_empty() && !caller.has(STATUS) {
        return Err(ApiError::forbidden("this needs the grant `status`, or one for an instance"));
    }
    Ok(Json(all))
}

async fn list_for_backup(State(admin): Admin) -> Answer<Vec<Listed>> {
    // An empty transaction brings this node's records up to date. Older ones could name shards that miss writes.
    if !Instances::read(&admin.records().current()).is_empty() {
        admin.records().commit(Vec::new()).await?;
    }
    let mut all = Vec::new();
    let instances = Instances::read_all(&admin.records().current())?;
    // The first chain has the service's own snapshot.
    for (name, instance) in instances.current().filter(|(name, it)| !it.is_first_chain(name)) {
        let options = Options::of(name, instance)?;
        let (shards, switches) = (instance.shards.len() as u64, instance.resharding.switches);
        all.push(Listed { name: name.clone(), options, shards, switches });
    }
    Ok(Json(all))
}

async fn password(State(admin): Admin, Path(name): Path<String>) -> Answer<InstanceReply> {
    if name == DEFAULT_INSTANCE {
        return ask(&admin, async move |manager| manager.describe(&name)).await;
    }
    describe(&Instances::read(&admin.records().current()), &name)
}

async fn create(
    State(admin): Admin,
    Path(name): Path<String>,
    body: Bytes,
) -> Answer<InstanceReply> {
    let options = read_options(&name, &body, Options::check)?;
    ask(&admin, async move |manager| manager.create(&name, options).await).await
}

async fn change(
    State(admin): Admin,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Answer<InstanceReply> {
    let options = read_options(&name, &body, Options::check_change)?;
    if options.has_shards() {
        let is_forced = query.as_deref() == Some(api::FORCE);
        Replicas::gather(&admin).await?.check(&name, is_forced).map_err(ApiError::conflict)?;
    }
    let has_moved = Instances::read(&admin.records().current()).has_default_moved();
    let keeps_first_chain = name == DEFAULT_INSTANCE && !has_moved && !options.moves_default();
    if !keeps_first_chain {
        return ask(&admin, async move |manager| manager.change(&name, &options).await).await;
    }
    let rest = Options { maxmemory: None, replicas: None, ..options.clone() };
    let Json(mut reply) = ask(&admin, async move |manager| match rest == Options::default() {
        true => manager.describe(&name),
        false => manager.change(&name, &rest).await,
    })
    .await?;
    let settings = FromIterator::from_iter(FirstChain::settings_for(&options));
    if options.maxmemory.is_some() || options.replicas.is_some() {
        admin.configure(&settings).await?;
    }
    // The node takes a moment to follow the settings.
    reply.instance.maxmemory = options.maxmemory.unwrap_or(reply.instance.maxmemory);
    reply.instance.replicas = options.replicas.unwrap_or(reply.instance.replicas);
    Ok(Json(reply))
}

async fn dry_run(State(admin): Admin, body: Bytes) -> Answer<Option<Refused>> {
    let all: Vec<Wanted> = serde_json::from_slice(&body).map_err(ApiError::invalid)?;
    if all.iter().any(|it| it.options.has_shards()) {
        let replicas = Replicas::gather(&admin).await?;
        for Wanted { name, .. } in all.iter().filter(|it| it.options.has_shards()) {
            if let Err(cause) = replicas.check(name, false) {
                return Ok(Json(Some(Refused { name: name.clone(), cause })));
            }
        }
    }
    ask(&admin, async move |manager| manager.dry_run(&all).await.map(Json)).await
}

/// The grants are revoked first, so that a deletion that fails halfway can be repeated.
async fn delete(
    State(admin): Admin,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
) -> Answer<Deleted> {
    read_options(&name, &[], Options::check)?;
    let records = admin.records().clone();
    ask(&admin, async move |manager| {
        find(&manager.chains.current(), &name)?;
        let revoked = match query.as_deref() {
            Some(api::KEEP_GRANTS) => BTreeMap::new(),
            _ => grants::revoke_all(&records, &name).await?,
        };
        let deleted = manager
            .chains
            .change(|instances, _| instances.delete(&name).ok_or_else(|| missing(&name)));
        let instance = Described::new(&name, &deleted.await?, None)?;
        tracing::info!(name, ?revoked, "deleted a Redis instance");
        Ok(Json(Deleted { reply: InstanceReply { instance, password: None }, revoked }))
    })
    .await
}

async fn recover(State(admin): Admin, Path(chain): Path<String>, body: Bytes) -> Answer<()> {
    let RecoverRequest { epoch, idle } =
        serde_json::from_slice(&body).map_err(ApiError::invalid)?;
    ask(&admin, async move |manager| {
        match manager.chains.recover(&chain, &Recovery { epoch: Epoch(epoch), idle }) {
            true => Ok(Json(())),
            false => Err(ApiError::conflict(format!("this node runs no replica of {chain}"))),
        }
    })
    .await
}

async fn back_up(
    State(admin): Admin,
    Path((name, shard)): Path<(String, usize)>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    ask(&admin, async move |manager| {
        let instances = manager.chains.current();
        find(&instances, &name)?;
        let query = query.unwrap_or_default();
        let is_asked = |(key, instance): &(&String, &Instance)| {
            ChainsRole::of(key).1 != ChainsRole::Next && !instance.is_first_chain(key) && api::switches_query(instance.resharding.switches) == query
        };
        let (_, instance) = instances.records_of(&name).find(is_asked).ok_or_else(|| {
            ApiError::conflict(format!(
                "the shards of {name} have been replaced; repeat the command, with a build from 0.3.0 on"
            ))
        })?;
        if shard >= instance.shards.len() {
            return Err(ApiError::not_found(format!("{name} has no shard {shard}")));
        }
        send_backup(manager.chains.back_up(&instance.chain(&name, shard)).await.map(Some))
    })
    .await
}

impl Manager {
    fn with_default(&self, mut instances: Instances) -> Instances {
        self.chains.with_current_cluster(|it| self.first_chain.add_record(0, &mut instances, it));
        instances
    }

    fn describe(&self, name: &str) -> Answer<InstanceReply> {
        let Json(mut reply) = describe(&self.with_default(self.chains.current()), name)?;
        if name == DEFAULT_INSTANCE {
            reply.password = self.first_chain.password();
        }
        Ok(Json(reply))
    }

    async fn change(&self, name: &str, options: &Options) -> Answer<InstanceReply> {
        find(&self.with_default(self.chains.current()), name)?;
        let id = self.id_for_new_shards()?;
        self.wait_for_start().await;
        self.chains
            .change(|instances, cluster| self.edit(name, options, id, instances, cluster))
            .await?;
        tracing::info!(name, "changed a Redis instance");
        self.describe(name)
    }

    /// Changes an instance that exists. See [`Options::change`].
    fn edit(
        &self,
        name: &str,
        options: &Options,
        id: Option<u32>,
        instances: &mut Instances,
        cluster: &Cluster<'_>,
    ) -> Result<(), String> {
        self.check_port(name, options, instances)?;
        if name == DEFAULT_INSTANCE && !instances.has_default_moved() {
            if options.moves_default() && instances.next(name).is_none() {
                self.first_chain.check_move(options)?;
            }
            self.first_chain.add_record(id.unwrap_or_default(), instances, cluster);
        }
        options.change(name, id, instances, cluster)
    }

    fn add(
        &self,
        name: &str,
        options: &Options,
        id: u32,
        instances: &mut Instances,
        cluster: &Cluster<'_>,
    ) -> Result<(), String> {
        self.check_port(name, options, instances)?;
        options.create(name, id, instances, cluster)
    }

    /// Refuses a new port that another instance has, or that this node cannot open.
    fn check_port(
        &self,
        name: &str,
        options: &Options,
        instances: &Instances,
    ) -> Result<(), String> {
        let Some(port @ 1..) = options.port else { return Ok(()) };
        if !self.level.has(Feature::SixthRelease) {
            return Err("an instance can have a port from level 15 on, which starts when all nodes are upgraded".into());
        }
        match direct::ports(instances).into_iter().find(|(_, used)| *used == port) {
            Some((owner, _)) if owner == name => Ok(()),
            Some((owner, _)) => Err(format!("port {port} belongs to the instance {owner}")),
            None => direct::bind(self.listen, port).map(drop),
        }
    }

    /// Makes the changes on a copy of the instances, so that each one counts those before it.
    async fn dry_run(&self, all: &[Wanted]) -> Result<Option<Refused>, ApiError> {
        self.wait_for_start().await;
        let id = self.id_for_new_shards()?;
        let tried = self.chains.change(|instances, cluster| {
            let mut copy = instances.clone();
            Ok(all.iter().find_map(|Wanted { name, options }| {
                let outcome = if name == DEFAULT_INSTANCE || copy.live.contains_key(name) {
                    options
                        .check_change(name)
                        .and_then(|()| self.edit(name, options, id, &mut copy, cluster))
                } else {
                    let checked = options.check(name).and_then(|()| self.check_new(name, options));
                    checked.and_then(|()| self.add(name, options, 0, &mut copy, cluster))
                };
                outcome.err().map(|cause| Refused { name: name.clone(), cause })
            }))
        });
        Ok(tried.await?)
    }

    /// Returns `None` below level 15. During a rolling upgrade, a node of 0.2.0 could not read the new record.
    fn id_for_new_shards(&self) -> Result<Option<u32>, ApiError> {
        let id = random_u64().map_err(ApiError::conflict)? as u32;
        Ok(self.level.has(Feature::SixthRelease).then_some(id))
    }

    fn check_new(&self, name: &str, options: &Options) -> Result<(), String> {
        if name == self.master_name {
            return Err(format!("Sentinel clients know the instance `default` as {name}"));
        }
        let is_short = |password: &String| password.chars().count() < SECURE_PASSWORD_CHARS_MIN;
        if self.is_secured && !self.has_users && options.password.as_ref().is_some_and(is_short) {
            return Err(format!(
                "Redis has a password file or TLS here, so a password needs at least \
                 {SECURE_PASSWORD_CHARS_MIN} characters"
            ));
        }
        Ok(())
    }

    async fn wait_for_start(&self) {
        let has_started = async {
            while !self.chains.room().is_final {
                sleep(START_POLL).await;
            }
        };
        _ = timeout(START_TIMEOUT, has_started).await;
    }

    async fn create(&self, name: &str, mut options: Options) -> Answer<InstanceReply> {
        self.check_new(name, &options).map_err(ApiError::conflict)?;
        self.wait_for_start().await;
        let random = || secret_bytes(PASSWORD_BYTES).map(|bytes| hex(&bytes));
        options.password = match self.has_users {
            true => None,
            false => Some(
                options
                    .password
                    .or_else(random)
                    .ok_or_else(|| ApiError::conflict("no random numbers"))?,
            ),
        };
        let id = random_u64().map_err(ApiError::conflict)? as u32;
        self.chains
            .change(|instances, cluster| self.add(name, &options, id, instances, cluster))
            .await?;
        tracing::info!(name, "created a Redis instance");
        describe(&self.chains.current(), name)
    }
}
