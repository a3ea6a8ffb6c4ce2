//! Refuses an export that the original server would lose, reject or hide with its default settings.

use std::fmt::Display;

use clap::{Args, ValueEnum};
use quorate_cli::failure::{Failure, Kind};

/// What a server must have beyond its defaults.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Need {
    #[value(name = "extendedTypesEnabled")]
    ExtendedTypes,
    #[value(name = "jute.maxbuffer")]
    LargeZnodes,
    X509,
    Sasl,
    Ipv6,
    MaxRequestBytes,
    QuotaBackendBytes,
    #[value(name = "redis-7.4")]
    FieldDeadlines,
    Valkey,
}

impl Need {
    fn remedy(self) -> &'static str {
        match self {
            Self::ExtendedTypes => "set extendedTypesEnabled=true in each zoo.cfg",
            Self::LargeZnodes => "raise -Djute.maxbuffer on ZooKeeper's servers and clients",
            Self::X509 => {
                "set up ZooKeeper's TLS, and give the client a certificate with that name"
            }
            Self::Sasl => "set up ZooKeeper's SASL with that user",
            Self::Ipv6 => "use a ZooKeeper that matches IPv6 addresses in ACLs",
            Self::MaxRequestBytes => "raise etcd's --max-request-bytes",
            Self::QuotaBackendBytes => "raise etcd's --quota-backend-bytes",
            Self::FieldDeadlines => "use Redis 7.4 or later",
            Self::Valkey => "use Valkey",
        }
    }
}

#[derive(Args)]
pub(super) struct Target {
    /// Export although the data needs this of the server that will load it. A refusal says what it needs
    #[arg(long, value_name = "SETTING", value_delimiter = ',', hide_possible_values = true)]
    target_has: Vec<Need>,
}

/// The settings that the target server needs for this export, each with the first reason found.
#[derive(Default)]
pub(super) struct Needs(Vec<(Need, String)>);

impl Needs {
    pub(super) fn add(&mut self, need: Need, reason: impl Display) {
        if self.0.iter().all(|(known, _)| *known != need) {
            self.0.push((need, reason.to_string()));
        }
    }

    /// Fails with a list of the required settings that the command line does not confirm.
    pub(super) fn check(mut self, what: &str, target: &Target) -> Result<(), Failure> {
        self.0.retain(|(need, _)| !target.target_has.contains(need));
        if self.0.is_empty() {
            return Ok(());
        }
        let (needs, reasons): (Vec<_>, Vec<_>) = self.0.into_iter().unzip();
        let remedies = Vec::from_iter(needs.iter().map(|it| it.remedy())).join("; ");
        let names =
            needs.iter().filter_map(|it| Some(it.to_possible_value()?.get_name().to_owned()));
        let names = Vec::from_iter(names).join(",");
        let help = format!("{remedies}. Then add --target-has {names}; nothing was written");
        Err(Failure::new(Kind::Refused, what, reasons.join("; "), help))
    }
}
