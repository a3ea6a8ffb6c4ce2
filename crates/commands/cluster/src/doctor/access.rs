//! Names every port that admits clients without authentication, and what tasks can reach.

use std::net::SocketAddr;

use quorate_server::{
    ClientCertificate, ClientTls, ETCD_PORT, ServeConfig, ZOOKEEPER_PORT, ZOOKEEPER_TLS_PORT,
    can_close_ports,
};

use super::{Finding, Findings};

const LOCAL_USERS: &str = "every local user and task";

/// A port, whether it admits clients without credentials, and the settings that change that.
type Port = (&'static str, Option<SocketAddr>, bool, &'static str);

pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("access");
    for (who, address, is_open, remedy) in ports(config) {
        if !is_open {
            continue;
        }
        let Some(address) = address else { continue };
        let reach = if address.ip().is_loopback() { LOCAL_USERS } else { "the network" };
        found.warn(format!("{address} ({who}) is open to {reach} without authentication"), remedy);
    }
    if config.owner_only {
        found.ok("on loopback, the services admit only the node's Unix user and root");
    }
    if config.admin_trusts_owner() {
        found.ok(
            "only the node's Unix user and root can do more than read the status on the admin port",
        );
        if config.services.jobs.slots > Some(0) && !can_close_ports() {
            let what =
                "this kernel cannot keep tasks from the admin port, where they can read all data";
            found.warn(what, "set `[admin_access]`, or use Linux 6.7 or later with Landlock");
        }
    }
    if config.managed {
        found.ok("the services and the admin port admit only the cluster's users");
    }
    found
}

/// Replaces the warnings about open loopback ports with one.
pub(super) fn merge_local_warnings(findings: &mut Vec<Finding>) {
    let is_local = |finding: &Finding| finding.cause.contains(LOCAL_USERS);
    let Some(first) = findings.iter().position(is_local) else { return };
    let count = findings.extract_if(.., |finding| is_local(finding)).count();
    let mut merged = Findings::about("access");
    merged.warn(
        format!("{count} loopback ports are open to {LOCAL_USERS} without authentication"),
        "create the cluster with `quorate up --secure`; `--json` lists the ports",
    );
    findings.splice(first..first, merged.all);
}

fn asks(tls: Option<&ClientTls>) -> bool {
    tls.is_some_and(|tls| tls.client_certificate.is_needed())
}

fn ports(config: &ServeConfig) -> Vec<Port> {
    let Some(own) = config.own_address() else { return Vec::new() };
    let services = &config.services;
    let of_members = |key| if own.worker { None } else { own.port(key) };
    let etcd = &services.etcd;
    let redis = &services.redis;
    let files = &services.files;
    let member = own.member_listen.as_ref().unwrap_or(&own.member);
    let member =
        std::net::ToSocketAddrs::to_socket_addrs(member).ok().and_then(|mut all| all.next());
    let has_secret = config.member_tls.is_some() || config.member_secret_file.is_some();
    // `owner_only` does not apply to the admin port or the metrics.
    let is_exposed = |(_, address, ..): &Port| {
        !config.owner_only || address.is_some_and(|it| !it.ip().is_loopback())
    };
    let members = ("members", member, !has_secret, "set `member_tls` or `member_secret_file`");
    let advice = "let guests authenticate their clients, or use a firewall";
    let guests = ("guests and their edge", services.guests.listen, true, advice);
    let mut ports = Vec::from_iter([members, guests].into_iter().filter(is_exposed));
    ports.extend([
        (
            "administrators",
            Some(own.admin),
            config.admin_trusts_everyone,
            "remove `admin_trusts_everyone`",
        ),
        (
            "metrics",
            config.metrics,
            !asks(config.metrics_tls.as_ref()),
            "set `metrics_tls`, if metrics are confidential",
        ),
    ]);
    if config.managed {
        return ports;
    }
    let redis_is_open = redis.password_file.is_none() && !asks(redis.tls.as_ref());
    let certifies =
        files.tls.as_ref().is_some_and(|it| it.client_certificate != ClientCertificate::None);
    let password = "set `password_file` in `[redis]`, unless ACLs require a password";
    let of_services = [
        (
            "ZooKeeper",
            of_members(ZOOKEEPER_PORT),
            true,
            "protect znodes with ACLs, or use only `zookeeper_tls`",
        ),
        (
            "ZooKeeper with TLS",
            of_members(ZOOKEEPER_TLS_PORT),
            !asks(services.zookeeper.tls.as_ref()),
            "require client certificates in `[zookeeper.tls]`",
        ),
        (
            "etcd",
            of_members(ETCD_PORT),
            etcd.also_plain || !asks(etcd.tls.as_ref()),
            "require client certificates in `[etcd.tls]`, unless you have run `etcdctl auth enable`",
        ),
        ("Redis", redis.listen, redis_is_open, password),
        ("Sentinel", redis.sentinel_listen, redis_is_open, password),
        (
            "WebHDFS",
            files.listen,
            !asks(files.tls.as_ref())
                && (files.allow_anonymous || !certifies && files.tokens.is_none()),
            "set `tokens` in `[files]`, without `allow_anonymous`",
        ),
    ];
    ports.extend(of_services.into_iter().filter(is_exposed));
    ports
}

#[cfg(test)]
mod tests {
    use super::super::planned_configs;
    use super::*;

    #[test]
    fn every_port_without_authentication_is_named() {
        let mut config = planned_configs(std::path::Path::new("/nonexistent")).unwrap().remove(0);
        config.services.redis.listen = Some("127.0.0.1:6379".parse().unwrap());
        let open = |config: &ServeConfig| {
            let named = ports(config).into_iter().filter(|port| port.1.is_some() && port.2);
            named.map(|port| port.0).collect::<Vec<_>>()
        };
        assert_eq!(open(&config), [""; 0]);
        config.owner_only = false;
        assert!(
            ["ZooKeeper", "etcd", "Redis", "guests and their edge"]
                .iter()
                .all(|who| open(&config).contains(who))
        );
        assert!(!open(&config).contains(&"administrators"));
        config.admin_trusts_everyone = true;
        config.services.redis.password_file = Some("password".into());
        assert!(open(&config).contains(&"administrators") && !open(&config).contains(&"Redis"));
    }
}
