//! Requests to the nodes' admin ports. TLS settings and credentials come from the user's
//! folder that `--cluster` names, or else from environment variables, so that all commands share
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

use std::env;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use quorate_client::{Tls, is_distrust, through};
use quorate_http1::{Connection, Head, Response, connect};
use quorate_runtime::tls::dialler;
use rustls::pki_types::ServerName;

use crate::failure::{Failure, Kind, say};
use crate::target::Target;

pub(crate) use address::local_addresses;
pub use address::{Address, INSTALLED_CONFIG};

const CA: &str = "QUORATE_ADMIN_CA";
const CERTIFICATE: &str = "QUORATE_ADMIN_CERTIFICATE";
const KEY: &str = "QUORATE_ADMIN_KEY";
const NAME: &str = "QUORATE_ADMIN_NAME";
const TOKEN_FILE: &str = "QUORATE_ADMIN_TOKEN_FILE";

/// The `--help` section about the environment variables.
pub const HELP: &str = "Environment variables for TLS and authentication, if --cluster is not a user's folder:
  QUORATE_ADMIN_CA            CA certificate used to verify the nodes (enables TLS)
  QUORATE_ADMIN_TOKEN_FILE    file containing an access token (see `quorate token`)
  QUORATE_ADMIN_CERTIFICATE   client certificate, with its key in QUORATE_ADMIN_KEY
  QUORATE_ADMIN_NAME          host name to expect in the nodes' certificates, if it differs from their addresses
`quorate zk`, `kv`, `fs`, `member`, `import`, `bench` and `verify` use the same variables with --tls.";

/// TLS settings and credentials for admin requests.
struct ConnectOptions {
    tls: Option<Tls>,
    token: Option<String>,
}

impl ConnectOptions {
    /// Returns the settings, which are read from the environment on the first call.
    fn of_environment() -> io::Result<&'static Self> {
        static CONNECT_OPTIONS: OnceLock<Result<ConnectOptions, String>> = OnceLock::new();
        CONNECT_OPTIONS
            .get_or_init(Self::read)
            .as_ref()
            .map_err(|error| io::Error::other(error.clone()))
    }

    fn read() -> Result<Self, String> {
        let target = Target::selected().map_err(|failure| failure.cause().to_owned())?;
        if target.is_some_and(|target| target.needs_tls) && path(CA).is_none() {
            return Err(format!("an https:// address needs {CA}"));
        }
        let own = match (path(CERTIFICATE), path(KEY)) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err(format!("{CERTIFICATE} and {KEY} must be set together")),
        };
        let own = own.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
        let config = path(CA)
            .map(|ca| dialler(&ca, own).map_err(|error| format!("{}: {error}", source(CA))));
        let name = env::var(NAME).ok().filter(|name| !name.is_empty());
        let name =
            name.map(|name| ServerName::try_from(name).map_err(|error| format!("{NAME}: {error}")));
        let name = name.transpose()?;
        let tls = config.transpose()?.map(|config| Tls { config, name });
        let token = path(TOKEN_FILE).map(|path| {
            let text = std::fs::read_to_string(&path);
            let text = text
                .map_err(|error| format!("{}: {}: {error}", source(TOKEN_FILE), path.display()))?;
            let token = text.trim().to_owned();
            let fits = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
            if fits {
                Ok(token)
            } else {
                Err(format!("{}: {} does not contain a token", source(TOKEN_FILE), path.display()))
            }
        });
        Ok(Self { tls, token: token.transpose()? })
    }
}

/// The user's folder, if `--cluster` names one.
fn folder() -> Option<&'static Path> {
    Target::selected().ok()??.folder.as_deref()
}

/// The file that a variable names. A user's folder replaces all these variables, so that a command
/// never mixes the credentials of two users.
fn path(variable: &str) -> Option<PathBuf> {
    let Some(folder) = folder() else {
        return env::var_os(variable).filter(|text| text != OsStr::new("")).map(PathBuf::from);
    };
    let file = match variable {
        CA => return Some(folder.join("ca.pem")),
        CERTIFICATE => "user.pem",
        KEY => "user.key",
        _ => "token",
    };
    Some(folder.join(file)).filter(|path| path.exists())
}

