//! The credentials that a command presents to the nodes. They come from a user's folder, or from the files
//! that environment variables name.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, Once, OnceLock, PoisonError};
use std::time::SystemTime;

use quorate_client::Tls;
use quorate_http1::Response;
use quorate_runtime::tls::{CertificateUse, dialler};
use rustls::pki_types::ServerName;

use super::is_closed;
use crate::failure::print_message;
use crate::target::Target;
use crate::user_folder::UserFolder;

pub(super) const CA: &str = "QUORATE_ADMIN_CA";
pub(super) const CERTIFICATE: &str = "QUORATE_ADMIN_CERTIFICATE";
const KEY: &str = "QUORATE_ADMIN_KEY";
const NAME: &str = "QUORATE_ADMIN_NAME";
pub(super) const TOKEN_FILE: &str = "QUORATE_ADMIN_TOKEN_FILE";

pub(super) struct Credentials {
    pub(super) tls: Option<Tls>,
    pub(super) token: Option<String>,
    /// TLS without the certificate, for a folder that also has a token.
    token_only: Option<Tls>,
    /// Why the folder's certificate is left out.
    fault: OnceLock<String>,
}

/// Credentials, and the contents of the files that they were read from.
struct Loaded {
    files: [Option<Vec<u8>>; 4],
    credentials: Result<&'static Credentials, String>,
}

impl Loaded {
    fn read() -> Self {
        let files = read_files();
        Self { files, credentials: Credentials::read().map(|it| &*Box::leak(Box::new(it))) }
    }

    /// Runs `action` on the credentials for the cluster in use.
    fn with<T>(action: impl FnOnce(&mut Self) -> T) -> T {
        static NAMED: Mutex<Option<Loaded>> = Mutex::new(None);
        static FOUND: Mutex<Option<Loaded>> = Mutex::new(None);
        let cache = if Target::is_found() { &FOUND } else { &NAMED };
        action(cache.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(Self::read))
    }
}

/// Reads the credential files. Pipes are skipped, because they can be read only once.
fn read_files() -> [Option<Vec<u8>>; 4] {
    let read = |name| std::fs::read(path(name).filter(|it| it.is_file())?).ok();
    [CA, CERTIFICATE, KEY, TOKEN_FILE].map(read)
}

impl Credentials {
    /// The credentials for the cluster in use.
    pub(super) fn current() -> io::Result<&'static Self> {
        Loaded::with(|loaded| loaded.credentials.clone()).map_err(io::Error::other)
    }

    /// Returns the new credentials if the files have changed since these were loaded.
    pub(super) fn successor(&self) -> Option<&'static Self> {
        Loaded::with(|loaded| {
            if loaded.files != read_files() {
                *loaded = Some(Loaded::read()).filter(|it| it.credentials.is_ok())?;
            }
            loaded.credentials.clone().ok().filter(|it| !std::ptr::eq(*it, self))
        })
    }

    fn read() -> Result<Self, String> {
        let target = Target::in_use().map_err(|failure| failure.cause().to_owned())?;
        if target.is_some_and(|target| target.needs_tls) && path(CA).is_none() {
            return Err(format!("an https:// address needs {CA}"));
        }
        let own = match (path(CERTIFICATE), path(KEY)) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err(format!("{CERTIFICATE} and {KEY} must be set together")),
        };
        let own = own.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
        let token = path(TOKEN_FILE).map(|path| read_token(&path)).transpose()?;
        let (certificate, key) = match own {
            Some(pair) if folder().is_some() && token.is_some() => pair,
            _ => {
                return Ok(Self {
                    tls: tls(own)?,
                    token,
                    token_only: None,
                    fault: OnceLock::new(),
                });
            }
        };
        let token_only = tls(None)?;
        Ok(match check_expiry(certificate, key).and_then(|()| tls(own)) {
            Ok(tls) => Self { tls, token, token_only, fault: OnceLock::new() },
            Err(fault) => Self { tls: token_only.clone(), token, token_only, fault: fault.into() },
        })
    }

    /// Why the folder's certificate cannot be used, if that is known.
    pub(super) fn certificate_fault(&self) -> Option<&str> {
        self.fault.get().map(String::as_str)
    }

    /// Makes a request with the client certificate. If the certificate has expired or the server refuses it,
    /// falls back to the token alone. A refusal can look like a lost connection, in which case only a read is
    /// retried.
    pub(super) fn present(
        &self,
        is_read: bool,
        request: impl Fn(Option<&Tls>) -> io::Result<Response>,
    ) -> io::Result<Response> {
        let Some(token_only) = &self.token_only else { return request(self.tls.as_ref()) };
        if self.fault.get().is_none() {
            let first = request(self.tls.as_ref());
            if !first.as_ref().is_err_and(is_alert) {
                let may_repeat = is_read && first.as_ref().is_err_and(is_closed);
                return if may_repeat { request(Some(token_only)).or(first) } else { first };
            }
        }
        let answer = request(Some(token_only))?;
        if answer.status != 401 {
            static WARNED: Once = Once::new();
            let fault =
                self.fault.get_or_init(|| "the cluster refuses the folder's certificate".into());
            WARNED.call_once(|| {
                print_message(&format!(
                    "note: {fault}, so the token is used alone; {}",
                    how_to_renew()
                ));
            });
        }
        Ok(answer)
    }
}

