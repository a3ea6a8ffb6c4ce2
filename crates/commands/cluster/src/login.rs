//! `quorate login`: gets a token from an OpenID issuer, exchanges it for a session, and writes a folder.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::admin::Address;
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::request::{self, RequestError, WithJson};
use quorate_cli::terminal::second;
use quorate_cli::units::parse_duration;
use quorate_cli::user_folder::{Ports, UserFolder};
use quorate_contracts::admin::Call;
use quorate_management::api::sessions::{self as api, Described, OpenRequest, Opened};
use quorate_management::issuers::Provider;
use quorate_runtime::cluster::users::{ADMIN, check_name};
use quorate_s3::encode;
use serde::de::DeserializeOwned;
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(40);
/// RFC 8628's default for the polling interval, which is also what `slow_down` adds.
const INTERVAL_S: u64 = 5;

/// Log in at an OpenID issuer, and write a folder with a session for all services
#[derive(Args)]
#[command(after_help = "Examples:
  QUORATE_ADMIN_CA=ca.pem quorate login ann --cluster https://10.0.0.1     the first time; it shows a link
  quorate login ann --cluster ann                                          from then on
  quorate login shop --token-file /var/run/secrets/token --lifetime 15m")]
pub struct Login {
    /// The user to be. One of its trust rules must accept your token
    #[arg(value_parser = |text: &str| check_name(text).map(|()| text.to_owned()))]
    user: String,
    /// Read the issuer's token from this file, and use no browser
    #[arg(long, value_name = "FILE", conflicts_with = "issuer")]
    token_file: Option<PathBuf>,
    /// The issuer to log in at, if the cluster has several
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// How long the session lasts; at most 12h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "8h")]
    lifetime: Duration,
    /// Folder to write [default: ./USER, or the user's folder in --cluster]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Tries the nodes in turn, because the client has no credentials yet with which to look up a healthy node.
fn ask<R: DeserializeOwned>(nodes: &[Address], call: &Call<R>) -> Result<R, RequestError> {
    let mut answers = nodes.iter().map(|node| request::send(node, call, TIMEOUT));
    let first = answers.next().expect("a cluster has an address");
    match first {
        Err(error) if error.is_transient() => answers
            .find(|it| !it.as_ref().is_err_and(RequestError::is_transient))
            .unwrap_or(Err(error)),
        answer => answer,
    }
}

/// The device flow of RFC 8628. Returns the person's ID token.
fn ask_person(issuer: &Described) -> Result<String, String> {
    let provider = Provider::discover(&issuer.url, issuer.ca.as_deref())?;
    let client = format!("client_id={}", encode(&issuer.audience));
    let begun = provider.post(
        "device_authorization_endpoint",
        &format!("{client}&scope=openid%20email%20profile"),
    )?;
    let text = |name: &str| begun[name].as_str();
    let refusal = |answer: &serde_json::Value| {
        format!(
            "the issuer says {}",
            Some(&answer["error_description"])
                .filter(|it| it.is_string())
                .unwrap_or(&answer["error"])
        )
    };
    let link =
        text("verification_uri_complete").or(text("verification_uri")).or(text("verification_url"));
    let ((device, code), link) =
        text("device_code").zip(text("user_code")).zip(link).ok_or_else(|| refusal(&begun))?;
    print_message(&format!("Open {link} in a browser, and confirm the code {code}."));
    let form = format!(
        "{client}&device_code={}&grant_type={}",
        encode(device),
        encode("urn:ietf:params:oauth:grant-type:device_code")
    );
    let mut interval_s = begun["interval"].as_u64().unwrap_or(INTERVAL_S).clamp(1, 60);
    let (began, limit) =
        (Instant::now(), Duration::from_secs(begun["expires_in"].as_u64().unwrap_or(600)));
    while began.elapsed() < limit {
        std::thread::sleep(Duration::from_secs(interval_s));
        let answer = provider.post("token_endpoint", &form)?;
        match (answer["id_token"].as_str(), answer["error"].as_str()) {
            (Some(token), _) => return Ok(token.into()),
            (_, Some("authorization_pending")) => {}
            (_, Some("slow_down")) => interval_s += INTERVAL_S,
            (_, Some(_)) => return Err(refusal(&answer)),
            (None, None) => return Err("the issuer has sent no ID token".into()),
        }
    }
    Err("the code has expired".into())
}

impl Login {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let what = format!("log in as {}", self.user);
        let nodes = admin_addresses()?;
        let own = quorate_cli::target::absolute_name().map(PathBuf::from);
        let own = own.filter(|it| UserFolder::owner(it).as_ref() == Some(&self.user));
        let path = self.to.clone().or(own).unwrap_or_else(|| self.user.clone().into());
        let is_new = !path.exists();
        let folder = open_folder(&path, &self.user)?;
        let opened = self
            .open(&what, &nodes)
            .inspect_err(|_| _ = is_new.then(|| std::fs::remove_dir(&path)))?;
        let Opened { session, grants, ca, admin, clients } = opened;
        let ports = Ports { admin, clients };
        folder.write_session(&session, &ca, &ports).map_err(|error| unwritten(&path, error))?;
        let is_granted =
            |service: &str| grants.iter().any(|it| it.service() == service || it.name == ADMIN);
        let until = second(session.expires_unix_s * 1_000);
        let commands = folder.commands(&ports, is_granted).join("\n  ");
        let text = format!(
            "{} has a session of {} until {until} UTC. Use it:\n  {commands}",
            path.display(),
            self.user
        );
        let report = json!({
            "user": session.user, "subject": session.subject, "expires_unix_s": session.expires_unix_s,
            "folder": folder.path().to_string_lossy(),
        });
        print(self.json, &report, &text);
        Ok(Done::Yes)
    }

