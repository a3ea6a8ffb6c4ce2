//! Requests at nodes' administrators' ports. Whether these speak TLS, and who asks, says the environment, so that every verb
//! that asks them does it alike; and so do our own clients of the services, with `--tls`:
//!
//! | variable | what it names |
//! | --- | --- |
//! | `QUORATE_ADMIN_CA` | the authority of the nodes' certificates (PEM); with it, TLS |
//! | `QUORATE_ADMIN_CERTIFICATE`, `QUORATE_ADMIN_KEY` | a certificate to show, and its key (PEM) |
//! | `QUORATE_ADMIN_NAME` | the name that the nodes' certificates are for, if not the address that is asked |
//! | `QUORATE_ADMIN_TOKEN_FILE` | a file with a token (`quorate token`) |
//!
//! A token is in a file because what a process was started with is there for others to see.

mod address;
pub(crate) mod token;

use std::env;
use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::{Once, OnceLock};
use std::time::Duration;

use quorate_client::{Tls, Wire, is_distrust, through};
use quorate_server::dialler;
use rustls::pki_types::ServerName;

use crate::failure::{Failure, Kind, say};
pub(crate) use address::{Address, INSTALLED_CONFIG, local_addresses};

const CA: &str = "QUORATE_ADMIN_CA";
const CERTIFICATE: &str = "QUORATE_ADMIN_CERTIFICATE";
const KEY: &str = "QUORATE_ADMIN_KEY";
const NAME: &str = "QUORATE_ADMIN_NAME";
const TOKEN_FILE: &str = "QUORATE_ADMIN_TOKEN_FILE";

/// For the help of verbs that ask these ports.
pub(crate) const HELP: &str = "TLS and authentication at the admin port are set in the environment:
  QUORATE_ADMIN_CA            certificate of the authority that signed the nodes' certificates; turns on TLS
  QUORATE_ADMIN_TOKEN_FILE    file with a token (`quorate token`)
  QUORATE_ADMIN_CERTIFICATE   client certificate, with its key in QUORATE_ADMIN_KEY
  QUORATE_ADMIN_NAME          host name in the nodes' certificates, if they were not issued for the nodes' addresses
`quorate zk`, `kv`, `member`, `import`, `bench` and `verify` use the same variables with --tls.";

/// How nodes are asked.
struct Manner {
    tls: Option<Tls>,
    token: Option<String>,
}

impl Manner {
    /// As the environment has it, which is read once.
    fn of_environment() -> io::Result<&'static Self> {
        static MANNER: OnceLock<Result<Manner, String>> = OnceLock::new();
        MANNER.get_or_init(Self::read).as_ref().map_err(|error| io::Error::other(error.clone()))
    }

    fn read() -> Result<Self, String> {
        let path =
            |name| env::var_os(name).filter(|text| text != OsStr::new("")).map(PathBuf::from);
        let own = match (path(CERTIFICATE), path(KEY)) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err(format!("{CERTIFICATE} and {KEY} must be set together")),
        };
        let own = own.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
        let config = path(CA).map(|ca| dialler(&ca, own).map_err(|error| format!("{CA}: {error}")));
        let name = env::var(NAME).ok().filter(|name| !name.is_empty());
        let name =
            name.map(|name| ServerName::try_from(name).map_err(|error| format!("{NAME}: {error}")));
        let name = name.transpose()?;
        let tls = config.transpose()?.map(|config| Tls { config, name });
        let token = path(TOKEN_FILE).map(|path| {
            let text = std::fs::read_to_string(&path);
            let text =
                text.map_err(|error| format!("{TOKEN_FILE}: {}: {error}", path.display()))?;
            let token = text.trim().to_owned();
            let fits = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
            if fits {
                Ok(token)
            } else {
                Err(format!("{TOKEN_FILE}: {} does not contain a token", path.display()))
            }
        });
        Ok(Self { tls, token: token.transpose()? })
    }
}

/// How the services' ports are spoken to: as the environment has it, if `wanted`.
pub(crate) fn tls(wanted: bool) -> Result<Option<Tls>, Failure> {
    if !wanted {
        return Ok(None);
    }
    let failed = |cause: String| {
        let help = format!(
            "set {CA} to the certificate of the authority that signed the servers' certificates; see `quorate --help`"
        );
        Failure::new(Kind::Usage, "speak TLS", cause, help)
    };
    let manner = Manner::of_environment().map_err(|error| failed(error.to_string()))?;
    manner
        .tls
        .clone()
        .map(Some)
        .ok_or_else(|| failed("no authority is set for the servers' certificates".to_string()))
}

/// Whether nodes can be told who asks.
pub(crate) fn can_prove_itself() -> bool {
    env::var_os(TOKEN_FILE).is_some() || env::var_os(CERTIFICATE).is_some()
}

