//! Checks that each certificate is well formed, is within its validity period, matches its key and
//! will be trusted by the other members.

use std::time::{Duration, SystemTime};

use quorate_server::{CertificateUse, ServeConfig};

use super::{Findings, Severity};

const DAY: Duration = Duration::from_secs(86_400);
/// Warn if a certificate expires within this many days.
const SOON: u64 = 30;

pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("certificates");
    for used in config.certificates() {
        look_at(&mut found, &used, SystemTime::now());
    }
    if found.all.iter().all(|finding| finding.severity != Severity::Error) {
        ports(&mut found, config);
    }
    found
}

/// Checks each port's client CA and revocation list.
fn ports(found: &mut Findings, config: &ServeConfig) {
    for (table, tls) in config.client_tls() {
        if let Err(error) = tls.check() {
            let remedy =
                "correct `ca` or `crl`; with `client_certificate = \"none\"` neither is needed";
            found.bad(format!("{table}: {error}"), remedy);
        }
    }
}

fn look_at(found: &mut Findings, used: &CertificateUse, now: SystemTime) {
    let name = format!("{} ({})", used.certificate.display(), used.table);
    let validity = match used.validity() {
        Ok(validity) => validity,
        Err(error) => {
            return found.bad(error.to_string(), "name a PEM file that holds a certificate");
        }
    };
    if validity.from > now {
        return found.bad(
            format!("{name} is not valid yet"),
            "is the clock right? if so, wait or replace the certificate",
        );
    }
    let Ok(left) = validity.until.duration_since(now) else {
        let days = now.duration_since(validity.until).unwrap_or_default().as_secs() / DAY.as_secs();
        return found.bad(
            format!("{name} expired {days} days ago"),
            "replace the file: a running node reloads it",
        );
    };
    if let Err(error) = used.verify(now) {
        let remedy = "the certificate must belong to the key, be signed by `ca`, and be valid for the host in this member's `member` address";
        return found.bad(format!("{name}: {error}"), remedy);
    }
    let days = left.as_secs() / DAY.as_secs();
    if days < SOON {
        found.warn(format!("{name} expires in {days} days"), "renew it");
    } else {
        found.ok(format!("{name} is valid for {days} days and belongs to its key"));
    }
}
