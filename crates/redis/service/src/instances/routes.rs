//! The admin port's routes for instances. Bodies are JSON.
//!
//! | request | body | effect |
//! | --- | --- | --- |
//! | `GET /redis/instances` | | lists the instances |
//! | `POST /redis/instances/NAME` | [`Options`] | creates one, and answers with it and its password |
//! | `PATCH /redis/instances/NAME` | [`Options`] | changes one |
//! | `DELETE /redis/instances/NAME` | | deletes one, with its data |
//! | `GET /redis/instances/NAME/password` | | answers as `POST` has |
//! | `GET /backup/redis` | | lists the instances, with the options that create them again |
//! | `GET /backup/redis/NAME/SHARD` | | sends a snapshot |

use std::rc::Rc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use quorate_admin::{
    AdminHandle, Need, Rule, error_response, json_response, refuse_backup_unless, send_backup,
};
use quorate_chain::{Instance, Instances};
use quorate_contracts::{Feature, hex};
use quorate_redis::DEFAULT_INSTANCE;
use quorate_runtime::chains::InstanceChains;
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::cluster::records::{MalformedRecord, RecordError};
use quorate_runtime::cluster::users::BACKUP;
use quorate_runtime::os::random_u64;
use quorate_runtime::threads::Remote;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::options::missing;
use super::{Described, Options, Stored};
use crate::process::secret_bytes;

/// A cluster that has just started needs a moment to learn its level and to divide its memory.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const START_POLL: Duration = Duration::from_millis(50);
const PASSWORD_BYTES: usize = 20;

pub(crate) const RULES: &[Rule] =
    &[Rule::status("/redis/instances"), Rule::get("/backup/redis*", Need::Grant(BACKUP))];

/// Manages the instances on the control thread.
pub(crate) struct Manager {
    pub(crate) chains: InstanceChains,
    pub(crate) level: ClusterLevel,
    pub(crate) has_users: bool,
    /// The name by which Sentinel clients know the default instance.
    pub(crate) master_name: String,
}

struct Error(StatusCode, String);

type Answer = Result<Response, Error>;

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        error_response(self.0, &self.1)
    }
}

impl From<RecordError> for Error {
    fn from(error: RecordError) -> Self {
        let is_unknown = matches!(error, RecordError::Unknown(_));
        Self(
            if is_unknown { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::CONFLICT },
            error.to_string(),
        )
    }
}

impl From<MalformedRecord> for Error {
    fn from(record: MalformedRecord) -> Self {
        refused(record)
    }
}

fn invalid(cause: impl ToString) -> Error {
    Error(StatusCode::BAD_REQUEST, cause.to_string())
}

fn refused(cause: impl ToString) -> Error {
    Error(StatusCode::CONFLICT, cause.to_string())
}

/// A port that serves no backups shows no password and deletes no data either.
pub(crate) fn routes(may_back_up: bool) -> Router<AdminHandle> {
    let guarded = Router::new()
        .route("/redis/instances/{name}", post(create).patch(change).delete(delete))
        .route("/redis/instances/{name}/password", get(password))
        .route("/backup/redis", get(list_for_backup))
        .route("/backup/redis/{name}/{shard}", get(back_up));
    refuse_backup_unless(may_back_up, guarded).route("/redis/instances", get(list))
}

/// Runs a task on the control thread.
async fn ask<F: Future<Output = Answer> + 'static>(
    admin: &AdminHandle,
    task: impl FnOnce(Rc<Manager>) -> F + Send + 'static,
) -> Answer {
    let unavailable = |cause: &str| Error(StatusCode::SERVICE_UNAVAILABLE, cause.into());
    let manager = admin.export::<Remote<Manager>>().await;
    let manager =
        manager.map_err(|_| unavailable("Redis is off on this node, or the node is stopping"))?;
    manager.ask(task).await.unwrap_or_else(|_| Err(unavailable("the node is stopping")))
}

fn private(body: Value) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], json_response(StatusCode::OK, body)).into_response()
}

fn describe(name: &str, instance: &Instance) -> Answer {
    let password = Stored::of(name, instance)?.password;
    Ok(private(json!({ "instance": Described::new(name, instance)?, "password": password })))
}

/// Looks up an instance whose record and settings can be read.
fn find(instances: &Instances, name: &str) -> Result<Instance, Error> {
    let instance =
        instances.get(name)?.ok_or_else(|| Error(StatusCode::NOT_FOUND, missing(name)))?;
    Stored::of(name, instance)?;
    Ok(instance.clone())
}

