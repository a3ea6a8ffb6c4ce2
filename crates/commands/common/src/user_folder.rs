//! Writes a user's folder, which contains everything that the user's clients need.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use quorate_runtime::cluster::records::Issued;
pub use quorate_runtime::cluster::users::Secrets;
use quorate_runtime::cluster::users::SessionSecrets;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::failure::print_message;

/// The file that marks a user's folder.
const MARKER: &str = "user.json";
const S3_ENVIRONMENT: &str = "s3.env";
/// Any region works. Without one, a client fails or asks a cloud's metadata service.
const S3_REGION: &str = "export AWS_REGION=us-east-1\nexport AWS_DEFAULT_REGION=us-east-1\n";

/// A locked user's folder. Another command that opens the folder waits until this value is dropped, because
/// it could revoke or overwrite the credentials that this command writes.
pub struct UserFolder {
    path: PathBuf,
    name: String,
    locked: File,
}

/// Where a cluster serves its clients, as `HOST:PORT`.
#[derive(Default)]
pub struct Ports {
    /// The admin ports.
    pub admin: Vec<String>,
    /// The services' ports, by their names in a node's status.
    pub clients: BTreeMap<String, Vec<String>>,
}

/// Quotes text as a single shell word.
fn quoted(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_-./:,@=".contains(it);
    if text.chars().all(is_plain) {
        text.into()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Opens a directory and waits for its lock. Continues without a lock if the file system does not support
/// locking.
fn lock(path: &Path) -> io::Result<File> {
    let directory = File::open(path.join("."))?;
    if let Err(TryLockError::WouldBlock) = directory.try_lock() {
        print_message(&format!("waiting for another command that uses {}", path.display()));
        directory.lock()?;
    }
    let is_same = directory.metadata()?.ino() == fs::metadata(path)?.ino();
    if is_same { Ok(directory) } else { lock(path) }
}

/// The contents of [`MARKER`].
#[derive(Serialize, Deserialize)]
pub(crate) struct UserFile {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The admin addresses.
    pub(crate) admin: Vec<String>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

impl UserFile {
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(path)?)?)
    }
}

impl UserFolder {
    /// The name of the user whose folder this is, if it is one.
    pub fn owner(path: &Path) -> Option<String> {
        UserFile::read(&path.join(MARKER)).ok()?.name
    }

    /// Creates the folder. An existing folder must be empty or, if `may_replace` is set, belong to this user.
    pub fn create(path: &Path, name: &str, may_replace: bool) -> io::Result<Self> {
        let locked = loop {
            DirBuilder::new().recursive(true).mode(0o700).create(path)?;
            match lock(path) {
                // A command that has failed removes the empty folder that it made.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                locked => break locked?,
            }
        };
        let is_own = may_replace && Self::owner(path).is_some_and(|owner| owner == name);
        if !is_own && fs::read_dir(path)?.next().is_some() {
            return Err(io::Error::other("the folder is not empty"));
        }
        Ok(Self { path: path.canonicalize()?, name: name.into(), locked })
    }

    /// Opens the folder of this user.
    pub fn open(path: &Path, name: &str) -> io::Result<Self> {
        let locked = lock(path)?;
        fs::read(path.join(MARKER))?;
        if Self::owner(path).is_none_or(|owner| owner != name) {
            return Err(io::Error::other(format!("this is not a folder of {name}")));
        }
        Ok(Self { path: path.canonicalize()?, name: name.into(), locked })
    }

    /// Reads the user's token.
    pub fn token(&self) -> io::Result<String> {
        Ok(quorate_bulk::text::read(self.path.join("token"))?.trim().to_owned())
    }

    /// The folder's absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes all files. Each one is replaced atomically and synced.
    pub fn write(&self, secrets: &Secrets, ports: &Ports) -> io::Result<()> {
        let Secrets { token, certificate, key, ca, access_key, secret_key, .. } = secrets;
        self.write_certificate([certificate, key, ca], ports)?;
        self.replace("token", &format!("{token}\n"))?;
        let keys = format!(
            "export AWS_ACCESS_KEY_ID={}\nexport AWS_SECRET_ACCESS_KEY={}\n",
            quoted(access_key),
            quoted(secret_key)
        );
        self.replace(S3_ENVIRONMENT, &self.s3_environment(&keys, ports))?;
        self.locked.sync_all()
    }

