//! Requests to the nodes' admin ports. TLS settings and credentials come from the user's
//! folder that [`crate::target`] has found, or else from environment variables, so that all commands share
//! them. The client commands use them too, on ports with TLS:
//!
//! | variable | what it names |
//! | --- | --- |
//! | `QUORATE_ADMIN_CA` | the authority of the nodes' certificates (PEM); turns on TLS |
//! | `QUORATE_ADMIN_CERTIFICATE`, `QUORATE_ADMIN_KEY` | a client certificate and its key (PEM) |
//! | `QUORATE_ADMIN_NAME` | the host name in the nodes' certificates, if it differs from the address |
//! | `QUORATE_ADMIN_TOKEN_FILE` | a file containing an access token (see `quorate token`) |
//!
//! The token is read from a file because command-line arguments are visible to other users.

mod address;
mod credentials;
mod silence;

use std::io::{self, ErrorKind};
use std::sync::Once;
use std::time::Duration;

use quorate_client::{Tls, is_distrust};
use quorate_contracts::admin::{Effect, Request};
use quorate_http1::{Head, Response, Server, head};

use crate::failure::{Failure, Kind, print_message};
use crate::target::Target;
use credentials::{CA, CERTIFICATE, Credentials, TOKEN_FILE, folder, how_to_renew, path};

pub(crate) use address::local_addresses;
pub use address::{Address, INSTALLED_CONFIG};
pub(crate) use credentials::{has_variables, session_login};
pub use silence::silent_last;

/// The `--help` section about the environment variables.
pub const HELP: &str = "Environment variables for TLS and authentication, if --cluster is not a user's folder:
  QUORATE_ADMIN_CA            CA certificate used to verify the nodes (enables TLS)
  QUORATE_ADMIN_TOKEN_FILE    file containing an access token (see `quorate token`)
  QUORATE_ADMIN_CERTIFICATE   client certificate, with its key in QUORATE_ADMIN_KEY
  QUORATE_ADMIN_NAME          host name to expect in the nodes' certificates, if it differs from their addresses
`quorate zk`, `kv`, `import`, `bench` and `verify` use the same variables with --tls.";

/// The token in the user's folder, which is also the password for Redis and WebHDFS. Send it only
/// over TLS.
pub fn user_token() -> Option<&'static str> {
    folder().and(Credentials::current().ok()?.token.as_deref())
}

/// Reads the TLS settings for client ports from the environment. Returns `None` if `wanted` is
/// false.
pub fn tls(wanted: bool) -> Result<Option<Tls>, Failure> {
    if !wanted {
        return Ok(None);
    }
    let failed = |cause: String| {
        let help = format!(
            "set {CA} to the certificate of the authority that signed the servers' certificates; see `quorate help credentials`"
        );
        Failure::new(Kind::Usage, "use TLS", cause, help)
    };
    let credentials = Credentials::current().map_err(|error| failed(error.to_string()))?;
    if let Some(cause) = credentials.certificate_fault() {
        let help = how_to_renew();
        return Err(Failure::new(Kind::Refused, "use the user's certificate", cause, help));
    }
    credentials
        .tls
        .clone()
        .map(Some)
        .ok_or_else(|| failed("no authority is set for the servers' certificates".to_string()))
}

/// Whether a token or a client certificate is configured.
pub fn has_credentials() -> bool {
    path(TOKEN_FILE).is_some() || path(CERTIFICATE).is_some()
}

/// Whether admin requests use TLS.
pub fn speaks_tls() -> bool {
    path(CA).is_some()
}

/// Sends a request. TLS and authentication errors are printed once in addition to being returned,
/// because most callers discard the error and try the next node.
pub(crate) fn send(
    admin: Address,
    request: &Request,
    timeout: Duration,
    exchange: &dyn Fn(Server, Head) -> io::Result<Response>,
) -> io::Result<Response> {
    Target::use_host_if_it_lists(&admin.written);
    let credentials = Credentials::current().inspect_err(|error| warn_once(&error.to_string()))?;
    let Address { socket, written: admin } = admin;
    let send_as = |credentials: &Credentials| {
        let attempt = |tls: Option<&Tls>, name: &str| {
            let named =
                |tls: &Tls| tls.name_of(name).map(|it| Tls { name: Some(it), ..tls.clone() });
            let server = Server::new(socket, timeout.min(Duration::from_secs(5)), timeout);
            let server = Server { tls: tls.map(named).transpose()?, ..server };
            let head = head(request.route.method, &request.target, credentials.token.as_deref());
            exchange(server, head.header("connection", "close"))
        };
        // The certificate may name either the host or its IP address, so try both.
        let is_read = request.route.effect != Effect::Change;
        credentials.present(is_read, |tls| match attempt(tls, &admin) {
            Err(error) if is_distrust(&error) && admin != socket.to_string() => {
                attempt(tls, &socket.to_string()).or(Err(error))
            }
            answer => answer,
        })
    };
    let mut answer = send_as(credentials);
    // A rotation may have rewritten the folder while this command runs.
    if answer.as_ref().map_or_else(is_distrust, |it| it.status == 401)
        && let Some(successor) = credentials.successor()
    {
        answer = send_as(successor);
    }
    silence::note(socket, answer.as_ref().is_err_and(is_timeout));
    match &answer {
        Ok(answer) if answer.status == 401 && folder().is_some() => warn_once(&format!(
            "{admin} does not accept the user's folder: was the user removed, or its credentials rotated?"
        )),
        Ok(answer) if answer.status == 401 => warn_once(&format!(
            "{admin} requires authentication: set {TOKEN_FILE} to a file with a token; `quorate token` makes one"
        )),
        Err(error) if error.kind() == ErrorKind::InvalidData && credentials.tls.is_some() => {
            warn_once(&format!("TLS with {admin} failed: {error}"));
        }
        Err(error) if error.kind() == ErrorKind::InvalidData => warn_once(&format!(
            "{admin} does not answer plain HTTP: if it uses TLS, set {CA} to its authority's certificate"
        )),
        _ => {}
    }
    answer
}

/// Whether the error means that a node is listening but denies access. This happens if the token is
/// missing or if only one side uses TLS. A TLS mismatch may simply appear as a closed connection.
pub fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, PermissionDenied, UnexpectedEof};
    matches!(
        error.kind(),
        PermissionDenied | InvalidData | ConnectionReset | UnexpectedEof | BrokenPipe
    )
}

pub(crate) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

fn warn_once(text: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| print_message(text));
}