    fn open(&self, what: &str, nodes: &[Address]) -> Result<Opened, Failure> {
        let failed =
            |error: RequestError| error.explain(what, "see `quorate help login`", "quorate login");
        let token = match &self.token_file {
            Some(file) => quorate_bulk::text::read(file).map_err(|error| {
                Failure::new(
                    Kind::Data,
                    format!("read {}", file.display()),
                    error,
                    "give a file with the issuer's token",
                )
            })?,
            None => {
                let issuer = self.choose(what, ask(nodes, &api::PROVIDERS).map_err(failed)?)?;
                let help = "the issuer must have a public client for the device flow, whose id is the audience; or pass --token-file";
                ask_person(&issuer)
                    .map_err(|cause| Failure::new(Kind::Refused, what, cause, help))?
            }
        };
        let request =
            OpenRequest { user: self.user.clone(), token, seconds: self.lifetime.as_secs() };
        ask(nodes, &api::OPEN.json(&request)).map_err(failed)
    }

    fn choose(&self, what: &str, mut issuers: Vec<Described>) -> Result<Described, Failure> {
        let names = Vec::from_iter(issuers.iter().map(|it| it.name.as_str())).join(", ");
        issuers.retain(|it| self.issuer.as_ref().is_none_or(|name| *name == it.name));
        if issuers.len() == 1 {
            return Ok(issuers.remove(0));
        }
        Err(match &*names {
            "" => Failure::new(
                Kind::Refused,
                what,
                "the cluster has no issuer",
                "an administrator adds one with `quorate issuer add`",
            ),
            names => Failure::new(
                Kind::Usage,
                what,
                format!("the cluster's issuers are {names}"),
                "name one with --issuer",
            ),
        })
    }
}

fn unwritten(path: &Path, cause: impl std::fmt::Display) -> Failure {
    Failure::new(
        Kind::Data,
        format!("write {}", path.display()),
        cause,
        "name another folder with --to",
    )
}

fn open_folder(path: &Path, user: &str) -> Result<UserFolder, Failure> {
    let folder = UserFolder::create(path, user, true).map_err(|error| unwritten(path, error))?;
    match folder.has_certificate() {
        true => Err(unwritten(path, "it has the user's stored credentials, which would be lost")),
        false => Ok(folder),
    }
}