    /// Whether the folder has long-term credentials, which writing a session would overwrite.
    pub fn has_certificate(&self) -> bool {
        self.path.join("user.key").exists()
    }

    /// Writes the files of a session, which has no certificate.
    pub fn write_session(
        &self,
        session: &SessionSecrets,
        ca: &str,
        ports: &Ports,
    ) -> io::Result<()> {
        let SessionSecrets { access_key, secret_key, token, .. } = session;
        let keys = [
            ("ACCESS_KEY_ID", access_key),
            ("SECRET_ACCESS_KEY", secret_key),
            ("SESSION_TOKEN", token),
        ];
        let keys = String::from_iter(
            keys.map(|(name, value)| format!("export AWS_{name}={}\n", quoted(value))),
        );
        let login = format!("export ETCDCTL_USER={}:\"$REDISCLI_AUTH\"\n", quoted(&self.name));
        let files = [
            (MARKER, self.marker(ports)),
            ("ca.pem", ca.into()),
            ("token", format!("{}\n", session.password())),
            ("env", self.environment(ports, &login, "")),
            (S3_ENVIRONMENT, self.s3_environment(&keys, ports)),
        ];
        files.iter().try_for_each(|(name, text)| self.replace(name, text))?;
        self.locked.sync_all()
    }

    fn marker(&self, ports: &Ports) -> String {
        format!("{:#}\n", json!({ "format": 1, "name": self.name, "admin": ports.admin }))
    }