fn read_options(name: &str, body: &[u8]) -> Result<Options, Error> {
    if name == DEFAULT_INSTANCE {
        return Err(invalid(
            "every cluster has the instance `default`; `quorate config` changes it",
        ));
    }
    let options =
        if body.is_empty() { Ok(Options::default()) } else { serde_json::from_slice(body) };
    let options = options.map_err(invalid)?;
    options.check(name).map(|()| options).map_err(invalid)
}

async fn list(State(admin): State<AdminHandle>) -> Answer {
    let instances = Instances::read_all(&admin.records().current())?;
    let all = instances.live.iter().map(|(name, instance)| Described::new(name, instance));
    Ok(json_response(StatusCode::OK, json!(all.collect::<Result<Vec<_>, _>>()?)))
}

async fn list_for_backup(State(admin): State<AdminHandle>) -> Answer {
    let mut all = Vec::new();
    for (name, instance) in Instances::read_all(&admin.records().current())?.live {
        let options = Options::of(&name, &instance)?;
        all.push(json!({ "name": name, "options": options, "shards": instance.shards.len() }));
    }
    Ok(private(all.into()))
}

async fn password(State(admin): State<AdminHandle>, Path(name): Path<String>) -> Answer {
    describe(&name, &find(&Instances::read(&admin.records().current()), &name)?)
}

async fn create(State(admin): State<AdminHandle>, Path(name): Path<String>, body: Bytes) -> Answer {
    let options = read_options(&name, &body)?;
    ask(&admin, async move |manager| manager.create(&name, options).await).await
}

async fn change(State(admin): State<AdminHandle>, Path(name): Path<String>, body: Bytes) -> Answer {
    let options = read_options(&name, &body)?;
    ask(&admin, async move |manager| {
        find(&manager.chains.current(), &name)?;
        manager
            .chains
            .change(|instances, cluster| options.change(&name, instances, cluster))
            .await?;
        tracing::info!(name, "changed a Redis instance");
        describe(&name, &find(&manager.chains.current(), &name)?)
    })
    .await
}

async fn delete(State(admin): State<AdminHandle>, Path(name): Path<String>) -> Answer {
    read_options(&name, &[])?;
    ask(&admin, async move |manager| {
        find(&manager.chains.current(), &name)?;
        let deleted = manager
            .chains
            .change(|instances, _| instances.delete(&name).ok_or_else(|| missing(&name)));
        let instance = Described::new(&name, &deleted.await?)?;
        tracing::info!(name, "deleted a Redis instance");
        Ok(json_response(StatusCode::OK, json!({ "instance": instance })))
    })
    .await
}

async fn back_up(
    State(admin): State<AdminHandle>,
    Path((name, shard)): Path<(String, usize)>,
) -> Answer {
    ask(&admin, async move |manager| {
        let instance = find(&manager.chains.current(), &name)?;
        if shard >= instance.shards.len() {
            return Err(Error(StatusCode::NOT_FOUND, format!("{name} has no shard {shard}")));
        }
        Ok(send_backup(manager.chains.back_up(&instance.chain(&name, shard)).await.map(Some)))
    })
    .await
}

impl Manager {
    async fn create(&self, name: &str, mut options: Options) -> Answer {
        if name == self.master_name {
            return Err(refused(format!("Sentinel clients know the instance `default` as {name}")));
        }
        let has_started = async {
            self.level.reached(Feature::Instances).await;
            while !self.chains.room().is_final {
                sleep(START_POLL).await;
            }
        };
        _ = timeout(START_TIMEOUT, has_started).await;
        if !self.level.has(Feature::Instances) {
            return Err(refused(format!(
                "instances need level {}, and the cluster has level {}; finish its upgrade first",
                Feature::Instances.level(),
                self.level.get()
            )));
        }
        let random = || secret_bytes(PASSWORD_BYTES).map(|bytes| hex(&bytes));
        options.password = match self.has_users {
            true => None,
            false => {
                Some(options.password.or_else(random).ok_or_else(|| refused("no random numbers"))?)
            }
        };
        let id = random_u64().map_err(refused)? as u32;
        self.chains
            .change(|instances, cluster| options.create(name, id, instances, cluster))
            .await?;
        tracing::info!(name, "created a Redis instance");
        describe(name, &find(&self.chains.current(), name)?)
    }
}