/// Whether nodes are spoken to through TLS.
pub(crate) fn speaks_tls() -> bool {
    env::var_os(CA).is_some()
}

/// The answer to one request.
pub(crate) struct Answer {
    status: String,
    length: Option<u64>,
    body: BufReader<Box<dyn Wire>>,
}

impl Answer {
    /// Whether it was done.
    pub(crate) fn is_good(&self) -> bool {
        self.status.starts_with('2')
    }

    /// Whether the node wants to know who asks.
    pub(crate) fn is_refusal(&self) -> bool {
        self.status.starts_with("401") || self.status.starts_with("403")
    }

    /// The bytes of the body, as far as the node told.
    pub(crate) fn length(&self) -> Option<u64> {
        self.length
    }

    /// The body, to be read as it comes.
    pub(crate) fn body(self) -> impl Read {
        self.body.take(self.length.unwrap_or(u64::MAX))
    }

    /// The whole of it.
    pub(crate) fn text(self) -> io::Result<String> {
        let mut text = String::new();
        self.body().read_to_string(&mut text)?;
        Ok(text)
    }
}

/// Sends a request without a body, `GET /status` say. A node that does not let us in is told of on stderr, once: most
/// callers try another one.
pub(crate) fn request(
    admin: impl Into<Address>,
    request: &str,
    patience: Duration,
) -> io::Result<Answer> {
    let manner = Manner::of_environment().inspect_err(|error| tell_once(&error.to_string()))?;
    let Address { socket, written: admin } = admin.into();
    let attempt = |name: &str| {
        let stream = TcpStream::connect_timeout(&socket, patience.min(Duration::from_secs(5)))?;
        stream.set_read_timeout(Some(patience))?;
        stream.set_write_timeout(Some(patience))?;
        manner.ask(socket, request, through(manner.tls.as_ref(), name, stream)?)
    };
    // The certificate may be for the host name, or for the IP address behind it.
    let answer = match attempt(&admin) {
        Err(error) if is_distrust(&error) && admin != socket.to_string() => {
            attempt(&socket.to_string()).or(Err(error))
        }
        answer => answer,
    };
    match &answer {
        Ok(answer) if answer.status.starts_with("401") => tell_once(&format!(
            "{admin} requires authentication: set {TOKEN_FILE} to a file with a token; `quorate token` makes one"
        )),
        Err(error) if error.kind() == ErrorKind::InvalidData && manner.tls.is_some() => {
            tell_once(&format!("no TLS with {admin}: {error}"));
        }
        Err(error) if error.kind() == ErrorKind::InvalidData => tell_once(&format!(
            "{admin} does not answer plain HTTP: if it uses TLS, set {CA} to its authority's certificate"
        )),
        _ => {}
    }
    answer
}

/// Whether somebody is there who does not let us in: for want of a token, or because one side speaks TLS and the other does not. Then
/// a connection may also end without a word.
pub(crate) fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, PermissionDenied, UnexpectedEof};
    matches!(
        error.kind(),
        PermissionDenied | InvalidData | ConnectionReset | UnexpectedEof | BrokenPipe
    )
}

impl Manner {
    fn ask(
        &self,
        admin: SocketAddr,
        request: &str,
        mut stream: Box<dyn Wire>,
    ) -> io::Result<Answer> {
        let token = self.token.as_ref();
        let token =
            token.map_or(String::new(), |token| format!("Authorization: Bearer {token}\r\n"));
        write!(
            stream,
            "{request} HTTP/1.1\r\nHost: {admin}\r\nContent-Length: 0\r\n{token}Connection: close\r\n\r\n"
        )?;
        stream.flush()?;
        read_head(BufReader::new(stream))
    }
}

fn read_head(mut body: BufReader<Box<dyn Wire>>) -> io::Result<Answer> {
    let mut line = Vec::new();
    body.by_ref().take(1024).read_until(b'\n', &mut line)?;
    let first = String::from_utf8_lossy(&line).trim().to_owned();
    let Some(status) = first.strip_prefix("HTTP/1.1 ").map(str::to_owned) else {
        let kind = if line.is_empty() { ErrorKind::UnexpectedEof } else { ErrorKind::InvalidData };
        return Err(kind.into());
    };
    let mut length = None;
    loop {
        let mut line = String::new();
        if body.read_line(&mut line)? == 0 || line.trim().is_empty() {
            return Ok(Answer { status, length, body });
        }
        if let Some(("content-length", text)) = line.to_ascii_lowercase().trim().split_once(": ") {
            length = text.parse().ok();
        }
    }
}

fn tell_once(text: &str) {
    static TOLD: Once = Once::new();
    TOLD.call_once(|| say(text));
}
