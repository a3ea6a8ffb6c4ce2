//! Asks an issuer over HTTPS. These calls block.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use quorate_http1::{Client, Server, Tls, head};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;

use super::{Key, read_keys};

const TIMEOUT: Duration = Duration::from_secs(4);
const BODY_BYTES_MAX: u64 = 256 << 10;

/// An issuer whose discovery document has been read.
pub struct Provider {
    tls: Tls,
    discovery: Value,
}

/// Splits an HTTPS URL into its authority and its target.
fn split(url: &str) -> Result<(&str, &str), String> {
    let rest =
        url.strip_prefix("https://").filter(|it| !it.contains(|it: char| it <= ' ' || it == '#'));
    let parts = rest.map(|it| it.find('/').map_or((it, "/"), |at| it.split_at(at)));
    let is_host = |(host, _): &(&str, &str)| !host.is_empty() && !host.contains(['@', '?']);
    parts.filter(is_host).ok_or_else(|| format!("{url:?} is not a URL that starts with https://"))
}

fn trust(ca: Option<&str>) -> Result<Tls, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match ca {
        Some(pem) => CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
        None => rustls_native_certs::load_native_certs().certs,
    });
    if roots.is_empty() {
        return Err("there is no certificate to trust the issuer by; give its CA in PEM".into());
    }
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    Ok(Tls { config: Arc::new(config), name: None })
}

impl Provider {
    /// Refuses a URL that no issuer may have.
    pub fn check_url(url: &str) -> Result<(), String> {
        split(url).map(drop)
    }

    /// Reads the discovery document, which must name this URL.
    pub fn discover(url: &str, ca: Option<&str>) -> Result<Self, String> {
        let mut provider = Self { tls: trust(ca)?, discovery: Value::Null };
        let document = format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'));
        provider.discovery = serde_json::from_slice(&provider.get(&document)?)
            .map_err(|_| format!("{document} is not JSON"))?;
        match &provider.discovery["issuer"] {
            named if named == url => Ok(provider),
            named => Err(format!("the issuer calls itself {named}; give exactly that URL")),
        }
    }

    /// Fetches its keys.
    pub fn keys(&self) -> Result<Vec<Key>, String> {
        read_keys(&self.get(self.endpoint("jwks_uri")?)?)
    }

    /// Sends a form to the endpoint with this name. Returns the JSON of the answer, also that of an error.
    pub fn post(&self, endpoint: &str, form: &str) -> Result<Value, String> {
        let url = self.endpoint(endpoint)?;
        let (status, body) = self.send("POST", url, form)?;
        serde_json::from_slice(&body)
            .map_err(|_| format!("{url} has answered with status {status}, and no JSON"))
    }

    fn endpoint(&self, name: &str) -> Result<&str, String> {
        self.discovery[name].as_str().ok_or_else(|| format!("the issuer has no `{name}`"))
    }

    fn get(&self, url: &str) -> Result<Vec<u8>, String> {
        match self.send("GET", url, "")? {
            (200, body) => Ok(body),
            (status @ (401 | 403), _) => Err(format!(
                "{url} has answered with status {status}; if it needs a login, give the keys with --jwks"
            )),
            (status, _) => Err(format!("{url} has answered with status {status}")),
        }
    }

    fn send(&self, method: &str, url: &str, form: &str) -> Result<(u16, Vec<u8>), String> {
        let (host, target) = split(url)?;
        let has_port = !host.ends_with(']') && host.contains(':');
        let address = if has_port { host.into() } else { format!("{host}:443") };
        let server =
            Server { tls: Some(self.tls.clone()), ..Server::new(address, TIMEOUT, TIMEOUT) };
        let mut request =
            head(method, target, None).header("host", host).header("user-agent", "quorate");
        request = request.header("accept", "application/json, */*");
        if !form.is_empty() {
            request = request.header("content-type", "application/x-www-form-urlencoded");
        }
        let response = Client::new(server)
            .send(request, form.as_bytes())
            .map_err(|error| format!("{url}: {error}"))?;
        let (status, mut body) = (response.status, Vec::new());
        response
            .take(BODY_BYTES_MAX)
            .read_to_end(&mut body)
            .map_err(|error| format!("{url}: {error}"))?;
        Ok((status, body))
    }
}