/// Where the file of a variable was named, for messages.
fn source(variable: &str) -> &str {
    if folder().is_some() { "the user's folder" } else { variable }
}

/// The token in the user's folder, which is also the password for Redis and WebHDFS. Send it only
/// over TLS.
pub fn user_token() -> Option<&'static str> {
    folder().and(ConnectOptions::of_environment().ok()?.token.as_deref())
}

/// Reads the TLS settings for client ports from the environment. Returns `None` if `wanted` is
/// false.
pub fn tls(wanted: bool) -> Result<Option<Tls>, Failure> {
    if !wanted {
        return Ok(None);
    }
    let failed = |cause: String| {
        let help = format!(
            "set {CA} to the certificate of the authority that signed the servers' certificates; see `quorate --help`"
        );
        Failure::new(Kind::Usage, "use TLS", cause, help)
    };
    let connect_options =
        ConnectOptions::of_environment().map_err(|error| failed(error.to_string()))?;
    connect_options
        .tls
        .clone()
        .map(Some)
        .ok_or_else(|| failed("no authority is set for the servers' certificates".to_string()))
}

/// Whether a token or a client certificate is configured.
pub fn can_prove_itself() -> bool {
    path(TOKEN_FILE).is_some() || path(CERTIFICATE).is_some()
}

/// Whether admin requests use TLS.
pub fn speaks_tls() -> bool {
    path(CA).is_some()
}

/// Sends a request without a body, such as `GET /status`.
pub fn request(
    admin: impl Into<Address>,
    request: &str,
    timeout: Duration,
) -> io::Result<Response> {
    send(admin.into(), request, &[], timeout)
}

/// Sends a request. TLS and authentication errors are printed once in addition to being returned,
/// because most callers discard the error and try the next node.
pub fn send(admin: Address, request: &str, body: &[u8], timeout: Duration) -> io::Result<Response> {
    send_with(admin, request, timeout, &|connection, head| connection.exchange(head, body))
}

/// Like [`send`], for a caller that streams the body.
pub fn send_with(
    admin: Address,
    request: &str,
    timeout: Duration,
    exchange: &dyn Fn(Connection, Head) -> io::Result<Response>,
) -> io::Result<Response> {
    let connect_options =
        ConnectOptions::of_environment().inspect_err(|error| tell_once(&error.to_string()))?;
    let Address { socket, written: admin } = admin;
    let attempt = |name: &str| {
        let stream = connect(socket, timeout.min(Duration::from_secs(5)), timeout)?;
        let head = Head::new(request, socket).with_token(connect_options.token.as_deref());
        let connection = Connection::new(through(connect_options.tls.as_ref(), name, stream)?)?;
        exchange(connection, head.with("Connection", "close"))
    };
    // The certificate may name either the host or its IP address, so try both.
    let answer = match attempt(&admin) {
        Err(error) if is_distrust(&error) && admin != socket.to_string() => {
            attempt(&socket.to_string()).or(Err(error))
        }
        answer => answer,
    };
    match &answer {
        Ok(answer) if answer.status == 401 && folder().is_some() => tell_once(&format!(
            "{admin} does not accept the user's folder: was the user removed, or its credentials rotated?"
        )),
        Ok(answer) if answer.status == 401 => tell_once(&format!(
            "{admin} requires authentication: set {TOKEN_FILE} to a file with a token; `quorate token` makes one"
        )),
        Err(error) if error.kind() == ErrorKind::InvalidData && connect_options.tls.is_some() => {
            tell_once(&format!("TLS with {admin} failed: {error}"));
        }
        Err(error) if error.kind() == ErrorKind::InvalidData => tell_once(&format!(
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

fn tell_once(text: &str) {
    static TOLD: Once = Once::new();
    TOLD.call_once(|| say(text));
}

/// Extracts a string field from a JSON body. Returns the whole body if the field is missing.
pub fn text_of(body: &str, key: &str) -> String {
    let json: Option<serde_json::Value> = serde_json::from_str(body).ok();
    let text = json.as_ref().and_then(|json| json[key].as_str());
    text.unwrap_or(body).to_string()
}