    /// Like [`Self::write`], but keeps the token and the S3 keys.
    pub fn renew(&self, issued: &Issued, ports: &Ports) -> io::Result<()> {
        self.write_certificate([&issued.certificate, &issued.key, &issued.ca], ports)?;
        match quorate_bulk::text::read(self.path.join(S3_ENVIRONMENT)) {
            Ok(old) => {
                let is_key = |line: &&str| {
                    line.contains("AWS_ACCESS_KEY_ID=") || line.contains("AWS_SECRET_ACCESS_KEY=")
                };
                let keys: String = old.lines().filter(is_key).flat_map(|it| [it, "\n"]).collect();
                self.replace(S3_ENVIRONMENT, &self.s3_environment(&keys, ports))?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        self.locked.sync_all()
    }

    fn write_certificate(
        &self,
        [certificate, key, ca]: [&str; 3],
        ports: &Ports,
    ) -> io::Result<()> {
        let login = "export ETCDCTL_CERT=\"$QUORATE_CLUSTER/user.pem\"\nexport ETCDCTL_KEY=\"$QUORATE_CLUSTER/user.key\"\n";
        let keystore = "-Dzookeeper.ssl.keyStore.location=$QUORATE_CLUSTER/keystore.pem \\\n";
        let files = [
            (MARKER, self.marker(ports)),
            ("ca.pem", ca.into()),
            ("keystore.pem", format!("{key}{certificate}")),
            ("user.pem", certificate.into()),
            ("user.key", key.into()),
            ("env", self.environment(ports, login, keystore)),
            ("README.txt", self.instructions(ports, |_| true)),
        ];
        files.iter().try_for_each(|(name, text)| self.replace(name, text))
    }

    fn replace(&self, name: &str, text: &str) -> io::Result<()> {
        crate::user_file::replace(&self.path.join(name), text)
    }

    /// Shell code that finds the folder. In bash and zsh, that also works after it has been moved.
    fn locate(&self) -> String {
        format!(
            "QUORATE_CLUSTER=$(cd \"$(dirname -- \"${{BASH_SOURCE:-$0}}\")\" >/dev/null && pwd)\n\
             [ -f \"$QUORATE_CLUSTER/{MARKER}\" ] || QUORATE_CLUSTER={}\n\
             export QUORATE_CLUSTER\n",
            quoted(&self.path.to_string_lossy())
        )
    }

    /// `login` is the credential of etcdctl, and `keystore` that of ZooKeeper's Java client.
    fn environment(&self, ports: &Ports, login: &str, keystore: &str) -> String {
        let etcd = ports.clients.get("etcd").into_iter().flatten();
        let endpoints: Vec<_> = etcd.map(|address| format!("https://{address}")).collect();
        format!(
            r#"{}export HADOOP_USER_NAME={}
export ETCDCTL_ENDPOINTS={}
export ETCDCTL_CACERT="$QUORATE_CLUSTER/ca.pem"
export REDISCLI_AUTH="$(cat "$QUORATE_CLUSTER/token")"
unset ETCDCTL_CERT ETCDCTL_KEY ETCDCTL_USER
{login}export CLIENT_JVMFLAGS="-Dzookeeper.client.secure=true \
-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty \
{keystore}-Dzookeeper.ssl.trustStore.location=$QUORATE_CLUSTER/ca.pem"
"#,
            self.locate(),
            quoted(&self.name),
            quoted(&endpoints.join(",")),
        )
    }

    fn s3_environment(&self, keys: &str, ports: &Ports) -> String {
        let url = |address| {
            format!("export AWS_ENDPOINT_URL={}\n", quoted(&format!("https://{address}")))
        };
        format!(
            "{}unset AWS_SESSION_TOKEN\n{keys}{S3_REGION}export AWS_CA_BUNDLE=\"$QUORATE_CLUSTER/ca.pem\"\n{}",
            self.locate(),
            ports.clients.get("s3").and_then(|all| all.first()).map(url).unwrap_or_default(),
        )
    }

    /// Says how to use the folder with the services for which `is_granted` holds, and how to renew it.
    pub fn instructions(&self, ports: &Ports, is_granted: impl Fn(&str) -> bool) -> String {
        let lines = self.commands(ports, is_granted).join("\n  ");
        let name = quoted(&self.name);
        format!(
            "Use it:\n  {lines}\nRenew it before its certificate expires:\n  quorate user renew {name}\n"
        )
    }

    /// A command that uses the folder for each service for which `is_granted` holds.
    pub fn commands(&self, ports: &Ports, is_granted: impl Fn(&str) -> bool) -> Vec<String> {
        let file = |name| quoted(&self.path.join(name).to_string_lossy());
        let served =
            |grant, port: &str| if is_granted(grant) { ports.clients.get(port) } else { None };
        let mut lines = vec![format!(". {}", file("env")), "quorate status".into()];
        lines.extend(served("etcd", "etcd").map(|_| "etcdctl endpoint health".into()));
        lines.extend(served("redis", "redis").and_then(|all| {
            let (host, port) = all.first()?.rsplit_once(':')?;
            let host = quoted(host.trim_matches(['[', ']']));
            let port = quoted(port);
            Some(format!("redis-cli --tls --cacert {} -h {host} -p {port} ping", file("ca.pem")))
        }));
        let zookeeper = served("zookeeper", "zookeeper_tls");
        lines.extend(zookeeper.map(|all| format!("zkCli.sh -server {}", quoted(&all.join(",")))));
        lines.extend(served("files", "webhdfs").map(|_| "quorate fs ls".into()));
        lines.extend(served("s3", "s3").map(|_| format!(". {} && aws s3 ls", file("s3.env"))));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_an_odd_name_gives_a_shell_its_files() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("it's $(odd)");
        let fields = ["id", "token", "access_key", "secret_key", "certificate", "key", "ca"];
        let mut secrets: Value = fields.iter().map(|name| (*name, format!("a-{name}"))).collect();
        secrets["expires_unix_s"] = 1.into();
        let folder = UserFolder::create(&path, "ann", false).unwrap();
        folder.write(&serde_json::from_value(secrets).unwrap(), &Ports::default()).unwrap();
        drop(folder);
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", r#". "$1/env"; echo "$REDISCLI_AUTH"; cat "$ETCDCTL_KEY""#, "sh"]);
        assert_eq!(shell.arg(&path).output().unwrap().stdout, b"a-token\na-key");
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", r#". "$1/s3.env"; echo $AWS_REGION $AWS_DEFAULT_REGION"#, "sh"]);
        assert_eq!(shell.arg(&path).output().unwrap().stdout, b"us-east-1 us-east-1\n");
        let may_use = |name, may_replace| UserFolder::create(&path, name, may_replace).is_ok();
        assert_eq!(
            [may_use("ann", true), may_use("ann", false), may_use("bob", true)],
            [true, false, false]
        );
    }
}
