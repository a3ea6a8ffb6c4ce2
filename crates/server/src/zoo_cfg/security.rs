//! The encryption and authentication settings of `zoo.cfg`. If a setting cannot be enforced,
//! startup fails, so the node never admits clients that ZooKeeper would reject.

use std::path::PathBuf;

use quorate_runtime::config::ConfigError;
use quorate_runtime::tls::{ClientCertificate, ClientTls, MemberTls};
use quorate_zookeeper_service::{PORT, TLS_PORT};

use super::settings::{Setting, Settings};
use crate::ServeConfig;

/// Reads the TLS settings for clients, members and the admin port. Fails if a requirement cannot be enforced.
pub(super) fn read(
    settings: &mut Settings,
    config: &mut ServeConfig,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let clients = Stores::read(settings, "ssl")?;
    let members = Stores::read(settings, "ssl.quorum")?;
    let client_certificate = take_client_auth(settings)?;
    settings.take("ssl.quorum.clientAuth"); // members always present a certificate
    let listens = config.own_address().is_some_and(|own| own.port(TLS_PORT).is_some());
    if listens {
        let tls = clients.server(client_certificate);
        let tls = tls.ok_or_else(|| missing("`secureClientPort` needs `ssl.keyStore.location`"))?;
        config.services.zookeeper.tls = Some(tls);
    }
    if settings.take_flag("sslQuorum")? {
        let cause = "`sslQuorum=true` needs `ssl.quorum.keyStore.location` and `ssl.quorum.trustStore.location`";
        config.member_tls = Some(members.members().ok_or_else(|| missing(cause))?);
    }
    read_admin_tls(settings, &members, config)?;
    for (prefix, is_used) in [
        ("ssl", listens),
        ("ssl.quorum", config.member_tls.is_some()),
        ("metricsProvider.ssl", config.metrics_tls.is_some()),
    ] {
        refuse_unchecked(settings, prefix, is_used)?;
    }
    refuse_anonymous_clients(settings, config)?;
    refuse_anonymous_members(settings, config, warnings)
}

fn missing(cause: &str) -> ConfigError {
    ConfigError::Invalid(cause.to_owned())
}

/// A key store (certificate and private key) and a trust store, both PEM files.
pub(super) struct Stores {
    key: Option<PathBuf>,
    auth: Option<PathBuf>,
}

impl Stores {
    pub(super) fn read(settings: &mut Settings, prefix: &str) -> Result<Self, ConfigError> {
        Ok(Self {
            key: take_store(settings, &format!("{prefix}.keyStore"))?,
            auth: take_store(settings, &format!("{prefix}.trustStore"))?,
        })
    }

    /// Returns the TLS settings for a listener, or `None` if no key store is configured.
    pub(super) fn server(&self, client_certificate: ClientCertificate) -> Option<ClientTls> {
        let certificate = self.key.clone()?;
        let key = self.key.clone()?;
        Some(ClientTls { certificate, key, ca: self.auth.clone(), crl: None, client_certificate })
    }

    fn members(&self) -> Option<MemberTls> {
        let certificate = self.key.clone()?;
        let key = self.key.clone()?;
        Some(MemberTls { certificate, key, ca: self.auth.clone()? })
    }
}

fn take_store(settings: &mut Settings, prefix: &str) -> Result<Option<PathBuf>, ConfigError> {
    settings.take(&format!("{prefix}.password"));
    settings.take(&format!("{prefix}.passwordPath"));
    let kind = settings.take(&format!("{prefix}.type"));
    let Some(location) = settings.take(&format!("{prefix}.location")) else { return Ok(None) };
    let is_pem = match kind.filter(|kind| !kind.text.is_empty()) {
        Some(kind) => kind.text.eq_ignore_ascii_case("PEM"),
        None => location.text.ends_with(".pem"),
    };
    if !is_pem {
        let cause = "only PEM stores are read; convert it (keytool -importkeystore to PKCS12, then \
                     openssl pkcs12 -nodes) and name the .pem file";
        return Err(location.refused(cause));
    }
    Ok(Some(PathBuf::from(location.text)))
}

fn take_client_auth(settings: &mut Settings) -> Result<ClientCertificate, ConfigError> {
    let Some(setting) = settings.take("ssl.clientAuth") else { return Ok(ClientCertificate::Need) };
    match setting.text.to_ascii_lowercase().as_str() {
        "none" => Ok(ClientCertificate::None),
        "want" => Ok(ClientCertificate::Want),
        "need" | "" => Ok(ClientCertificate::Need),
        _ => Err(setting.refused("expected `none`, `want` or `need`")),
    }
}

