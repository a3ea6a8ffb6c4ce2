//! `quorate certs`: a certificate authority for development and small clusters. It cannot revoke certificates, and
//! keeps its keys in plain files.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, json_paths, print};
use quorate_cli::units;
use quorate_management::authority::{KeyAndCertificate, LOOPBACK, Purpose, Signer};
use quorate_runtime::disk::{sync_parent, write_then_rename};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use serde_json::json;

/// Generate CA, node and client certificates
#[derive(Args)]
#[command(after_help = "Examples:
  quorate certs --dir certs                                  three nodes on this machine, and one client
  quorate certs --dir certs --hosts zk1.example,zk2.example,zk3.example
  quorate certs --dir certs --clients app,backup             add clients using the existing CA

Member certificates have their own CA, because any certificate signed by that CA grants cluster membership.
Existing files are never overwritten. To renew a certificate, remove its files and run the command again.
Keep the CA keys (ca.key, members-ca.key) off the nodes.")]
pub struct Certs {
    /// Output directory (created if missing)
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,

    /// Node host names or addresses, in node ID order. Every certificate is also valid for
    /// localhost
    #[arg(long, value_name = "HOST", value_delimiter = ',', default_values = ["localhost", "localhost", "localhost"])]
    hosts: Vec<String>,

    /// Common names (CN) of the client certificates to generate
    #[arg(long, value_name = "NAME", value_delimiter = ',', default_value = "client", value_parser = client)]
    clients: Vec<String>,

    /// Lifetime of the certificates; a bare number is in days. CA certificates last ten times as long
    #[arg(long = "lifetime", value_name = "DURATION", default_value = "825d")]
    #[arg(value_parser = units::DAYS.parser::<u32>(1..=3650))]
    days: u32,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Validates a client name, which will be used as a file name.
fn client(text: &str) -> Result<String, String> {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    let taken = text == "ca"
        || text == "members-ca"
        || text.strip_prefix('n').is_some_and(|number| number.parse::<u64>().is_ok());
    match text {
        "" => Err("a client needs a name".to_string()),
        _ if taken => Err("that name is reserved for an authority or a node".to_string()),
        _ if text.chars().all(plain) => Ok(text.to_string()),
        _ => Err("a client's name consists of letters, digits, - and _".to_string()),
    }
}

const DAY: Duration = Duration::from_secs(86_400);

impl Certs {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        self.check_existing()?;
        let made = self.make().map_err(|error| {
            let what = format!("make certificates in {}", self.dir.display());
            let help =
                "choose a writable directory; a damaged file is made again once you remove it";
            Failure::new(Kind::Data, what, error, help)
        })?;
        print(self.json, &json!({ "made": json_paths(&made) }), &self.explain(&made));
        Ok(Done::Yes)
    }

    /// Checks that existing certificates are valid for the requested hosts, because they will not
    /// be regenerated.
    fn check_existing(&self) -> Result<(), Failure> {
        let mut wrong = Vec::new();
        for (node, host) in
            (1..).zip(&self.hosts).filter(|(_, host)| !LOOPBACK.contains(&host.as_str()))
        {
            for file in [format!("n{node}.pem"), format!("n{node}-member.pem")] {
                if is_valid_for(&self.dir.join(&file), host) == Some(false) {
                    wrong.push(format!("{file} is not valid for {host}"));
                }
            }
        }
        if wrong.is_empty() {
            return Ok(());
        }
        let what = format!("make certificates in {}", self.dir.display());
        let cause = format!("it holds certificates for other hosts: {}", wrong.join(", "));
        let help = "nothing was changed: remove these files and run the command again, or use another --dir";
        Err(Failure::new(Kind::Usage, what, cause, help))
    }

    /// Creates the missing files and returns their paths.
    fn make(&self) -> io::Result<Vec<PathBuf>> {
        std::fs::create_dir_all(&self.dir)?;
        let mut files = Files { directory: &self.dir, days: self.days, made: Vec::new() };
        let clients = files.authority("ca", "Quorate development CA")?;
        let members = files.authority("members-ca", "Quorate development members' CA")?;
        for (at, host) in self.hosts.iter().enumerate() {
            let node = format!("n{}", at + 1);
            let mut hosts = LOOPBACK.map(str::to_string).to_vec();
            if !hosts.contains(host) {
                hosts.insert(0, host.clone());
            }
            files.certify(&clients, &node, &node, &hosts, &[SERVER])?;
            files.certify(&members, &format!("{node}-member"), &node, &hosts, &[SERVER, CLIENT])?;
        }
        for name in &self.clients {
            files.certify(&clients, name, name, &[], &[CLIENT])?;
        }
        Ok(files.made)
    }

    fn explain(&self, made: &[PathBuf]) -> String {
        if made.is_empty() {
            return format!("all of these files exist already in {}", self.dir.display());
        }
        let names: Vec<String> = made.iter().map(|path| format!("  {}", path.display())).collect();
        let directory = self.dir.display();
        let client = self.clients.first().map_or(String::new(), |name| {
            let file = format!("{directory}/{name}");
            format!(" QUORATE_ADMIN_CERTIFICATE={file}.pem QUORATE_ADMIN_KEY={file}.key")
        });
        format!(
            "{}\nAdd this to the configuration of node 1:\n\
             [member_tls]\ncertificate = \"n1-member.pem\"\nkey = \"n1-member.key\"\nca = \"members-ca.pem\"\n\
             [zookeeper.tls]\ncertificate = \"n1.pem\"\nkey = \"n1.key\"\nca = \"ca.pem\"\n\
             [etcd.tls]\ncertificate = \"n1.pem\"\nkey = \"n1.key\"\nca = \"ca.pem\"\n\
             [admin_tls]\ncertificate = \"n1.pem\"\nkey = \"n1.key\"\nclient_certificate = \"none\"\n\
             For `quorate kv`, `zk` and the other commands with --tls:\n\
             export QUORATE_ADMIN_CA={directory}/ca.pem{client}\nquorate kv --tls status",
            names.join("\n")
        )
    }
}

