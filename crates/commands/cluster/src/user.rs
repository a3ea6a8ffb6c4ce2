//! `quorate user`: manages the users of a cluster that `quorate init` has made.

mod connection;
mod issuer;
mod keys;
mod reach;
mod refusals;
mod renew;
mod rotation;
mod trust;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::request::WithJson;
use quorate_cli::terminal::{Table, left};
use quorate_cli::units;
use quorate_cli::user_folder::UserFolder;
use quorate_contracts::admin::Call;
use quorate_management::api::users::{self as api, Changed, Described, Removed, UserRequest};
use quorate_management::authority::lifetime_days;
use quorate_runtime::cluster::users::{ADMIN, Grant, check_name};
use quorate_runtime::os::unix_ms;
use serde_json::{Value, json};

use connection::Connection;
pub use issuer::Issuer;
use reach::{of_granting, of_revoking};

const HELP: &str = "Grants:
  zookeeper[:PATH]   etcd[:PREFIX]   redis[:PATTERN]   files[:DIRECTORY]   s3[:BUCKET[/PREFIX]]
  redis@INSTANCE[:PATTERN]   a Redis instance of `quorate redis create`
  read:GRANT         only read there, as in read:etcd:/shop/
  write:s3[:SCOPE]   only upload
  jobs, guests       run jobs, which also need `files`; run guests
  status             read metrics, and the dashboard without data
  backup             take backups, which hold all data and every user's S3 secret
  members            add and remove nodes, which see all data; move leaders
  admin              all of these, and manage users

Examples:
  quorate user add shop --grant 'redis:shop:*' --grant etcd:/shop/
  quorate user add worker --grant redis@queue
  quorate user grant shop s3:photos
  quorate user refusals shop
  quorate user renew shop --cluster shop";

/// Add users, and grant them access to services
#[derive(Args)]
#[command(after_help = HELP)]
pub struct User {
    #[command(subcommand)]
    verb: Verb,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Verb {
    /// Add a user, and write a folder with the user's credentials
    #[command(after_help = HELP)]
    Add {
        #[command(flatten)]
        issue: Issue,
        /// What the user may use; can be repeated
        #[arg(long = "grant", value_name = "SERVICE[:SCOPE]")]
        grants: Vec<String>,
        /// Use the name of a removed user, and get that user's home, files, jobs and entries in ACLs
        #[arg(long)]
        inherit: bool,
        #[command(flatten)]
        expiry: Expiry,
    },
    /// List the users and their grants
    #[command(after_help = "Example:\n  quorate user list --json")]
    List,
    /// Give a user further grants
    #[command(after_help = HELP)]
    Grant(Grants),
    /// Take grants from a user; a service without a scope means all its scopes and modes
    #[command(after_help = "Example:\n  quorate user revoke shop etcd:/shop/")]
    Revoke(Grants),
    /// Show what the nodes have lately refused a user, and the grants that would allow it
    #[command(after_help = "Example:\n  quorate user refusals shop")]
    Refusals {
        /// User name
        #[arg(value_parser = name)]
        name: String,
    },
    /// Replace only the certificate, the CAs and the addresses in a user's folder, also after the
    /// certificate has expired; users can do this for themselves
    #[command(after_help = "Example:\n  quorate user renew shop --lifetime 90d")]
    Renew(Issue),
    /// Replace a user's credentials; users can do this for themselves
    #[command(after_help = "Example:\n  quorate user rotate shop --keep-old")]
    Rotate {
        #[command(flatten)]
        issue: Issue,
        /// Keep the previous credentials valid until --finish, or until the next rotation has written its folder
        #[arg(long)]
        keep_old: bool,
        /// Issue nothing, and end the credentials that --keep-old has kept
        #[arg(long, conflicts_with_all = ["keep_old", "days", "expires_s"])]
        finish: bool,
        #[command(flatten)]
        expiry: Expiry,
    },
    /// Give sessions of a user to those whose token from an issuer has all these claims
    #[command(
        after_help = "Example:\n  quorate user trust shop ci repository_id=456789 ref=refs/heads/main"
    )]
    Trust(trust::Rule),
    /// Remove a trust rule, or without claims all rules for the issuer, and end their sessions
    #[command(after_help = "Example:\n  quorate user distrust shop ci")]
    Distrust(trust::Rule),
    /// End all sessions of a user; users can do this for themselves
    #[command(after_help = "Example:\n  quorate user logout shop")]
    Logout {
        /// User name
        #[arg(value_parser = name)]
        name: String,
    },
    /// Add or end further access keys for S3
    #[command(subcommand)]
    Key(keys::Verb),
    /// Remove a user, close the user's connections and kill the user's jobs; the data stays
    #[command(after_help = "Example:\n  quorate user remove shop")]
    Remove {
        /// User name
        #[arg(value_parser = name)]
        name: String,
    },
}