/// Reads the AdminServer's TLS settings. As in ZooKeeper, the AdminServer uses the quorum
/// certificates.
fn read_admin_tls(
    settings: &mut Settings,
    stores: &Stores,
    config: &mut ServeConfig,
) -> Result<(), ConfigError> {
    let by_certificate = settings.take_if_true("admin.needClientAuth")?;
    let Some(demand) = settings.take_if_true("admin.forceHttps")?.or(by_certificate.clone()) else {
        return Ok(());
    };
    let certificate =
        if by_certificate.is_some() { ClientCertificate::Need } else { ClientCertificate::None };
    let cause = "`ssl.quorum.keyStore.location` is missing; the AdminServer needs it for TLS";
    config.admin_tls = Some(stores.server(certificate).ok_or_else(|| demand.refused(cause))?);
    Ok(())
}

/// Unsupported certificate checks, with their error messages.
const UNCHECKED: [(&str, &str); 3] = [
    (
        "crl",
        "revocation lists are not downloaded; name a local file with `crl` in `[zookeeper.tls]` (docs/reference/settings.md)",
    ),
    ("ocsp", "OCSP revocation checks are not supported"),
    (
        "clientHostnameVerification",
        "the name in a client's certificate is not compared with its address",
    ),
];

/// Keys that name Java classes for custom certificate validation.
const CLASSES: [&str; 2] = ["authProvider", "context.supplier.class"];

/// Fails if a port uses TLS and its settings require checks that Quorate does not perform.
fn refuse_unchecked(
    settings: &mut Settings,
    prefix: &str,
    is_used: bool,
) -> Result<(), ConfigError> {
    for (name, cause) in UNCHECKED {
        if let Some(demand) = settings.take_if_true(&format!("{prefix}.{name}"))?
            && is_used
        {
            return Err(demand.refused(cause));
        }
    }
    for name in CLASSES {
        let class = settings.take(&format!("{prefix}.{name}"));
        let other = class.filter(|class| is_used && !["", "x509"].contains(&&*class.text));
        if let Some(class) = other {
            let cause = "Java classes are not loaded: any certificate signed by a CA in the trust store is accepted";
            return Err(class.refused(cause));
        }
    }
    let [enabled, protocol] =
        ["enabledProtocols", "protocol"].map(|name| settings.take(&format!("{prefix}.{name}")));
    let only_newer =
        |setting: &Setting| setting.text.contains("TLSv1.3") && !setting.text.contains("TLSv1.2");
    match enabled.or(protocol).filter(|setting| is_used && only_newer(setting)) {
        Some(setting) => Err(setting.refused("TLS 1.2 cannot be turned off; remove this setting")),
        None => Ok(()),
    }
}

/// Fails if the file requires client authentication that Quorate cannot enforce.
fn refuse_anonymous_clients(
    settings: &mut Settings,
    config: &ServeConfig,
) -> Result<(), ConfigError> {
    let schemes = settings.take("enforce.auth.schemes").map(|setting| setting.text);
    let cause = "this cannot be enforced: unauthenticated clients can connect, and only ACLs restrict them. \
                 To reject them, use only `secureClientPort`, with `ssl.clientAuth=need`";
    if let Some(demand) = settings.take_if_true("sessionRequireClientSASLAuth")? {
        return Err(demand.refused(cause));
    }
    let schemes = schemes.unwrap_or_default();
    let by_certificate = schemes.split(',').any(|scheme| scheme.trim() == "x509");
    match settings.take_if_true("enforce.auth.enabled")? {
        Some(demand) if !(by_certificate && need_certificates(config)) => {
            Err(demand.refused(cause))
        }
        _ => Ok(()),
    }
}

/// Whether every client of this server must present a certificate.
fn need_certificates(config: &ServeConfig) -> bool {
    let needs = |tls: &ClientTls| tls.client_certificate == ClientCertificate::Need;
    config.own_address().is_some_and(|own| own.port(PORT).is_none())
        && config.services.zookeeper.tls.as_ref().is_some_and(needs)
}

