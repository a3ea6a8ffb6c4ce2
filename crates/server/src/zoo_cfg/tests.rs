//! Tests with typical `zoo.cfg` files.

use quorate_runtime::tls::ClientCertificate;
use quorate_zookeeper_service::PORT;
use tempfile::TempDir;

use super::*;

/// A temporary directory that holds the files for a test.
pub(super) struct Files(TempDir);

impl Files {
    pub(super) fn new(files: &[(&str, &str)]) -> Self {
        let directory = TempDir::new().unwrap();
        for (name, text) in files {
            let text = text.replace("HERE", &directory.path().display().to_string());
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        Self(directory)
    }

    pub(super) fn read(&self) -> Result<ZooCfg, ConfigError> {
        ZooCfg::read(&self.0.path().join("zoo.cfg"))
    }
}

pub(super) fn read(files: &[(&str, &str)]) -> ZooCfg {
    Files::new(files).read().unwrap()
}

/// The error message for an invalid file.
pub(super) fn refusal(text: &str) -> String {
    Files::new(&[("zoo.cfg", text)]).read().unwrap_err().to_string()
}

/// ZK-18: a typical configuration file for three servers works without changes.
#[test]
fn an_ensembles_file_is_read_as_is() {
    let ZooCfg { config, warnings } = read(&[
        ("myid", "2\n"),
        (
            "zoo.cfg",
            "# three servers\ntickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=HERE\nclientPort=2181\n\
             server.1=zk1.example:2888:3888\nserver.2=zk2.example:2888:3888\nserver.3=zk3.example:2888:3888\n\
             maxClientCnxns=0\nautopurge.snapRetainCount=3\nautopurge.purgeInterval=24\n\
             4lw.commands.whitelist=*\njute.maxbuffer=0x3fffff\nquorumListenOnAllIPs=true\n\
             metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
             metricsProvider.httpPort=7000\n",
        ),
    ]);
    assert_eq!(warnings, [""; 0]);
    config.check().unwrap();
    assert_eq!(config.node.0, 2);
    let zookeeper = &config.services.zookeeper;
    let timeouts = (zookeeper.session_timeout_min_ms, zookeeper.session_timeout_max_ms);
    assert_eq!(timeouts, (4_000, 40_000));
    assert_eq!((zookeeper.packet_bytes_max, zookeeper.listing_bytes_max), (0x3f_ffff, 0x3f_ffff));
    assert_eq!(zookeeper.connections_per_address_max, 0);
    assert_eq!(config.metrics.unwrap().to_string(), "0.0.0.0:7000");
    assert!(zookeeper.open_words().unwrap().contains(*b"wchc"));
    let own = config.own_address().unwrap();
    assert_eq!(own.member, "zk2.example:2888");
    assert_eq!(own.member_listen.as_deref(), Some("0.0.0.0:2888"));
    assert_eq!(own.port(PORT), "0.0.0.0:2181".parse().ok());
    assert_eq!(own.admin.to_string(), "127.0.0.1:8080");
    assert_eq!(config.members.len(), 3);
}

/// ZK-18: servers and their client ports can come from `dynamicConfigFile`.
#[test]
fn a_dynamic_file_holds_the_servers() {
    let ZooCfg { config, warnings } = read(&[
        ("myid", "3"),
        ("zoo.cfg", "dataDir=HERE\ndynamicConfigFile=zoo.cfg.dynamic\nreconfigEnabled=true\n"),
        (
            "zoo.cfg.dynamic",
            "server.1=10.0.0.1:2888:3888:participant;10.0.0.1:2181\n\
             server.2=[fd00::2]:2888:3888:participant;2182\nserver.3=10.0.0.3:2888:3888;localhost:2183\n",
        ),
    ]);
    assert_eq!(warnings, [""; 0]);
    let clients: Vec<String> =
        config.members.iter().map(|member| member.port(PORT).unwrap().to_string()).collect();
    assert_eq!(clients, ["10.0.0.1:2181", "[::]:2182", "127.0.0.1:2183"]);
    assert_eq!(config.members[1].member, "[fd00::2]:2888");
}

#[test]
fn a_standalone_server_needs_neither_server_lines_nor_myid() {
    let ZooCfg { config, .. } = read(&[("zoo.cfg", "dataDir = HERE\nclientPort = 2181\n")]);
    config.check().unwrap();
    assert_eq!((config.node.0, config.members.len()), (1, 1));
    assert_eq!(config.services.zookeeper.connections_per_address_max, 60);
}

#[test]
fn a_byte_order_mark_does_not_hide_the_first_setting() {
    let text = "\u{feff}maxClientCnxns = 7\ndataDir = HERE\nclientPort = 2181\n";
    let ZooCfg { config, .. } = read(&[("zoo.cfg", text)]);
    assert_eq!(config.services.zookeeper.connections_per_address_max, 7);
}

/// ZK-18: key stores and trust stores in PEM format are converted to TLS settings.
#[test]
fn pem_key_and_trust_stores_configure_tls() {
    let ZooCfg { config, warnings } = read(&[(
        "zoo.cfg",
        "dataDir=HERE\nclientPort=2181\nsecureClientPort=2281\nssl.keyStore.location=server.pem\n\
         ssl.trustStore.location=/etc/ca.pem\nssl.clientAuth=want\nssl.keyStore.password=x\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n",
    )]);
    assert_eq!(warnings, [""; 0]);
    let tls = config.services.zookeeper.tls.as_ref().unwrap();
    assert!(tls.certificate.is_absolute() && tls.certificate.ends_with("server.pem"));
    assert_eq!(tls.ca.as_deref(), Some(Path::new("/etc/ca.pem")));
    assert_eq!(tls.client_certificate, ClientCertificate::Want);
    config.check().unwrap();
    assert_eq!(
        config.members[0].port(quorate_zookeeper_service::TLS_PORT).unwrap().to_string(),
        "0.0.0.0:2281"
    );
}

/// ZK-18: the superusers and the allowed four-letter words are read from `zoo.cfg`.
#[test]
fn superusers_and_the_four_letter_word_whitelist_are_imported() {
    let ZooCfg { config, warnings } = read(&[(
        "zoo.cfg",
        "dataDir=HERE\nclientPort=2181\n4lw.commands.whitelist=ruok, srvr,gtmk\nenforceQuota=true\nextendedTypesEnabled=true\n\
         zookeeper.X509AuthenticationProvider.superUser=CN=root\nzookeeper.superUser=admin\n",
    )]);
    assert_eq!(warnings, ["4lw.commands.whitelist: gtmk is not supported"]);
    config.check().unwrap();
    let zookeeper = &config.services.zookeeper;
    assert_eq!(zookeeper.four_letter_words, ["ruok", "srvr"]);
    assert_eq!(zookeeper.x509_super_user.as_deref(), Some("CN=root"));
    assert_eq!(zookeeper.sasl_super_user.as_deref(), Some("admin"));
}

/// Each ignored setting causes a warning that says what happens instead. No warning reveals a password.
#[test]
fn ignored_settings_produce_warnings() {
    let ZooCfg { warnings, .. } = read(&[(
        "zoo.cfg",
        "dataDir=HERE\nclientPort=2181\nforceSync=no\nfancyNewKey=1\ndataLogDir=/log\nskipACL=no\nsnapCount=10\nenforceQuota=false\n\
         ssl.quorum.ciphersuites=A\nSASLAuthenticationProvider.superPassword=hunter2\nnewPassword=hunter2\nauthProvider.1=org.example.Own\n",
    )]);
    let messages = [
        "SASLAuthenticationProvider.superPassword has no effect: `superUser` names",
        "authProvider.1=org.example.Own has no effect: this provider is not supported",
        "dataLogDir=/log has no effect: the log is in dataDir",
        "enforceQuota=false has no effect: hard limits are enforced",
        "fancyNewKey=1 is an unknown setting and has no effect",
        "forceSync=no has no effect: writes are always synced before they are acknowledged",
        "newPassword is an unknown setting and has no effect",
        "ssl.quorum.ciphersuites=A has no effect: the ciphers are",
    ];
    assert_eq!(warnings.len(), messages.len(), "{warnings:#?}");
    for (warning, messages) in warnings.iter().zip(messages) {
        assert!(warning.starts_with(messages), "{warning}");
    }
}

/// An error names the file and line.
#[test]
fn mistakes_are_named() {
    for (text, messages) in [
        ("dataDir=HERE\ntickTime=soon\n", "line 2: tickTime=soon is not a number"),
        (
            "dataDir=HERE\nreconfigEnabled=on\n",
            "line 2: reconfigEnabled=on: write `true` or `false`",
        ),
        ("dataDir\n", "line 1: `dataDir` has no value"),
        ("clientPort=2181\n", "`dataDir` is missing"),
        ("dataDir=HERE\nserver.1=a:1:2\nserver.2=b:1:2\n", "myid"),
        ("dataDir=HERE\nserver.1=zk1\n", "line 2: server.1=zk1: expected host:port:port"),
        (
            "dataDir=HERE\nserver.1=zk1:1:2:witness\n",
            "the role must be `participant` or `observer`",
        ),
    ] {
        let refused = refusal(text);
        assert!(refused.contains(messages), "{text:?} gives {refused}");
    }
}

const THREE: &str =
    "server.1=localhost:2888:3888\nserver.2=localhost:2889:3889\nserver.3=localhost:2890:3890\n";

/// ZK-18: every variant of the properties syntax gives the same configuration.
#[test]
fn equivalent_syntax_gives_the_same_configuration() {
    let plain = format!("tickTime=2000\ndataDir=HERE\nclientPort=2181\n{THREE}");
    let messages = |text: &str| {
        let ZooCfg { config, warnings } = read(&[("myid", "1\n"), ("zoo.cfg", text)]);
        assert_eq!(warnings, [""; 0]);
        config.check().unwrap();
        let members = config.members.iter().map(|member| format!("{member:?}"));
        (config.services.zookeeper.session_timeout_min_ms, members.collect::<Vec<_>>())
    };
    for text in [
        plain.replace('=', ": "),
        plain.replace('=', " "),
        plain.replace('=', " = ").replace('\n', "\r\n"),
        plain.replace(':', "\\:"),
        plain.replace("=localhost", "=\\\n    localhost"),
        plain.replace("tickTime=2000", "tickTime=2000\nminSessionTimeout=-1\nmaxSessionTimeout=-1"),
        plain.replace("3888\n", "3888:PARTICIPANT\n"),
    ] {
        assert_eq!(messages(&text), messages(&plain), "{text}");
    }
}

/// If there is only one `server.N` line, the server's id is taken from that line.
#[test]
fn the_only_server_needs_no_myid() {
    let text = "dataDir=HERE\nclientPort=2181\nserver.3=localhost:2888:3888\n";
    let ZooCfg { config, .. } = read(&[("zoo.cfg", text)]);
    config.check().unwrap();
    assert_eq!((config.node.0, config.members.len()), (3, 1));
}

#[test]
fn a_real_server_256_is_not_mistaken_for_server_0() {
    let text = "dataDir=HERE\nclientPort=2181\nserver.256=a:1:2\n";
    assert_eq!(read(&[("zoo.cfg", text)]).warnings, [""; 0]);
    let refused = refusal(&format!("{text}server.0=b:1:2\n"));
    assert!(refused.contains("line 4: server.0=b:1:2: it would become node 256"), "{refused}");
}

#[test]
fn a_timeout_in_seconds_is_reported_as_a_wrong_unit() {
    let text = "dataDir=HERE\nclientPort=2181\nmaxSessionTimeout=40\n";
    let refused = read(&[("zoo.cfg", text)]).config.check().unwrap_err().to_string();
    assert!(refused.contains("40 milliseconds"), "{refused}");
}
