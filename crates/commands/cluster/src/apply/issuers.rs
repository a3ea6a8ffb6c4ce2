//! Compares the declared OpenID issuers and trust rules with the cluster's.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_cli::failure::Failure;
use quorate_cli::request::WithJson;
use quorate_contracts::admin::Call;
use quorate_management::api::sessions::{self as api, Described, IssuerRequest};
use quorate_management::api::users::{self, Changed, UserRequest};
use quorate_management::issuers::{Provider, read_keys};
use quorate_runtime::cluster::users::{SessionRules, TrustRule};
use serde::Deserialize;

use super::file::Entry;
use super::{Change, Declaration};
use crate::backup::{Cluster, explain};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IssuerText {
    url: String,
    audience: Option<String>,
    ca: Option<PathBuf>,
    jwks: Option<PathBuf>,
}

#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rule {
    issuer: String,
    claims: BTreeMap<String, String>,
}

impl IssuerText {
    pub(super) fn request(self, directory: &Path) -> Result<IssuerRequest, String> {
        Provider::check_url(&self.url)?;
        let read = |path: PathBuf| {
            quorate_bulk::text::read(directory.join(&path))
                .map_err(|error| format!("{}: {error}", path.display()))
        };
        let (ca, jwks) = (self.ca.map(read).transpose()?, self.jwks.map(read).transpose()?);
        jwks.iter().try_for_each(|it| read_keys(it.as_bytes()).map(drop))?;
        Ok(IssuerRequest { url: self.url, audience: self.audience, ca, jwks })
    }
}

impl Rule {
    pub(super) fn check(&self) -> Result<(), String> {
        let Self { issuer, claims } = self.clone();
        SessionRules::default().trust(TrustRule { id: String::new(), issuer, claims })
    }

    fn change<'a>(
        self,
        cluster: &'a Cluster,
        user: &'a str,
        verb: &str,
        call: Call<Changed, UserRequest>,
    ) -> Change<'a> {
        let Self { issuer, claims } = self;
        let text =
            claims.iter().fold(format!("user {user}: {verb} {issuer}"), |text, (name, it)| {
                format!("{text} {name}={it}")
            });
        let call = call.at(user).json(&UserRequest { issuer, claims, ..Default::default() });
        Change::new(text, move || {
            cluster.members.ask(call).map(drop).map_err(|it| explain(&format!("change {user}"), it))
        })
    }
}

fn is_same(wanted: &IssuerRequest, found: &Described) -> bool {
    let given = wanted.jwks.as_ref().map(|it| read_keys(it.as_bytes()).unwrap_or_default());
    let stored = if found.fetched_unix_s.is_none() { Some(&found.keys) } else { None };
    given.as_ref() == stored
        && wanted.ca == found.ca
        && wanted.audience.as_ref().is_none_or(|it| *it == found.audience)
}

/// Fails if the file declares issuers or trust rules, which require a cluster with users.
pub(super) fn check_no_issuers(file: &Declaration) -> Result<(), Failure> {
    let trusting = file.users.iter().filter(|it| !it.value.trust.is_empty()).map(|it| it.line);
    let first = file.issuers.iter().map(|it| it.line).chain(trusting).min();
    first.map_or(Ok(()), |line| {
        Err(file.mistake(line, "issuers need a cluster that `quorate init` has made"))
    })
}

/// The changes must come after those that create the users.
pub(super) fn compare<'a>(
    file: &'a Declaration,
    cluster: &'a Cluster,
) -> Result<Vec<Change<'a>>, Failure> {
    let mut changes = Vec::new();
    // An older node has no route for issuers, but a file that declares none must still work with it.
    let issuers = match check_no_issuers(file) {
        Ok(()) => Vec::new(),
        Err(_) => {
            cluster.members.ask(api::PROVIDERS).map_err(|it| explain("list the issuers", it))?
        }
    };
    for Entry { name, line, value } in &file.issuers {
        let verb = match issuers.iter().find(|it| it.name == *name) {
            Some(found) if found.url != value.url => {
                return Err(file.mistake(
                    *line,
                    format!("the issuer {name} is {}; remove it first", found.url),
                ));
            }
            Some(found) if is_same(value, found) => continue,
            Some(_) => "change",
            None => "add",
        };
        changes.push(Change::new(format!("issuer {name}: {verb}"), move || {
            let put = cluster.members.ask(api::PUT_ISSUER.at(name).json(value));
            put.map(drop).map_err(|it| explain(&format!("{verb} the issuer {name}"), it))
        }));
    }
    let existing = cluster.members.ask(users::LIST).map_err(|it| explain("list the users", it))?;
    for Entry { name, line, value } in &file.users {
        let names =
            || issuers.iter().map(|it| &it.name).chain(file.issuers.iter().map(|it| &it.name));
        if let Some(Rule { issuer, .. }) =
            value.trust.iter().find(|rule| names().all(|it| *it != rule.issuer))
        {
            return Err(file.mistake(*line, format!("there is no issuer {issuer:?}")));
        }
        let found = existing.iter().filter(|it| it.name == *name).flat_map(|it| it.trust.clone());
        let found =
            Vec::from_iter(found.map(|TrustRule { issuer, claims, .. }| Rule { issuer, claims }));
        let new = value.trust.iter().filter(|it| !found.contains(it));
        changes.extend(new.map(|rule| rule.clone().change(cluster, name, "trust", users::TRUST)));
        let ended = found.into_iter().filter(|it| !value.trust.contains(it));
        changes.extend(ended.map(|rule| rule.change(cluster, name, "distrust", users::DISTRUST)));
    }
    Ok(changes)
}