#[derive(Args)]
struct Issue {
    /// User name
    #[arg(value_parser = name)]
    name: String,
    /// Folder to write [default: ./NAME, or the user's folder in --cluster]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Lifetime of the certificate. A bare number is in days [default: that of the previous one, or 365d]
    #[arg(long = "lifetime", value_name = "DURATION")]
    #[arg(value_parser = units::DAYS.parser::<u64>(..))]
    days: Option<u64>,
}

#[derive(Args, Clone, Copy, Default)]
struct Expiry {
    /// End the credentials after this time, such as 90d, or `never` [default: as long as the previous ones lasted, or never]
    #[arg(long = "expires", value_name = "DURATION", value_parser = parse_expiry)]
    expires_s: Option<u64>,
}

fn parse_expiry(text: &str) -> Result<u64, String> {
    if text == "never" { Ok(0) } else { units::parse_duration(text).map(|it| it.as_secs().max(1)) }
}

/// Describes when the credential or key with this id expires, if it does.
fn end_of(user: &Described, id: &str, subject: &str) -> String {
    let describe = |unix_s: &u64| {
        let word = if *unix_s * 1_000 > unix_ms() { "ends" } else { "ended" };
        format!("; {subject} {word} {}", quorate_cli::terminal::minute(unix_s * 1_000))
    };
    user.ends_unix_s.get(id).map(describe).unwrap_or_default()
}

#[derive(Args)]
struct Grants {
    /// User name
    #[arg(value_parser = name)]
    name: String,
    /// Grants
    #[arg(value_name = "SERVICE[:SCOPE]", required = true)]
    grants: Vec<String>,
    /// Accept that a Redis login without an instance's name then leads to another instance
    #[arg(long)]
    move_login: bool,
}

/// How a user is added.
#[derive(Clone, Copy, Default)]
struct NewUser<'a> {
    grants: &'a [String],
    inherits: bool,
}

fn name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.into())
}

fn grants_of(user: &Described) -> String {
    let all: Vec<_> = user.grants.iter().map(Grant::to_string).collect();
    if all.is_empty() { "none".into() } else { all.join(" ") }
}

fn certificate_of(user: &Described) -> String {
    let stored = user.credentials.iter().rfind(|it| !it.is_unconfirmed);
    let expires = stored.map_or(0, |newest| newest.expires_unix_s);
    let rotating = match &user.credentials[..] {
        [.., newest] if newest.is_unconfirmed => ", new credentials not confirmed",
        [_, _, ..] => ", old credentials still valid",
        _ => "",
    };
    let rotating =
        stored.map(|it| end_of(user, &it.id, "the credential")).unwrap_or_default() + rotating;
    match expires.checked_sub(unix_ms() / 1000) {
        Some(left) => format!("expires in {} days{rotating}", (left + 43_200) / 86_400),
        None => format!("expired{rotating}"),
    }
}

fn days_of_certificate(folder: &UserFolder) -> Option<u64> {
    lifetime_days(&std::fs::read_to_string(folder.path().join("user.pem")).ok()?)
}

/// What a command prints, as JSON and as text.
type Output = Result<(Value, String), Failure>;

/// The failure of a command whose grants are stored, but whose directories or znodes are missing.
pub(crate) fn unprepared(name: &str, cause: &str, help: &str) -> Failure {
    let cause = cause.trim_end_matches(api::REPEAT_GRANTS);
    Failure::new(Kind::Refused, format!("make the directories and znodes of {name}"), cause, help)
}