/// Fails if the file requires SASL between members, unless mutual TLS authenticates them instead.
fn refuse_anonymous_members(
    settings: &mut Settings,
    config: &ServeConfig,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let mut demand = |key: &str| settings.take_if_true(&format!("quorum.auth.{key}"));
    let server = demand("serverRequireSasl")?;
    let learner = demand("learnerRequireSasl")?;
    let offered = demand("enableSasl")?;
    if config.member_tls.is_some() {
        return Ok(());
    }
    if let Some(demand) = server.or(learner) {
        let cause = "SASL between members is not supported; set `sslQuorum=true` to authenticate them with certificates";
        return Err(demand.refused(cause));
    }
    let warning = offered.map(|offered| {
        format!("{} has no effect: SASL between members is not supported", offered.shown())
    });
    warnings.extend(warning);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::tests::{read, refusal};
    use super::*;

    const PLAIN: &str = "clientPort=2181\n";
    const TLS: &str =
        "secureClientPort=2281\nssl.keyStore.location=a.pem\nssl.trustStore.location=ca.pem\n";
    const MEMBERS: &str = "clientPort=2181\nsslQuorum=TRUE\nssl.quorum.keyStore.location=a.pem\n\
                           ssl.quorum.trustStore.location=ca.pem\n";

    /// ZK-18: a requirement that cannot be enforced prevents startup. The error identifies the line
    /// and suggests an alternative.
    #[test]
    fn unsupported_security_settings_prevent_startup() {
        for (ports, demand, expected) in [
            (PLAIN, "sslQuorum=True", "`sslQuorum=true` needs `ssl.quorum.keyStore.location`"),
            (PLAIN, "sslQuorum=", "line 3: sslQuorum=: write `true` or `false`"),
            (
                PLAIN,
                "sessionRequireClientSASLAuth=true",
                "line 3: sessionRequireClientSASLAuth=true",
            ),
            (PLAIN, "sessionRequireClientSASLAuth=True", "use only `secureClientPort`"),
            (TLS, "sessionRequireClientSASLAuth=true", "this cannot be enforced"),
            (PLAIN, "enforce.auth.enabled=true\nenforce.auth.schemes=sasl", "enforce.auth.enabled"),
            (PLAIN, "enforce.auth.enabled=true\nenforce.auth.schemes=x509", "enforce.auth.enabled"),
            (TLS, "enforce.auth.enabled=true\nenforce.auth.schemes=sasl", "enforce.auth.enabled"),
            (
                TLS,
                "clientPort=2181\nenforce.auth.enabled=true\nenforce.auth.schemes=x509",
                "enforce.auth.enabled",
            ),
            (
                TLS,
                "ssl.clientAuth=want\nenforce.auth.enabled=true\nenforce.auth.schemes=x509",
                "enforce.auth.enabled",
            ),
            (PLAIN, "quorum.auth.serverRequireSasl=true", "set `sslQuorum=true`"),
            (PLAIN, "quorum.auth.learnerRequireSasl=true", "SASL between members is not supported"),
            (TLS, "ssl.crl=true", "revocation lists are not downloaded"),
            (TLS, "ssl.ocsp=true", "ssl.ocsp=true"),
            (TLS, "ssl.clientHostnameVerification=true", "is not compared with its address"),
            (TLS, "ssl.authProvider=own", "Java classes are not loaded"),
            (TLS, "ssl.enabledProtocols=TLSv1.3", "TLS 1.2 cannot be turned off"),
            (MEMBERS, "ssl.quorum.protocol=TLSv1.3", "TLS 1.2 cannot be turned off"),
            (MEMBERS, "ssl.quorum.ocsp=true", "ssl.quorum.ocsp=true"),
            (
                PLAIN,
                "metricsProvider.httpsPort=7001\nmetricsProvider.ssl.keyStore.location=a.pem\n\
                 metricsProvider.ssl.enabledProtocols=TLSv1.3",
                "TLS 1.2 cannot be turned off",
            ),
            (PLAIN, "admin.forceHttps=true", "`ssl.quorum.keyStore.location` is missing"),
            (PLAIN, "secureClientPort=2281", "needs `ssl.keyStore.location`"),
            (
                PLAIN,
                "ssl.keyStore.location=keys.jks",
                "line 3: ssl.keyStore.location=keys.jks: only PEM stores are read",
            ),
        ] {
            let refused = refusal(&format!("dataDir=HERE\n{ports}{demand}\n"));
            assert!(refused.contains(expected), "{ports}{demand} gives {refused}");
        }
    }

    #[test]
    fn supported_security_settings_are_accepted() {
        for (ports, demand) in [
            (MEMBERS, "quorum.auth.enableSasl=true\nquorum.auth.serverRequireSasl=true"),
            (
                TLS,
                "enforce.auth.enabled=true\nenforce.auth.schemes=sasl,x509\nssl.authProvider=x509",
            ),
            (TLS, "ssl.enabledProtocols=TLSv1.3,TLSv1.2\nssl.crl=false"),
            (PLAIN, "ssl.crl=true\nssl.ocsp=true\nsslQuorum=false\nenforce.auth.enabled=false"),
            (PLAIN, "sslQuorum=false\nzookeeper.sslQuorum=true"),
        ] {
            let text = format!("dataDir=HERE\n{ports}{demand}\n");
            let config = read(&[("zoo.cfg", &text)]).config;
            config.check().unwrap();
            assert_eq!(config.member_tls.is_some(), ports == MEMBERS, "{text}");
        }
        let text = format!("dataDir=HERE\n{MEMBERS}admin.needClientAuth=true\n");
        let admin_tls = read(&[("zoo.cfg", &text)]).config.own.admin_tls.unwrap();
        assert_eq!(admin_tls.client_certificate, ClientCertificate::Need);
    }
}
