//! Drives one voter of three by hand. The scenarios `management` and `cluster` run many nodes under faults.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{ClusterId, NodeId, Time, WireFormat};
use quorate_controller::joining::{Applicant, Replaces, TokenKey};
use quorate_controller::rotation::Issuers;
use quorate_controller::stored::put;
use quorate_controller::{RunId, View};
use quorate_roster::requests::RecordError;
use quorate_roster::users::User;
use quorate_roster::{
    Change, Convergence, Edit, GroupProgress, List, MalformedRecord, Member, NotChanged, Placement,
    RecordEdit, Records, Roster, Section,
};
use serde_json::json;

use crate::effects::{Effect, File, Query};
use crate::enrolment::{Claim, EnrolError, JoinRequest};
use crate::inputs::{Config, Lookups, Observation};
use crate::{Event, Manager, Node, Task};

/// A stub that has a certificate authority, and passes every check.
struct Trusting;

impl Lookups for Trusting {
    fn check_edits(&self, _: &Records, _: &[RecordEdit]) -> Result<(), MalformedRecord> {
        Ok(())
    }

    fn replacement_delay(&self, _: View<'_>) -> Option<Duration> {
        None
    }

    fn issuers(&self, _: &Records) -> Result<Option<Issuers>, MalformedRecord> {
        Ok(Some(Issuers { members: "CA".into(), clients: "CA".into() }))
    }

    fn check_names(&self, _: View<'_>, _: &Applicant) -> Result<(), String> {
        Ok(())
    }

    fn is_signed(&self, _: &str, _: &str, _: &str) -> bool {
        true
    }

    fn token_key(&self, secret: &str) -> TokenKey {
        TokenKey { id: secret.into(), digest: secret.into() }
    }

    fn names_in(&self, _: &str) -> Vec<String> {
        Vec::new()
    }

    fn moved(&self, member: &Member, _: &str) -> Member {
        member.clone()
    }

    fn admin_addresses(&self, _: &Placement) -> Vec<String> {
        Vec::new()
    }
}

struct Voter {
    manager: Manager,
    state: Observation,
    now: Time,
    /// What the other two voters answer to any call.
    answers: [Option<Bytes>; 2],
    /// The edits that a read barrier brings, or `None` if it does not pass.
    missed: Option<Vec<RecordEdit>>,
    stored_level: Option<u32>,
    /// How far the groups are, or `None` if they do not answer.
    stage: Option<Convergence>,
}

impl Voter {
    fn new(records: Records, unannounced: Option<Claim>) -> Self {
        let voter = |id| (NodeId(id), Member { votes: true, ..Member::default() });
        let roster = Roster { members: (1..=3).map(voter).collect(), ..Roster::default() };
        let config = Config {
            node: NodeId(1),
            cluster: ClusterId(1),
            run: RunId(1),
            is_worker: false,
            is_enrolled: true,
            has_joined: false,
            configured: roster.clone(),
            groups: [].into(),
            build_level: 15,
            worker_level_min: 14,
            level: 14,
            holds_level: false,
            skips: Default::default(),
            unannounced,
        };
        let state = Observation {
            placement: Placement { roster, ..Placement::default() },
            records: Arc::new(records),
            registration: Arc::default(),
            stuck_at: None,
            demand_changes: 0,
            heard: [2, 3].map(NodeId).into(),
            linked: [].into(),
            applicants: [].into(),
            unix_s: 0,
            is_time_agreed: true,
            is_stopping: false,
        };
        let manager = Manager::new(Time::ZERO, config, Box::new(Trusting), state.clone());
        let (answers, missed, stored_level, stage) = Default::default();
        let mut voter =
            Self { manager, state, now: Time::ZERO, answers, missed, stored_level, stage };
        voter.input(Some(Event::Run(Task::new(async |node| node.keep_records_stored().await))));
        voter
    }

    fn apply(&mut self, edits: Vec<RecordEdit>) {
        Arc::make_mut(&mut self.state.records).apply(edits).unwrap();
    }

    fn input(&mut self, event: Option<Event>) {
        for effect in self.manager.handle(self.now, self.state.clone(), event) {
            let completion = match effect {
                Effect::Call(to, _, _, done) => done.with(self.answers[to.0 as usize - 2].clone()),
                Effect::Propose(change, done) => {
                    match change.edit {
                        Edit::Records(edits) => self.apply(edits),
                        _ => self.state.placement.roster.version.0 += 1,
                    }
                    done.with(Ok(self.state.placement.roster.clone()))
                }
                Effect::Query(Query::GroupProgress(done)) => {
                    let Some(stage) = self.stage else { continue };
                    let version = self.state.placement.roster.version;
                    done.with(Some(GroupProgress { version, stage, has_converged: false }))
                }
                Effect::CatchUp(done) => {
                    let passed = self.missed.take().map(|edits| self.apply(edits));
                    done.with(passed.ok_or(NotChanged::Unknown))
                }
                Effect::Write(file, done) => {
                    if let File::Level(level) = file {
                        self.stored_level = Some(level);
                    }
                    done.with(Ok(()))
                }
                _ => continue,
            };
            self.input(Some(Event::Finished(completion)));
        }
    }

