//! Checks a node's configuration file, data directory and exposed ports.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use quorate_cli::data_dir::{IF_MANAGED_DATA_IS_GONE, IF_RESTORED};
use quorate_server::{CATALOG, DataDir, DataDirError, EtcdJwt, ServeConfig};

use super::{Findings, IF_ACCESS_DENIED};

pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("configuration");
    if let Err(error) = config.check() {
        found.bad(error.to_string(), "docs/reference/settings.md lists the keys");
        return found;
    }
    let mut config = config.clone();
    config.take_stored_role();
    let config = &config;
    let roster = DataDir::roster_at(&config.data_dir);
    let roster = roster.unwrap_or_else(|| CATALOG.roster(&config.members));
    let members = roster.members.len();
    let voters = roster.voters().len();
    let place = if config.is_worker() { "is a worker beside" } else { "of" };
    found.ok(format!("node {} {place} {members} members, {voters} of them voting", config.node.0));
    if voters > 0 && voters.is_multiple_of(2) && !config.is_worker() {
        let remedy =
            format!("add one, or make one an `observer`: {} survive as many failures", voters - 1);
        found.warn(
            format!("{voters} voting members need {} for a majority", voters / 2 + 1),
            remedy,
        );
    }
    data_directory(&mut found, config);
    exposure(&mut found, config);
    if let Some(Err(error)) = config.services.etcd.jwt.as_ref().map(EtcdJwt::check) {
        let help = "docs/reference/settings.md lists the keys of `[etcd.jwt]`";
        found.bad(error.to_string(), help);
    }
    let tables = config.certificates();
    let signing = config.services.etcd.jwt.iter().filter_map(|jwt| jwt.private_key.as_ref());
    let keys = tables.iter().map(|table| &table.key);
    let secrets = keys.chain(&config.member_secret_file).chain(signing);
    secrets.for_each(|path| check_secret_file(&mut found, path));
    let tokens = config.admin_access.as_ref().and_then(|access| access.tokens.as_ref());
    tokens.into_iter().for_each(|path| check_secret_file(&mut found, path));
    found
}

fn data_directory(found: &mut Findings, config: &ServeConfig) {
    let path = config.data_dir.display();
    match DataDir::identity_of(&config.data_dir) {
        Ok(identity) if identity.node == config.node => {
            found.ok(format!(
                "{path} is node {} of cluster {:x}",
                config.node.0, identity.cluster.0
            ));
            if let Ok(directory) = config.data_dir.metadata() {
                ownership(found, &config.data_dir, directory.uid());
            }
        }
        Ok(identity) => {
            let what =
                format!("{path} belongs to node {}, not to {}", identity.node.0, config.node.0);
            found.bad(what, "check `node` and `data_dir`");
        }
        Err(error @ DataDirError::NotFormatted { .. }) if config.managed => {
            found.bad(error.to_string(), IF_MANAGED_DATA_IS_GONE);
        }
        Err(DataDirError::NotFormatted { .. }) if !config.data_dir.exists() => {
            found.ok(format!(
                "{path} does not exist yet; `quorate up` or `quorate format` makes it"
            ));
        }
        Err(error @ DataDirError::NotFormatted { .. }) => {
            let remedy = "`quorate format` makes a new data directory; if there was one before, its data is lost: remove the member and add a new one";
            found.bad(error.to_string(), remedy);
        }
        Err(error @ DataDirError::Restored { .. }) => found.bad(error.to_string(), IF_RESTORED),
        Err(error @ DataDirError::Io { .. }) => found.bad(error.to_string(), IF_ACCESS_DENIED),
        Err(error @ DataDirError::Version { .. }) => {
            found.bad(error.to_string(), "use a build that reads this format");
        }
        Err(error) => found
            .bad(error.to_string(), "restore the file from a backup of this node's own directory"),
    }
}

/// Looks for files owned by another user, such as root, because the node may be unable to open
/// them.
fn ownership(found: &mut Findings, directory: &Path, owner: u32) {
    let log = DataDir::log_of(directory);
    let places = [directory, log.as_path()].into_iter();
    let files = places.filter_map(|place| std::fs::read_dir(place).ok()).flatten().flatten();
    // Skip `lost+found`, which is always owned by root.
    let mut files = files.filter(|file| file.file_name() != "lost+found");
    let strange = files.find(|file| file.metadata().is_ok_and(|file| file.uid() != owner));
    if let Some(file) = strange {
        let what = format!(
            "{} does not belong to the owner of {}",
            file.path().display(),
            directory.display()
        );
        let remedy = format!("chown -R --reference={0} {0}", directory.display());
        found.warn(what, remedy);
    }
}

