//! A node's directory.
//!
//! ```text
//! DIR/quorate.toml   written last: with it, the node has joined
//! DIR/unfinished     written first: with it and without a configuration, nothing here has ever run
//! DIR/restored-users from `restore --to`: `data` holds a backup, to which `init` adds these users
//! DIR/data/          the data directory
//! DIR/tls/           the node's key and certificates
//! DIR/admin/         the first administrator, on the node that has created the cluster
//! ```

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_cli::data_dir::{explain_data_dir, unwritable};
use quorate_cli::failure::{Failure, Kind};
use quorate_management::enrolment::TlsFolder;
use quorate_runtime::disk::{RESTORED_USERS, write_atomically};
use quorate_server::{DataDir, LockError, NewNode, ServeConfig, lock_file};

pub(super) const CONFIG: &str = "quorate.toml";
pub(super) const ADMIN: &str = "admin";
const UNFINISHED: &str = "unfinished";
const TLS: &str = "tls";

/// A directory in which this process is creating a node.
pub(super) struct Unfinished {
    pub(super) path: PathBuf,
    _lock: File,
}

/// Whether a directory holds a node that has joined.
pub(super) fn is_complete(path: &Path) -> bool {
    path.join(CONFIG).exists()
}

/// Checks that a complete node still has the data directory that it was created with.
pub(super) fn check_data(path: &Path) -> Result<(), Failure> {
    let config = ServeConfig::read(&path.join(CONFIG)).ok();
    let is_lost =
        |it: &ServeConfig| matches!(it.data_dir.join("identity.json").try_exists(), Ok(false));
    let Some(config) = config.filter(is_lost) else { return Ok(()) };
    let id = config.node.0;
    let cause = format!("{} is not a data directory", config.data_dir.display());
    let help = format!(
        "is its disk mounted? If the data is lost, empty {} and run `quorate join TOKEN --replace {id}`",
        path.display()
    );
    Err(Failure::new(Kind::Config, format!("run node {id}"), cause, help))
}

/// Records that a complete node may run, so that no later attempt deletes its data.
pub(super) fn release(path: &Path) -> Result<(), Failure> {
    let remove = |name| match fs::remove_file(path.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(path)?.sync_all()),
    };
    [UNFINISHED, RESTORED_USERS].into_iter().try_for_each(remove).map_err(|it| unwritable(path, it))
}

impl Unfinished {
    /// Starts creating a node, or starts over after an interruption. The key from the interrupted attempt is
    /// kept, and so is any restored data.
    pub(super) fn begin(path: &Path) -> Result<Self, Failure> {
        let refused = |cause: &str, help: &str| {
            Failure::new(Kind::Config, format!("create a node in {}", path.display()), cause, help)
        };
        let has = |name| path.join(name).exists();
        let is_restored = has(RESTORED_USERS);
        if DataDir::is_formatted(path)
            || !has(UNFINISHED) && !is_restored && [NewNode::DATA, TLS, ADMIN].into_iter().any(has)
        {
            let help = "nothing was changed; choose another --dir, or empty this one";
            return Err(refused("it holds a node's files, but no quorate.toml", help));
        }
        create_private(path).map_err(|error| unwritable(path, error))?;
        let lock = lock_file(&path.join(UNFINISHED)).map_err(|error| match error {
            LockError::Held(_) => refused("another process is doing that", "wait for it"),
            LockError::Io(error) => unwritable(path, error),
        })?;
        if is_complete(path) {
            return Err(refused("another process has just done that", "repeat the command"));
        }
        let prepare = || {
            File::open(path)?.sync_all()?;
            let left = if is_restored { &[ADMIN][..] } else { &[NewNode::DATA, ADMIN] };
            for name in left.iter().filter(|name| has(name)) {
                fs::remove_dir_all(path.join(name))?;
            }
            [NewNode::DATA, TLS].into_iter().try_for_each(|name| create_private(&path.join(name)))
        };
        prepare().map_err(|error| unwritable(path, error))?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Refuses a directory that holds the data of a restore.
    pub(super) fn check_is_empty(&self, what: &str) -> Result<(), Failure> {
        DataDir::check_is_not_restored(&self.data()).map_err(|error| explain_data_dir(what, error))
    }

    pub(super) fn data(&self) -> PathBuf {
        self.path.join(NewNode::DATA)
    }

    pub(super) fn tls(&self) -> TlsFolder {
        TlsFolder(self.path.join(TLS))
    }

    /// Writes the certificates, and then the configuration.
    pub(super) fn finish(&self, node: &NewNode<'_>) -> io::Result<()> {
        node.tls.write(&node.welcome.certificates)?;
        let text = node.configuration().map_err(io::Error::other)?;
        write_atomically(&self.path.join(CONFIG), text.as_bytes())
    }
}

pub(super) fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}
