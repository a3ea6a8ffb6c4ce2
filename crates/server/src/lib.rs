//! Assembles a node from the runtime, the admin port and the list of services. This is the only crate that
//! names all services, so it also reads their configuration and status.
//!
//! Out of scope: running anything.

mod config;
mod config_file;
pub mod health;
mod keys;
mod managed;
mod services;
mod settings;
mod zoo_cfg;

use quorate_management::addresses::AddressFiles;
use quorate_management::roles::RestartCheck;
use quorate_management::serve::Setup;

pub use config::ServeConfig;
pub use keys::{Key, cluster_key, cluster_keys, declared_keys};
pub use managed::{NewNode, OFFSET_MAX};
pub use quorate_admin::{all_routes, find_route, serve_router};
pub use quorate_contracts::BUILD_LEVEL;
pub use quorate_etcd_service::{
    ADVERTISE as ETCD_ADVERTISE, EtcdJwt, PORT as ETCD_PORT, hash_password,
};
pub use quorate_files_service::{State as FilesState, Status as FilesStatus, api as files_api};
pub use quorate_guests_service::{
    Config as GuestsConfig, GROUP as GUESTS_GROUP, GuestStatus, routes as guests_api,
};
pub use quorate_jobs_service::{can_close_ports, enter_task};
pub use quorate_management::calls::MemberListed;
pub use quorate_management::offline::{
    Bootstrap, BootstrapError, ChainLog, LogEnd, OfflineError, RecoverError, Recovery, Survivor,
    rejoin,
};
pub use quorate_management::serve::{Ended, Stop};
pub use quorate_redis_service::{
    CHAIN as REDIS_CHAIN, Described as RedisInstance, DescribedShard as RedisShard,
    InstanceStatus as RedisReplicaStatus, LastEntry as RedisLastEntry, Options as RedisOptions,
    State as RedisState, Status as RedisStatus, api as redis_api, run_replica as run_redis_replica,
};
pub use quorate_runtime::budget::{Capacity, MeterStatus, Plan, Unit as MeterUnit};
pub use quorate_runtime::chain_directory::Directory as ChainDirectory;
pub use quorate_runtime::config::address::host_of;
pub use quorate_runtime::config::{
    AdminAccess, BudgetConfig, ConfigError, DashboardEdits, MemberAddress, ShareConfig,
    TracingConfig,
};
pub use quorate_runtime::disk::{
    DataDir, DataDirError, LockError, RealDisk, StoredLevel, absolute, lock_file,
};
pub use quorate_runtime::error::ServeError;
pub use quorate_runtime::net::Port;
pub use quorate_runtime::net::http::cross_site_error;
pub use quorate_runtime::os::{raise_open_files, random_u64, unix_ms};
pub use quorate_runtime::status::{
    ClockStatus, DiskState, Expiry, GroupStatus, RaftRole, SettingsStatus, Stats, TimeSource,
    ViewStatus, WritesStatus, seconds_between,
};
pub use quorate_runtime::tls::{CertificateUse, ClientCertificate, ClientTls, MemberTls};
pub use quorate_storage::SnapshotContent;
pub use quorate_zookeeper_service::{
    ADVERTISE as ZOOKEEPER_ADVERTISE, PORT as ZOOKEEPER_PORT, TLS_PORT as ZOOKEEPER_TLS_PORT,
};
pub use services::{CATALOG, ServicesConfig, ServicesStatus, WEB};
pub use zoo_cfg::ZooCfg;

/// The status of a node and its services.
pub type NodeStatus = quorate_runtime::status::NodeStatus<ServicesStatus>;
/// The status of a cluster and its services.
pub type ClusterStatus = quorate_management::calls::ClusterStatus<NodeStatus>;

/// Runs a node until `stop` completes or its role changes.
pub fn serve(
    config: &ServeConfig,
    check_restart: RestartCheck,
    stop: impl Future<Output = Stop>,
) -> Result<Ended, ServeError> {
    config.check()?;
    // Check the level first, because even taking the lock would modify a directory that this build must
    // refuse.
    StoredLevel::read(&config.data_dir)?;
    let (config, cluster_settings) = settings::apply_stored(config)?;
    let mut config = config.with_one_rack();
    config.take_stored_role();
    let names = AddressFiles::of(&config).into_iter().flat_map(|files| files.admin_names());
    config.own.admin_names.extend(names);
    let config = &config;
    let setup = Setup {
        config,
        settings: serde_json::to_value(config).unwrap_or_default(),
        catalog: CATALOG,
        services: &config.services.all(),
        cluster_settings,
        check_restart,
        plan: config.plan(None),
        open_admin: &|node| quorate_admin::open(node, WEB, health::MODEL),
    };
    quorate_management::serve::serve(&setup, Box::pin(stop))
}

/// Serves one of the dashboard's static files.
pub fn dashboard_file(name: &str) -> axum::response::Response {
    quorate_admin::dashboard_file(name, WEB)
}