/// Whether the server has aborted the TLS handshake. The kind of alert depends on what is wrong with the
/// certificate.
fn is_alert(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|it| it.downcast_ref()),
        Some(rustls::Error::AlertReceived(_))
    )
}

fn tls(own: Option<(&Path, &Path)>) -> Result<Option<Tls>, String> {
    let name = env::var(NAME).ok().filter(|name| !name.is_empty());
    let name = name.map(ServerName::try_from).transpose();
    let name = name.map_err(|error| format!("{NAME}: {error}"))?;
    let config = path(CA).map(|ca| dialler(&ca, own)).transpose();
    let config = config.map_err(|error| format!("{}: {error}", source(CA)))?;
    Ok(config.map(|config| Tls { config, name }))
}

fn check_expiry(certificate: &Path, key: &Path) -> Result<(), String> {
    let used = CertificateUse {
        table: "",
        certificate: certificate.into(),
        key: key.into(),
        ca: None,
        dialled_as: None,
    };
    if used.validity().is_ok_and(|it| it.until < SystemTime::now()) {
        return Err(format!("{} has expired", certificate.display()));
    }
    Ok(())
}

fn read_token(path: &Path) -> Result<String, String> {
    let place = format!("{}: {}", source(TOKEN_FILE), path.display());
    let text = quorate_bulk::text::read(path).map_err(|error| format!("{place}: {error}"))?;
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("{place} does not contain a token"));
    }
    Ok(token.to_owned())
}

/// The user's folder of the cluster in use, if it has one.
pub(super) fn folder() -> Option<&'static Path> {
    Target::in_use().ok()??.folder.as_deref()
}

/// The name and password in the folder of `quorate login`, which has no certificate.
pub(crate) fn session_login() -> Option<(String, String)> {
    let folder = folder()?;
    if path(CERTIFICATE).is_some() {
        return None;
    }
    let name = UserFolder::owner(folder)?;
    Some((name, read_token(&path(TOKEN_FILE)?).ok()?))
}

/// The advice for a folder whose certificate cannot be used.
pub(super) fn how_to_renew() -> String {
    let name = folder().and_then(UserFolder::owner).unwrap_or("NAME".into());
    format!("`quorate user renew {name}` replaces the certificate")
}

/// Whether the environment names credentials.
pub(crate) fn has_variables() -> bool {
    [CA, CERTIFICATE, TOKEN_FILE].into_iter().any(|name| variable(name).is_some())
}

fn variable(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|text| text != OsStr::new("")).map(PathBuf::from)
}

/// The file that a variable names. A user's folder replaces all these variables, so that a command
/// never mixes the credentials of two users.
pub(super) fn path(name: &str) -> Option<PathBuf> {
    let Some(folder) = folder() else { return variable(name) };
    let file = match name {
        CA => return Some(folder.join("ca.pem")),
        CERTIFICATE => "user.pem",
        KEY => "user.key",
        _ => "token",
    };
    Some(folder.join(file)).filter(|path| path.exists())
}

/// Describes, for messages, whether a file came from this variable or from a user's folder.
fn source(variable: &str) -> &str {
    if folder().is_some() { "the user's folder" } else { variable }
}
