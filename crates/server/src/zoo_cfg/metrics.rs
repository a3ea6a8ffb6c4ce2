//! The `metricsProvider.*` settings, which configure a separate Prometheus port with optional TLS.

use std::net::{IpAddr, SocketAddr};

use quorate_runtime::config::ConfigError;
use quorate_runtime::tls::ClientCertificate;

use super::security::Stores;
use super::settings::Settings;
use crate::ServeConfig;

const PORT_DEFAULT: u16 = 7_000;

pub(super) fn read(
    settings: &mut Settings,
    everywhere: IpAddr,
    config: &mut ServeConfig,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let provider = settings.take("metricsProvider.className");
    let is_prometheus =
        provider.is_some_and(|name| name.text.ends_with("PrometheusMetricsProvider"));
    let host = settings.take_address("metricsProvider.httpHost")?.unwrap_or(everywhere);
    let plain = settings.take_number_or_default("metricsProvider.httpPort")?;
    let stores = Stores::read(settings, "metricsProvider.ssl")?;
    let client_certificate = take_client_auth(settings)?;
    let Some(secure) = settings.take("metricsProvider.httpsPort").filter(|port| port.text != "-1")
    else {
        let port = plain.or(is_prometheus.then_some(PORT_DEFAULT));
        config.metrics = port.map(|port| SocketAddr::new(host, port));
        return Ok(());
    };
    if let Some(plain) = plain {
        warnings.push(format!(
            "metricsProvider.httpPort={plain} has no effect: metrics are served only on `metricsProvider.httpsPort`"
        ));
    }
    let port = secure.text.parse().map_err(|_| secure.refused("expected a port number"))?;
    config.metrics = Some(SocketAddr::new(host, port));
    let cause = "`metricsProvider.ssl.keyStore.location` is missing";
    let tls = stores.server(client_certificate).ok_or_else(|| secure.refused(cause))?;
    config.metrics_tls = Some(tls);
    Ok(())
}

/// Reads whether scrapers must present a client certificate. A certificate is required unless
/// `zoo.cfg` disables the check.
fn take_client_auth(settings: &mut Settings) -> Result<ClientCertificate, ConfigError> {
    settings.take("metricsProvider.ssl.want.client.auth"); // ignored: it rejects no client
    let needs = settings.take("metricsProvider.ssl.need.client.auth");
    let needs = needs.map_or(Ok(true), |setting| setting.flag())?;
    Ok(if needs { ClientCertificate::Need } else { ClientCertificate::None })
}

#[cfg(test)]
mod tests {
    use super::super::ZooCfg;
    use super::super::tests::read;

    /// ZK-18: metrics are served at the same address that ZooKeeper would use.
    #[test]
    fn the_metrics_address_follows_the_metrics_provider_settings() {
        let provider = "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n";
        let at = |more: &str| {
            let ZooCfg { config, .. } =
                read(&[("zoo.cfg", &format!("dataDir=HERE\nclientPort=2181\n{provider}{more}"))]);
            (config.metrics.map(|at| at.to_string()), config.metrics_tls.is_some())
        };
        assert_eq!(at(""), (Some("0.0.0.0:7000".to_owned()), false));
        assert_eq!(
            at("metricsProvider.httpHost=127.0.0.1\n"),
            (Some("127.0.0.1:7000".to_owned()), false)
        );
        let secure =
            "metricsProvider.httpsPort=7001\nmetricsProvider.ssl.keyStore.location=a.pem\n";
        assert_eq!(at(secure), (Some("0.0.0.0:7001".to_owned()), true));
    }
}
