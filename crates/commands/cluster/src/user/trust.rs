//! `quorate user trust` and `distrust`: control which of an issuer's tokens can be exchanged for a user's
//! session.

use std::collections::BTreeMap;

use clap::Args;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::request::WithJson;
use quorate_contracts::admin::Call;
use quorate_management::api::users::{Changed, UserRequest};
use quorate_runtime::cluster::users::TrustRule;
use serde_json::json;

use super::connection::Connection;
use super::{Output, name};

#[derive(Args)]
pub(super) struct Rule {
    /// User name
    #[arg(value_parser = name)]
    name: String,
    /// The issuer's name in `quorate issuer list`
    #[arg(value_parser = name)]
    issuer: String,
    /// What the token must have; a claim that is a list must contain the value
    #[arg(value_name = "CLAIM=VALUE", value_parser = claim)]
    claims: Vec<(String, String)>,
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(name, value)| (name.into(), value.into()))
        .ok_or("expected CLAIM=VALUE")
}

pub(super) fn describe(TrustRule { issuer, claims, .. }: &TrustRule) -> String {
    claims
        .iter()
        .fold(format!("trusts {issuer}"), |text, (name, value)| format!("{text} {name}={value}"))
}

impl Rule {
    pub(super) fn send(&self, cluster: &Connection, call: Call<Changed, UserRequest>) -> Output {
        let what = format!("change the trust rules of {}", self.name);
        let claims = BTreeMap::from_iter(self.claims.iter().cloned());
        if claims.len() < self.claims.len() {
            return Err(Failure::new(
                Kind::Usage,
                what,
                "a claim is named twice",
                "add a rule for each value",
            ));
        }
        let body = UserRequest { issuer: self.issuer.clone(), claims, ..Default::default() };
        let Changed { user, .. } = cluster.send(&what, call.at(&self.name).json(&body))?;
        let lines = Vec::from_iter(
            user.trust.iter().map(|rule| format!("{} {}", user.name, describe(rule))),
        );
        let text = if lines.is_empty() {
            format!("{} trusts no issuer", user.name)
        } else {
            lines.join("\n")
        };
        Ok((json!(user), text))
    }
}
