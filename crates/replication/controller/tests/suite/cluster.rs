//! The system group's state machine, and nodes that report whatever a test says.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{
    ClusterId, Incarnation, LogIndex, NodeId, RequestId, Service, ServiceInput, ServiceOutput,
    StateMachine, Time,
};
use quorate_controller::{Controller, Policy, Report, RunId, Step, Survey, View};
use quorate_roster::{
    Change, Edit, List, Member, NotChanged, Placement, RecordEdit, Records, Registrar,
    RegistrarRequest, Registration, Roster, SystemState, TableEdit, Ticket,
};

pub(crate) const LEVEL: u32 = 7;
pub(crate) const DELAY_MS: u64 = 60_000;

pub(crate) type Setup = fn(&mut Cluster);

fn founders() -> List {
    let member = |id| Member { votes: true, address: format!("h{id}:1"), ..Member::default() };
    (1..=3).map(|id| (NodeId(id), member(id))).collect()
}

/// Voters 1 to 3 and workers 4 to 6, as leader 1 sees them. All are healthy. Nodes 1 and 4 are in one rack, 2
/// and 5 in another, and 3 and 6 in a third.
pub(crate) struct Cluster {
    registry: SystemState,
    index: u64,
    pub(crate) id: u64,
    pub(crate) unix_s: u64,
    pub(crate) policy: Policy,
    pub(crate) controller: Controller,
    /// The reports, apart from the versions, which are the newest unless a node lags.
    reports: BTreeMap<NodeId, Report>,
    pub(crate) lagging: Option<u64>,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let delay = Some(Duration::from_millis(DELAY_MS));
        let report = |id| Report {
            run: RunId(id),
            build_level: LEVEL,
            hears: (1..=6).filter(|it| *it != id).map(NodeId).collect(),
            leaderships: u32::from(id == 1),
            issuer: "new".into(),
            ..Report::default()
        };
        let mut cluster = Self {
            registry: SystemState::default(),
            index: 0,
            id: 7,
            unix_s: 1_000_000,
            policy: Policy { delay, memory_bytes: 50, disk_bytes: 50 },
            controller: Controller::new(LEVEL),
            reports: (1..=6).map(|id| (NodeId(id), report(id))).collect(),
            lagging: None,
        };
        (1..=6).for_each(|id| cluster.register(id, |_| {}));
        cluster
    }

    pub(crate) fn placement(&self) -> Placement {
        let first = || Roster { members: founders(), ..Roster::default() };
        let roster = self.registry.roster().cloned().unwrap_or_else(first);
        Placement { roster, table: self.registry.table().clone() }
    }

    pub(crate) fn records(&self) -> &Records {
        self.registry.records()
    }

    pub(crate) fn report(&mut self, id: u64) -> &mut Report {
        self.reports.entry(NodeId(id)).or_insert(Report { build_level: LEVEL, ..Report::default() })
    }

    /// Stops a node, which nobody has heard for `silent_ms`.
    pub(crate) fn stop(&mut self, id: u64, silent_ms: u64) {
        self.reports.remove(&NodeId(id));
        for report in self.reports.values_mut() {
            report.hears.remove(&NodeId(id));
            report.roster.silent_ms.insert(NodeId(id), silent_ms);
        }
    }

    pub(crate) fn survey<T>(&self, decide: impl FnOnce(Survey<'_>) -> T) -> T {
        let placement = &self.placement();
        let mut reports = self.reports.clone();
        for (id, report) in &mut reports {
            report.roster.version = placement.roster.version;
            report.roster.has_converged = self.lagging != Some(id.0);
            report.records = self.records().version();
        }
        let view = View {
            node: NodeId(1),
            cluster: ClusterId(self.id),
            level: LEVEL,
            unix_s: self.unix_s,
            placement,
            records: self.records(),
        };
        decide(Survey { view, reports: &reports })
    }

    pub(crate) fn steps(&mut self, at_s: u64) -> Vec<Step> {
        let mut controller = self.controller.clone();
        let now = Time::from_millis(at_s * 1_000);
        let steps = self.survey(|survey| controller.next(now, self.policy, survey));
        self.controller = controller;
        steps
    }

    /// Carries out the leader's steps, and describes them. Restarts succeed at once.
    pub(crate) fn lead(&mut self, at_s: u64) -> String {
        let steps = self.steps(at_s);
        let describe = |step| match step {
            Step::Propose(decision) => {
                self.apply(decision.change).unwrap();
                decision.summary
            }
            Step::Restart { node, .. } => {
                self.report(node.0).run.0 += 100;
                format!("restarts {node}")
            }
        };
        steps.into_iter().map(describe).collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn apply(&mut self, change: Change) -> Result<(), NotChanged> {
        self.index += 1;
        let request = RegistrarRequest::Change { ticket: Ticket(0), change };
        let mut registrar = Registrar::new(NodeId(1), founders(), RequestId(self.index));
        let mut out = Vec::new();
        registrar.step(Time::ZERO, ServiceInput::Requested(request), &self.registry, &mut out);
        let [ServiceOutput::Propose(proposal)] = &out[..] else { panic!("nothing is proposed") };
        self.registry.apply(LogIndex(self.index), proposal.command(), &mut Vec::new()).map(drop)
    }

    pub(crate) fn edit(&mut self, edit: Edit) {
        self.apply(Change { from: None, edit }).unwrap();
    }

    pub(crate) fn store(&mut self, edits: impl FnOnce(&Records) -> Vec<RecordEdit>) {
        self.edit(Edit::Records(edits(self.records())));
    }

    pub(crate) fn set_voters(&mut self, voters: usize) {
        let text = format!(r#"{{"voters":{voters},"other":1}}"#);
        self.store(|records| vec![records.put(quorate_roster::Section::SETTINGS, "config", text)]);
    }

    pub(crate) fn drain(&mut self, id: u64) {
        self.edit(Edit::Table(TableEdit::Drain(NodeId(id), true)));
    }

    pub(crate) fn register(&mut self, id: u64, adjust: fn(&mut Registration)) {
        let node = NodeId(id);
        let mut registration = Box::new(Registration {
            incarnation: Incarnation(id),
            address: format!("h{id}:1"),
            rack: format!("r{}", id % 3),
            is_eligible: true,
            memory_bytes: 100,
            disk_bytes: 100,
            build: format!("1, level {LEVEL}"),
            ..Registration::default()
        });
        adjust(&mut registration);
        self.edit(Edit::Table(match self.placement().roster.members.contains_key(&node) {
            true => TableEdit::RegisterMember { node, registration, groups: BTreeMap::new() },
            false => TableEdit::RegisterWorkers([(node, *registration)].into()),
        }));
    }
}

/// Checks an outcome against `ok`, or a part of the refusal.
#[track_caller]
pub(crate) fn assert_outcome<T>(what: &str, found: Result<T, impl ToString>, expected: &str) {
    let found = found.map_or_else(|refusal| refusal.to_string(), |_| "ok".into());
    assert!(found == expected || expected != "ok" && found.contains(expected), "{what}: {found}");
}