/// Whether a certificate is valid for this host. Returns `None` if the file cannot be read or the
/// host name is invalid.
fn is_valid_for(certificate: &Path, host: &str) -> Option<bool> {
    let der = CertificateDer::from_pem_file(certificate).ok()?;
    let parsed = ParsedCertificate::try_from(&der).ok()?;
    Some(rustls::client::verify_server_name(&parsed, &ServerName::try_from(host).ok()?).is_ok())
}

const SERVER: Purpose = Purpose::ServerAuth;
const CLIENT: Purpose = Purpose::ClientAuth;

/// The output directory and the files written so far.
struct Files<'a> {
    directory: &'a Path,
    days: u32,
    made: Vec<PathBuf>,
}

impl Files<'_> {
    /// Loads the named certificate authority, creating it if necessary.
    fn authority(&mut self, name: &str, common_name: &str) -> io::Result<Signer> {
        if !self.path(name, "pem").exists() {
            self.store(name, &Signer::root(common_name, 10 * self.days * DAY)?)?;
        }
        let read = |extension| {
            let path = self.path(name, extension);
            quorate_bulk::text::read(&path).map_err(name_it(&path))
        };
        Ok(KeyAndCertificate { key: read("key")?, certificate: read("pem")? }.into())
    }

    /// Creates a certificate and its key, unless the certificate exists.
    fn certify(
        &mut self,
        authority: &Signer,
        name: &str,
        common_name: &str,
        hosts: &[String],
        purposes: &[Purpose],
    ) -> io::Result<()> {
        if self.path(name, "pem").exists() {
            return Ok(());
        }
        let issued = authority.issue_with_key(common_name, hosts, purposes, self.days * DAY);
        self.store(name, &issued.map_err(|error| io::Error::other(format!("{name}: {error}")))?)
    }

    /// Writes the key first, so that a certificate never exists without it.
    fn store(&mut self, name: &str, new: &KeyAndCertificate) -> io::Result<()> {
        self.write(&self.path(name, "key"), &new.key, SECRET)?;
        self.write(&self.path(name, "pem"), &new.certificate, PUBLIC)
    }

    fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{name}.{extension}"))
    }

    /// Writes or replaces a file.
    fn write(&mut self, path: &Path, text: &str, mode: u32) -> io::Result<()> {
        let draft = path.with_added_extension("unfinished");
        write_then_rename(&draft, path, mode, |file| file.write_all(text.as_bytes()))
            .and_then(|()| sync_parent(path))
            .map_err(name_it(path))?;
        self.made.push(path.to_path_buf());
        Ok(())
    }
}

const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;

fn name_it<E: std::fmt::Display>(path: &Path) -> impl FnOnce(E) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use quorate_runtime::tls::ClientCertificate;
    use quorate_runtime::tls::ClientTls;
    use quorate_runtime::tls::MemberTls;

    use super::*;

    fn certs(directory: &Path, clients: &[&str]) -> Certs {
        Certs {
            dir: directory.to_path_buf(),
            hosts: vec!["zk1.example".to_string(), "10.0.0.2".to_string()],
            clients: clients.iter().map(|name| name.to_string()).collect(),
            days: 30,
            json: false,
        }
    }

    /// Servers accept every generated certificate and key, and only the owner can read the keys. A
    /// second run creates only the missing files.
    #[test]
    fn generated_keys_are_usable_private_and_never_overwritten() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path().join("certs");
        let made = certs(&directory, &["app"]).make().unwrap();
        assert_eq!(made.len(), 2 * (2 + 4 + 1), "{made:?}");
        let file = |name: &str| directory.join(name);
        for node in ["n1", "n2"] {
            let tls = ClientTls {
                certificate: file(&format!("{node}.pem")),
                key: file(&format!("{node}.key")),
                ca: Some(file("ca.pem")),
                crl: None,
                client_certificate: ClientCertificate::Need,
            };
            tls.check().unwrap();
            let tls = MemberTls {
                certificate: file(&format!("{node}-member.pem")),
                key: file(&format!("{node}-member.key")),
                ca: file("members-ca.pem"),
            };
            tls.check().unwrap();
        }
        for path in made.iter().filter(|path| path.extension().is_some_and(|end| end == "key")) {
            let mode = std::fs::metadata(path).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{}", path.display());
        }
        let before = std::fs::read(file("n1.pem")).unwrap();
        let more = certs(&directory, &["app", "backup"]).make().unwrap();
        assert_eq!(more, [file("backup.key"), file("backup.pem")]);
        assert_eq!(std::fs::read(file("n1.pem")).unwrap(), before);
    }

    #[test]
    fn a_client_name_cannot_be_a_path_or_a_reserved_name() {
        for name in ["", "../x", "a/b", "ca", "members-ca", "n1"] {
            assert!(client(name).is_err(), "{name}");
        }
        assert!(client("nightly-backup_2").is_ok());
    }
}