impl User {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let cluster = Connection::open()?;
        let mut unmade = None;
        let (value, text) = match &self.verb {
            Verb::Add { issue, grants, inherit, expiry } => {
                let new = NewUser { grants, inherits: *inherit };
                issue
                    .run(&cluster, Some(new), *expiry, false, &mut unmade)
                    .inspect(|_| note(grants, of_granting))?
            }
            Verb::List => list(&cluster)?,
            Verb::Grant(it) => {
                let Changed { user, warning, .. } = it.run(&cluster, api::GRANT)?;
                note(&it.grants, of_granting);
                unmade = warning.map(|cause| repeat_grants(&user, &cause));
                show_grants(&user)
            }
            Verb::Revoke(it) => {
                let Changed { user, warning, .. } = it.run(&cluster, api::REVOKE)?;
                warning.iter().for_each(warn);
                note(&it.grants, of_revoking);
                show_grants(&user)
            }
            Verb::Refusals { name } => refusals::show(&cluster, name)?,
            Verb::Renew(issue) => issue.renew(&cluster)?,
            Verb::Rotate { issue, finish: true, .. } => issue.finish(&cluster)?,
            Verb::Rotate { issue, keep_old, expiry, .. } => {
                issue.run(&cluster, None, *expiry, !keep_old, &mut unmade)?
            }
            Verb::Trust(rule) => rule.send(&cluster, api::TRUST)?,
            Verb::Distrust(rule) => rule.send(&cluster, api::DISTRUST)?,
            Verb::Logout { name } => {
                cluster.send(&format!("log {name} out"), api::LOG_OUT.at(name))?;
                (json!({ "logged_out": name }), format!("ended the sessions of {name}"))
            }
            Verb::Key(verb) => verb.run(&cluster)?,
            Verb::Remove { name } => remove(&cluster, name)?,
        };
        print(self.json, &value, text.trim_end());
        unmade.map_or(Ok(Done::Yes), Err)
    }
}

fn repeat_grants(user: &Described, cause: &str) -> Failure {
    let Described { name, grants, .. } = user;
    let grants = String::from_iter(grants.iter().map(|it| format!(" '{it}'")));
    let help = format!(
        "the user, its grants and its credentials are stored. Remove the cause, and run `quorate user grant {name}{grants}`"
    );
    unprepared(name, cause, &help)
}

fn show_grants(user: &Described) -> (Value, String) {
    (json!(user), format!("the grants of {}: {}", user.name, grants_of(user)))
}

/// Adds a user without grants, or replaces the credentials of one that exists, and writes its folder.
pub(crate) fn issue_folder(name: &str, folder: &Path, exists: bool) -> Result<(), Failure> {
    let issue = Issue { name: name.into(), to: Some(folder.into()), days: None };
    issue
        .run(
            &Connection::open()?,
            (!exists).then(NewUser::default),
            Expiry::default(),
            exists,
            &mut None,
        )
        .map(drop)
}

fn change(cluster: &Connection, what: &str, call: Call<Changed>) -> Result<Changed, Failure> {
    cluster.send(what, call).inspect(|changed| changed.warning.iter().for_each(warn))
}

fn warn(warning: &String) {
    print_message(&format!("warning: {warning}"));
}

fn with_grants(grants: &[String]) -> UserRequest {
    UserRequest { grants: grants.iter().cloned().map(Grant::from).collect(), ..Default::default() }
}

/// Prints the note that `explain` returns for each grant.
fn note(grants: &[impl ToString], explain: fn(&Grant) -> Option<&'static str>) {
    for grant in grants.iter().map(|it| Grant::from(it.to_string())) {
        if let Some(text) = explain(&grant) {
            print_message(&format!("note on `{grant}`: {text}"));
        }
    }
}

fn remove(cluster: &Connection, name: &str) -> Output {
    let what = format!("remove {name}");
    let Removed { removed, warning } = cluster.send(&what, api::REMOVE.at(name))?;
    warning.iter().for_each(warn);
    note(&removed.unwrap_or_default().grants, of_revoking);
    Ok((json!({ "removed": name }), format!("removed {name}")))
}

fn list(cluster: &Connection) -> Output {
    let users = cluster.send("list the users", api::LIST)?;
    let mut table = Table::new([left("user"), left("certificate"), left("grants")]);
    for user in &users {
        table.row([user.name.clone().into(), certificate_of(user).into(), grants_of(user).into()]);
        let keys =
            user.access_keys.iter().map(|id| format!("access key {id}{}", end_of(user, id, "it")));
        for line in keys.chain(user.trust.iter().map(trust::describe)) {
            table.remark(vec!["".into(), line.into()]);
        }
    }
    Ok((json!(users), table.text(quorate_cli::terminal::colours())))
}

impl Grants {
    fn run(
        &self,
        cluster: &Connection,
        call: Call<Changed, UserRequest>,
    ) -> Result<Changed, Failure> {
        let Self { name, grants, move_login } = self;
        let call = call.query(if *move_login { api::MOVE_LOGIN } else { "" });
        let what = format!("change the grants of {name}");
        cluster.send(&what, call.at(name).json(&with_grants(grants)))
    }
}