/// Checks that non-loopback ports are protected.
fn exposure(found: &mut Findings, config: &ServeConfig) {
    let Some(own) = config.own_address() else { return };
    let member = own.member_listen.as_ref().unwrap_or(&own.member);
    let guarded = config.member_tls.is_some() || config.member_secret_file.is_some();
    if !guarded && reaches_out(member) {
        let what = format!(
            "the members' port {member} is open beyond loopback, and accepts anybody as a member"
        );
        found.bad(what, "set `member_tls` or `member_secret_file`");
    }
    let of_members = |key| if own.worker { None } else { own.port(key) };
    let plain = [
        ("ZooKeeper clients", of_members(quorate_server::ZOOKEEPER_PORT)),
        ("etcd clients", of_members(quorate_server::ETCD_PORT)),
        ("administrators", Some(own.admin)),
    ];
    for (who, address) in plain {
        let Some(address) = address.filter(|address| !address.ip().is_loopback()) else { continue };
        let lack = match who {
            "etcd clients" if config.services.etcd.needs_tls() => None,
            "administrators" => missing_admin_protection(config),
            _ => Some("without TLS"),
        };
        let Some(lack) = lack else { continue };
        let what = format!("{address} is open to {who} beyond loopback {lack}");
        let remedy = match who {
            "administrators" => "bind it to loopback, or set `admin_tls` and `admin_access`",
            _ => {
                "use TLS (`[zookeeper.tls]`, `[etcd.tls]`), or make sure that a firewall admits only your clients"
            }
        };
        found.warn(what, remedy);
    }
}

/// Returns the security measure that the admin port would still need if it were exposed, if any.
fn missing_admin_protection(config: &ServeConfig) -> Option<&'static str> {
    let Some(tls) = &config.admin_tls else { return Some("without TLS") };
    let asks = config.admin_asks_for_credentials() || tls.client_certificate.is_needed();
    if asks { None } else { Some("without authentication") }
}

fn reaches_out(address: &str) -> bool {
    let loopback = |address: SocketAddr| address.ip().is_loopback();
    let mut all = address.to_socket_addrs().into_iter().flatten();
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback())
        || all.any(|address| !loopback(address))
}

/// Reports a secret file that other users can read.
fn check_secret_file(found: &mut Findings, path: &Path) {
    let Ok(metadata) = path.metadata() else { return };
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o007 != 0 {
        let what =
            format!("every user of this machine can read {} (mode {mode:o})", path.display());
        found.warn(what, format!("chmod 600 {}", path.display()));
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{ClusterId, NodeId};
    use quorate_server::{ClientCertificate, ClientTls};

    use super::super::planned_configs;
    use super::*;

    fn messages(config: &ServeConfig) -> Vec<String> {
        let mut found = Findings::about("configuration");
        exposure(&mut found, config);
        found.all.into_iter().map(|finding| finding.cause).collect()
    }

    /// Files with the wrong owner are reported. Running `sudo quorate format` in the service user's
    /// directory creates such files.
    #[test]
    fn files_owned_by_another_user_are_reported() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        DataDir::format(directory, ClusterId(1), NodeId(1)).unwrap();
        let owner = directory.metadata().unwrap().uid();
        let count_findings = |owner| {
            let mut found = Findings::about("configuration");
            ownership(&mut found, directory, owner);
            found.all.len()
        };
        assert_eq!((count_findings(owner), count_findings(owner + 1)), (0, 1));
    }

    /// A port with TLS but no authentication is reported as lacking authentication.
    #[test]
    fn an_exposed_port_without_tls_or_authentication_is_reported() {
        let mut config = planned_configs(Path::new("/nonexistent")).unwrap().remove(0);
        config.members[0].admin = "10.0.0.1:8080".parse().unwrap();
        let open = "10.0.0.1:8080 is open to administrators beyond loopback";
        assert_eq!(messages(&config), [format!("{open} without TLS")]);
        let tls = |client_certificate| ClientTls {
            certificate: "n1.pem".into(),
            key: "n1.key".into(),
            ca: None,
            crl: None,
            client_certificate,
        };
        config.admin_tls = Some(tls(ClientCertificate::None));
        assert_eq!(messages(&config), [format!("{open} without authentication")]);
        config.admin_tls = Some(tls(ClientCertificate::Need));
        assert!(messages(&config).is_empty());
    }
}
