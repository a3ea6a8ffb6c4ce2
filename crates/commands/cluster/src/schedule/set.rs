//! The options of `quorate backup schedule set`.

use clap::Args;
use quorate_backup::Retention;
use quorate_cli::admin::Address;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::target::Survey;
use quorate_cli::units::{self, parse_size};
use quorate_management::backups::{INSIDE_CLUSTER, Keep, S3Access, ScheduleRequest};
use quorate_server::ServicesStatus;

use crate::backup::{Password, Rules, is_own_s3, s3_endpoint};

const DEFAULT_KEEP: Keep = Keep { last: 3, daily: 7, weekly: 8 };

#[derive(Args)]
#[command(after_help = "Example:
  quorate backup schedule set --repository s3://backups/prod --password-file secret --every 6h
Without a --keep option, 3 latest, 7 daily and 8 weekly backups stay.
The rules remove only backups that this cluster's schedule has taken.

An s3:// repository takes its server and key from AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID,
AWS_SECRET_ACCESS_KEY, and optionally AWS_REGION and AWS_CA_BUNDLE.
The voters store these and the password, and never show them.")]
pub(super) struct Options {
    /// s3://BUCKET/PREFIX, or the absolute path of a directory that all voters share
    #[arg(long, value_name = "REPOSITORY")]
    repository: String,

    #[command(flatten)]
    password: Password,

    /// The time between two backups, such as 30m, 6h or 1d
    #[arg(long, value_name = "DURATION", default_value = "1d")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    every: u64,

    /// The time of day (UTC) from which the periods count [default: now]
    #[arg(long, value_name = "HH:MM", value_parser = second_of_day)]
    at: Option<u64>,

    #[command(flatten)]
    rules: Rules,

    /// Read at most this many bytes a second from the cluster, such as 50M
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    limit_rate: Option<u64>,
}

fn second_of_day(text: &str) -> Result<u64, &'static str> {
    let below = |digits: &str, limit| digits.parse::<u64>().ok().filter(|it| *it < limit);
    let minutes = text
        .split_once(':')
        .and_then(|(hour, minute)| Some(below(hour, 24)? * 60 + below(minute, 60)?));
    minutes.map(|it| it * 60).ok_or("expected a time from 00:00 to 23:59")
}

impl Options {
    pub(super) fn schedule_request(&self) -> Result<ScheduleRequest, Failure> {
        let Retention { last, daily, weekly } = self.rules.retention();
        let keep = Keep { last, daily, weekly };
        Ok(ScheduleRequest {
            repository: self.repository.clone(),
            every_s: self.every,
            at_s: self.at,
            keep: if keep == Keep::default() { DEFAULT_KEEP } else { keep },
            limit_rate: self.limit_rate,
            password: self.password.read()?,
            s3: self.repository.starts_with("s3://").then(s3_access).transpose()?,
        })
    }
}

fn s3_access() -> Result<S3Access, Failure> {
    let what = "schedule backups to S3";
    let variable = |name| std::env::var(name).ok().filter(|it| !it.is_empty());
    let required = |name| {
        let help = "set AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        variable(name)
            .ok_or_else(|| Failure::new(Kind::Usage, what, format!("{name} is not set"), help))
    };
    if variable("AWS_SESSION_TOKEN").is_some() {
        let cause = "AWS_SESSION_TOKEN is set, and a temporary key would expire";
        return Err(Failure::new(Kind::Usage, what, cause, "use a permanent access key"));
    }
    let read = |path: String| {
        quorate_bulk::text::read(&path).map_err(|error| {
            Failure::new(Kind::Data, format!("read {path}"), error, "check AWS_CA_BUNDLE")
        })
    };
    Ok(S3Access {
        endpoint: s3_endpoint().map_or_else(|| required("AWS_ENDPOINT_URL"), Ok)?,
        region: variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")),
        access_key: required("AWS_ACCESS_KEY_ID")?,
        secret_key: required("AWS_SECRET_ACCESS_KEY")?,
        ca_pem: variable("AWS_CA_BUNDLE").map(read).transpose()?.map(checked_bundle).transpose()?,
    })
}

/// Checks the size of a CA bundle. The full bundle of an operating system does not fit into a record.
fn checked_bundle(pem: String) -> Result<String, Failure> {
    if pem.len() > 48 << 10 {
        let help = "unset it to trust the hosts' own CAs, or name a file with only the server's CA";
        return Err(Failure::new(Kind::BadInput, "store AWS_CA_BUNDLE", "it exceeds 48 KiB", help));
    }
    Ok(pem)
}

/// Refuses an endpoint that is a node's S3 port. This check cannot see through a proxy. In that case, the
/// first run detects the mistake.
pub(super) fn refuse_own_s3(endpoint: &str, voter: Address) -> Result<(), Failure> {
    let survey = Survey::<ServicesStatus>::take(&[voter])?;
    if is_own_s3(endpoint, survey.nodes()) {
        let help = "set AWS_ENDPOINT_URL and its key to those of a server elsewhere";
        return Err(Failure::new(Kind::Refused, "schedule backups", INSIDE_CLUSTER, help));
    }
    Ok(())
}
