//! The names of the findings, and the list to which rules add them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_contracts::NodeId;
use quorate_runtime::status::names;
use serde::{Serialize, Serializer};

use crate::health::Tolerance;

/// How urgent a finding is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Requests fail, or data is wrong or out of reach.
    Error,
    /// The cluster works, but has less protection than it should.
    Warning,
    /// Nothing is broken.
    Advice,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Advice => "advice",
        })
    }
}

macro_rules! names {
    ($($severity:ident $name:ident $word:literal,)*) => {
        /// The kinds of findings, the most urgent first. The manual's page on health explains each.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Name {
            $(#[doc = $word] $name,)*
        }

        impl Name {
            /// All names.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The word in JSON, in metrics and in the manual.
            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$name => $word,)*
                }
            }

            /// The severity of all findings with this name.
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$name => Severity::$severity,)*
                }
            }
        }
    };
}

names! {
    Error NoMajority "no_majority",
    Error GroupParked "group_parked",
    Error ReplicasDiffer "replicas_differ",
    Error DataUnavailable "data_unavailable",
    Error WritesRefused "writes_refused",
    Error CertificateExpired "certificate_expired",
    Error RecordMalformed "record_malformed",
    Warning NodeDown "node_down",
    Warning NodeRejected "node_rejected",
    Warning DiskHangs "disk_hangs",
    Warning DiskFull "disk_full",
    Warning DiskFailed "disk_failed",
    Warning LinkDown "link_down",
    Warning NoLeader "no_leader",
    Warning ComponentDown "component_down",
    Warning NotServing "not_serving",
    Warning VotersMissing "voters_missing",
    Warning RedundancyLow "redundancy_low",
    Warning ClockWrong "clock_wrong",
    Warning ExpiryPaused "expiry_paused",
    Warning CertificateRefused "certificate_refused",
    Warning BackupFailing "backup_failing",
    Warning ImportUnfinished "import_unfinished",
    Warning ErasureOverdue "erasure_overdue",
    Advice NearlyFull "nearly_full",
    Advice CertificateExpires "certificate_expires",
    Advice BackupOld "backup_old",
    Advice ScrubLate "scrub_late",
    Advice LifecycleFailing "lifecycle_failing",
    Advice RecentFailure "recent_failure",
    Advice LevelHeld "level_held",
    Advice NotStarted "not_started",
    Advice FewVoters "few_voters",
    Advice VotersShareRack "voters_share_rack",
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(self.word())
    }
}

/// A problem or a piece of advice for an operator. `quorate doctor` names its findings by their topic.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding<N = Name> {
    /// Its kind.
    pub name: N,
    /// How urgent it is.
    pub severity: Severity,
    /// What is wrong, and where. It may quote users' text.
    pub cause: String,
    /// The action that the operator should take next.
    pub next: String,
    /// The services that it affects, if those are known.
    pub services: Services,
}

/// Names of services.
pub type Services = BTreeSet<String>;

#[derive(Default)]
struct Affected {
    nodes: Vec<NodeId>,
    services: Services,
}

/// Collects the findings of the rules.
#[derive(Default)]
pub struct Findings {
    found: Vec<Finding>,
    /// The findings that can apply to several nodes, with the affected nodes. The key is the name, the text
    /// before and after the list of nodes, and the remedy.
    shared: BTreeMap<(Name, [String; 2], String), Affected>,
    /// The services that new findings affect.
    services: Services,
    tolerance: Option<Tolerance>,
}

impl Findings {
    /// Applies rules whose findings affect these services.
    pub fn about<'a>(
        &mut self,
        services: impl IntoIterator<Item = &'a str>,
        rules: impl FnOnce(&mut Self),
    ) {
        let named = services.into_iter().filter(|it| !it.is_empty()).map(str::to_owned);
        let outer = std::mem::replace(&mut self.services, named.collect());
        rules(self);
        self.services = outer;
    }

    /// Adds a finding, unless it is a duplicate.
    pub fn add(&mut self, name: Name, cause: impl Into<String>, next: impl Into<String>) {
        let cause = cause.into();
        let next = next.into();
        let services = self.services.clone();
        match self
            .found
            .iter_mut()
            .find(|it| it.name == name && it.cause == cause && it.next == next)
        {
            Some(known) => known.services.extend(services),
            None => {
                self.found.push(Finding { name, severity: name.severity(), cause, next, services })
            }
        }
    }

    /// Adds a finding about a node. Equal findings are merged into one, whose cause lists all affected nodes
    /// between the two `words`.
    pub fn add_on(&mut self, name: Name, node: NodeId, words: [&str; 2], next: &str) {
        let Affected { nodes, services } =
            self.shared.entry((name, words.map(str::to_owned), next.into())).or_default();
        nodes.push(node);
        services.extend(self.services.iter().cloned());
    }

    /// Records that the component `by` tolerates at most `hosts` more host failures.
    pub fn limit(&mut self, hosts: usize, by: impl Into<String>) {
        if self.tolerance.as_ref().is_none_or(|least| hosts < least.hosts) {
            self.tolerance = Some(Tolerance { hosts, limited_by: by.into() });
        }
    }

    /// Returns the findings, ordered by name, and the lowest fault tolerance that was recorded.
    pub fn finish(mut self) -> (Vec<Finding>, Option<Tolerance>) {
        for ((name, [before, after], next), Affected { mut nodes, services }) in
            std::mem::take(&mut self.shared)
        {
            nodes.sort_unstable();
            nodes.dedup();
            self.services = services;
            self.add(name, format!("{before}{}{after}", names(&nodes)), next);
        }
        self.found.sort_by_key(|it| it.name);
        (self.found, self.tolerance)
    }
}