    /// Returns the result of some work, if that ends within a minute.
    fn run<T: 'static>(&mut self, work: impl AsyncFnOnce(&Node) -> T + 'static) -> Option<T> {
        let result = Rc::new(RefCell::new(None));
        let slot = result.clone();
        self.input(Some(Event::Run(Task::new(async move |node| {
            _ = slot.replace(Some(work(node).await))
        }))));
        let end = self.now + Duration::from_secs(60);
        while result.borrow().is_none() && self.now < end {
            self.now += Duration::from_millis(50);
            self.input(None);
        }
        result.take()
    }
}

#[test]
fn a_removal_is_acknowledged_only_once_no_group_needs_the_vote() {
    for (stage, expected) in
        [(Convergence::Unsettled, Err(NotChanged::Unknown)), (Convergence::Waiting, Ok(()))]
    {
        let mut voter = Voter::new(Records::default(), None);
        voter.stage = Some(stage);
        let edit = Edit::Merge { joining: List::new(), leaving: [NodeId(3)].into() };
        let result = voter.run(async |node| node.propose(Change { from: None, edit }).await);
        assert_eq!(result, Some(expected), "A removed voter can be turned off: {stage:?}");
    }
}

#[test]
fn a_revocation_is_acknowledged_only_once_a_majority_has_applied_it() {
    let mut records = Records::default();
    let user = User {
        name: "ann".into(),
        number: 1,
        grants: [].into(),
        credentials: Vec::new(),
        ..User::default()
    };
    records.apply(vec![put(&records, Section::USERS, "ann", &user)]).unwrap();
    let old = Some(records.version());
    let new = Some(records.version() + 1);
    // The versions that the other voters have, whether the removal is acknowledged, and how many seconds that takes.
    for (versions, is_acknowledged, seconds) in [
        ([new, new], true, 0),
        ([new, None], true, 3),
        ([old, old], false, 5),
        ([old, None], false, 5),
    ] {
        let mut voter = Voter::new(records.clone(), None);
        voter.answers = versions.map(|it| Some(json!([it?, { "Ok": null }]).to_string().into()));
        let removal = vec![records.delete(Section::USERS, "ann")];
        let result = voter.run(async |node| node.commit(removal).await).unwrap();
        assert!(matches!(result, Ok(()) | Err(RecordError::Unknown(_))), "{result:?}");
        let took = voter.now.since(Time::ZERO).as_secs();
        assert_eq!((result.is_ok(), took), (is_acknowledged, seconds), "{versions:?}");
    }
}

#[test]
fn a_voter_that_lacks_a_token_catches_up_or_does_not_judge_it() {
    let knows_token = async |node: &Node| {
        node.records_for_token("new").await.map(|it| it.get(Section::TOKENS, "new").is_some())
    };
    let mut voter = Voter::new(Records::default(), None);
    assert!(matches!(voter.run(knows_token), Some(Err(EnrolError::Unavailable(_)))));
    voter.missed = Some(vec![voter.state.records.put(Section::TOKENS, "new", "{}")]);
    assert_eq!(voter.run(knows_token), Some(Ok(true)));
}

#[test]
fn a_voter_admits_no_host_while_the_roster_has_its_former_address() {
    let claim = Claim { address: "moved:7400".into(), names: None };
    let mut voter = Voter::new(Records::default(), Some(claim));
    let applicant =
        Applicant { public_key: "key".into(), address: "new:7400".into(), hosts: Vec::new() };
    let (secret, signature) = Default::default();
    let request = JoinRequest { secret, applicant, replaces: Replaces::Nothing, signature };
    let error = voter.run(async |node| node.join(request).await.err()).flatten();
    assert!(
        matches!(&error, Some(EnrolError::Unavailable(cause)) if cause.contains("new address")),
        "{error:?}"
    );
}

#[test]
fn a_node_takes_the_level_of_another_member_up_to_that_of_its_own_build() {
    for (level, expected) in [(14, None), (15, Some(15)), (16, Some(15))] {
        let mut voter = Voter::new(Records::default(), None);
        voter.answers[1] = Some(<u32 as WireFormat>::to_bytes(&level));
        voter.run(async |node| node.follow_level().await);
        assert_eq!(voter.stored_level, expected, "{level}");
    }
}
