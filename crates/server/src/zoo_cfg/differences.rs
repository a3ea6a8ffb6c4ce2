//! Warnings for the `zoo.cfg` settings that Quorate does not apply.

use std::path::Path;

use super::settings::{Setting, Settings};

/// Keys that are ignored silently, because they tune a feature that Quorate lacks or manages
/// automatically. `*` is a wildcard.
const WITHOUT_EFFECT: &[&str] = &[
    "admin.httpVersion",
    "admin.idleTimeout",
    "admin.rateLimiterIntervalInMS",
    "admin.snapshot.enabled",
    "advancedFlowControlEnabled",
    "audit.impl.class",
    "autopurge.*",
    "bitHashCacheSize",
    "client.certReload",
    "clientPortListenBacklog",
    "clientTcpKeepAlive",
    "closeSessionTxn.enabled",
    "cnxTimeout",
    "commitLogCount",
    "commitProcessor.*",
    "connectToLearnerMasterLimit",
    "datadir.autocreate",
    "db.autocreate",
    "digest.enabled",
    "electionAlg",
    "electionPortBindRetry",
    "emulate353TTLNodes",
    "enableEagerACLCheck",
    "enableServer",
    "extendedTypesEnabled",
    "fastleader.*",
    "flushDelay",
    "follower.*",
    "forceSnapshotSync",
    "forward_learner_requests_to_commit_processor_disabled",
    "fsync.warningthresholdms",
    "globalOutstandingLimit",
    "initLimit",
    "intBufferStartingSizeBytes",
    "jute.maxbuffer.extrasize",
    "jvm.pause.*",
    "largeRequest*",
    "leader.*",
    "leaderConnectDelayDuringRetryMs",
    "learner.*",
    "maxBatchSize",
    "maxConcurrentDiffSyncs",
    "maxConcurrentSnapSyncs",
    "maxGetChildrenResponseCacheSize",
    "maxInProcessingDeadWatchers",
    "maxResponseCacheSize",
    "maxTimeToWaitForEpoch",
    "maxWriteQueuePollTime",
    "messageTracker.*",
    "metricsProvider.*",
    "multiAddress.*",
    "netty.*",
    "nio.*",
    "observer.*",
    "observerMaster*",
    "outstandingHandshake.limit",
    "preAllocSize",
    "quorum.auth.*",
    "quorum.cnxn.threads.size",
    "quorumCnxnTimeoutMs",
    "request*",
    "serializeLastProcessedZxid.enabled",
    "serverCnxnFactory",
    "snapCount",
    "snapSizeLimitInKb",
    "snapshot*",
    "ssl.*allowReverseDnsLookup",
    "ssl.*andshakeDetectionTimeoutMillis",
    "ssl.hostnameVerification",
    "ssl.sslProvider",
    "sslQuorumReloadCertFiles",
    "standaloneEnabled",
    "syncEnabled",
    "syncLimit",
    "tcpKeepAlive",
    "throttled*",
    "txnLogSizeLimitInKb",
    "version",
    "watchManagerName",
    "watcherClean*",
    "znode.container.*",
];

/// Settings that cause a warning. Each entry holds the key, the value and a description of what
/// Quorate does instead. `*` is a wildcard.
const DIFFERENT: &[(&str, &str, &str)] = &[
    (
        "DigestAuthenticationProvider.digestAlg",
        "*",
        "password digests always use SHA-1, so ACL entries with other digests match no client",
    ),
    ("DigestAuthenticationProvider.enabled", "false", "digest authentication is always available"),
    ("IPAuthenticationProvider.usexforwardedfor", "true", "X-Forwarded-For is ignored"),
    (
        "SASLAuthenticationProvider.superPassword",
        "*",
        "`superUser` names the superuser, whose password is in `sasl_passwords` (docs/reference/settings.md)",
    ),
    (
        "X509AuthenticationProvider.clientCertIdType",
        "SAN",
        "clients are identified by their certificate's subject",
    ),
    ("admin.commandURL", "*", "commands are always served at /commands"),
    (
        "admin.portUnification",
        "true",
        "the admin port serves only TLS with `admin.forceHttps`, and only plain HTTP without it",
    ),
    ("admin.restore.enabled", "true", "use `quorate restore` to create a cluster from a backup"),
    ("audit.enable", "true", "no audit log is written"),
    ("client.portUnification", "true", "TLS clients must connect to `secureClientPort`"),
    ("connection*", "*", "connections are not throttled; `maxCnxns` limits their number"),
    ("dataLogDir", "*", "the log is in dataDir"),
    ("enforceQuota", "false", "hard limits are enforced"),
    ("fips-mode", "true", "the cryptography is not FIPS-certified"),
    ("forceSync", "no", "writes are always synced before they are acknowledged"),
    ("kerberos.*", "*", "Kerberos is not supported"),
    ("leaderServes", "no", "the leader serves clients too"),
    ("localSessions*Enabled", "true", "every session is replicated"),
    ("oraclePath", "*", "a quorum is always a majority of the voters"),
    ("portUnification", "true", "only `sslQuorum` decides whether members use TLS"),
    ("skipACL", "yes", "access control lists are enforced"),
    (
        "*.ciphersuites",
        "*",
        "the ciphers are fixed: TLS 1.3 suites, and TLS 1.2 suites with forward secrecy",
    ),
    ("ssl.quorum.hostnameVerification", "false", "a member's certificate must name its host"),
];

/// The supported authentication providers. An entry includes a warning if the provider behaves
/// differently from ZooKeeper's.
const PROVIDERS: [(&str, Option<&str>); 4] = [
    ("DigestAuthenticationProvider", None),
    ("IPAuthenticationProvider", None),
    ("X509AuthenticationProvider", None),
    (
        "SASLAuthenticationProvider",
        Some(
            "JAAS files are not read; define SASL users in `sasl_passwords` (docs/reference/settings.md)",
        ),
    ),
];

/// Returns warnings for the settings that were not applied, and for any ZooKeeper data found in the
/// data directory.
pub(super) fn warnings(settings: &Settings, data_dir: &Path) -> Vec<String> {
    let mut warnings: Vec<String> = settings.rest().filter_map(difference).collect();
    if data_dir.join("version-2").exists() {
        let text = "contains ZooKeeper data (version-2), which is ignored; use `quorate import zookeeper` to migrate it";
        warnings.push(format!("{} {text}", data_dir.display()));
    }
    warnings
}

fn difference(setting: &Setting) -> Option<String> {
    let key = &setting.key;
    let shown = setting.shown();
    if let Some((_, value, instead)) = DIFFERENT.iter().find(|(known, ..)| matches(known, key)) {
        let differs = *value == "*" || value.eq_ignore_ascii_case(&setting.text);
        return differs.then(|| format!("{shown} has no effect: {instead}"));
    }
    if key.starts_with("authProvider") {
        return match PROVIDERS.iter().find(|(known, _)| setting.text.ends_with(known)) {
            Some((_, follows)) => follows.map(|follows| format!("{shown}: {follows}")),
            None => Some(format!(
                "{shown} has no effect: this provider is not supported, so ACL entries with its scheme match no client"
            )),
        };
    }
    let is_tuning = WITHOUT_EFFECT.iter().any(|known| matches(known, key));
    (!is_tuning).then(|| format!("{shown} is an unknown setting and has no effect"))
}

/// Whether a key matches a pattern with at most one `*`.
fn matches(known: &str, key: &str) -> bool {
    match known.split_once('*') {
        Some((begin, end)) => {
            key.len() >= begin.len() + end.len() && key.starts_with(begin) && key.ends_with(end)
        }
        None => known == key,
    }
}