impl Issue {
    /// The folder of the user who runs the command, if the command is about that user.
    fn own_folder<'a>(&self, cluster: &'a Connection) -> Option<&'a Path> {
        cluster.folder().filter(|path| UserFolder::owner(path).as_ref() == Some(&self.name))
    }

    /// The certificate lifetime to request. The cluster does not know the lifetime of a certificate that was
    /// issued before level 15.
    fn days(&self, folder: &UserFolder) -> Option<u64> {
        self.days.or_else(|| days_of_certificate(folder))
    }

    /// Adds a user, or rotates the credentials of an existing one. The old credentials are revoked only once
    /// the new ones are on disk. If a new user's directory or znode cannot be created, the failure is stored
    /// in `unmade`.
    fn run(
        &self,
        cluster: &Connection,
        new: Option<NewUser<'_>>,
        Expiry { expires_s }: Expiry,
        ends_old: bool,
        unmade: &mut Option<Failure>,
    ) -> Output {
        let name = &self.name;
        let grants = new.map(|it| it.grants);
        let own = self.own_folder(cluster);
        let default = if grants.is_none() { own } else { None };
        let path = self.to.as_deref().or(default).unwrap_or(Path::new(name));
        let unwritten = |error: std::io::Error, help: &str| {
            Failure::new(Kind::Data, format!("write {}", path.display()), error, help)
        };
        let is_new = !path.exists();
        let folder = UserFolder::create(path, name, grants.is_none());
        let folder = folder.map_err(|error| unwritten(error, "name another folder with --to"))?;
        let (what, call) = match new {
            Some(new) => (
                format!("add {name}"),
                api::ADD.query(if new.inherits { api::INHERIT } else { "" }),
            ),
            // Without `confirm=true`, a 0.2.0 node revokes the older credentials immediately.
            None => {
                (format!("rotate the credentials of {name}"), api::ROTATE.query("confirm=true"))
            }
        };
        let held = rotation::held_token(Some(&folder));
        let body = with_grants(grants.unwrap_or_default());
        let body =
            UserRequest { days: self.days(&folder), token_sha256: held.clone(), expires_s, ..body };
        let changed = cluster.send(&what, call.at(name).json(&body));
        let changed = changed.inspect_err(|_| _ = is_new.then(|| std::fs::remove_dir(path)))?;
        let again = match grants {
            Some(_) => "`quorate user rotate` issues new credentials",
            None => "the previous credentials stay valid; repeat the command",
        };
        let missing = || Failure::new(Kind::Unknown, &what, "the answer has no credentials", again);
        let secrets = changed.secrets.ok_or_else(missing)?;
        let mut user = changed.user;
        *unmade = changed.warning.map(|cause| repeat_grants(&user, &cause));
        folder.write(&secrets, &cluster.ports).map_err(|error| unwritten(error, again))?;
        if ends_old {
            user = rotation::end_others(cluster, name, &secrets.id)?;
        } else if user.credentials.last().is_some_and(|it| it.is_unconfirmed) {
            user = rotation::confirm(cluster, name, &secrets.id, held)?.unwrap_or(user);
        }
        let is_granted = |service: &str| {
            user.grants.iter().any(|it| it.service() == service || it.name == ADMIN)
        };
        let urls = redis_urls(&user, &secrets.token, cluster);
        let mut text = format!(
            "{} has the credentials of {name} (grants: {}; the certificate {}).\n{}",
            path.display(),
            grants_of(&user),
            certificate_of(&user),
            folder.instructions(&cluster.ports, is_granted),
        );
        for (instance, url) in &urls {
            text += &format!("The Redis instance {instance}, with ca.pem as the CA:\n  {url}\n");
        }
        Ok((
            json!({ "user": user, "folder": folder.path().to_string_lossy(), "redis_urls": urls }),
            text,
        ))
    }
}

/// A URL for each named Redis instance that the user may use.
fn redis_urls(user: &Described, token: &str, cluster: &Connection) -> BTreeMap<String, String> {
    let address = cluster.ports.clients.get("redis").and_then(|all| all.first());
    let url = |instance: &str| {
        Some((instance.into(), format!("rediss://{}.{instance}:{token}@{}", user.name, address?)))
    };
    user.grants.iter().filter_map(|grant| url(grant.instance_of("redis")?)).collect()
}
