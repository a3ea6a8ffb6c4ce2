//! The stored form of the controller's records.

use quorate_contracts::NodeId;
use quorate_controller::backups::Schedule;
use quorate_controller::joining::{Invitation, JoinRole, Shape};
use quorate_controller::lending::Claims;
use quorate_controller::levels::{self, Level};
use quorate_controller::rotation::{Issuers, may_retire};
use quorate_controller::{Refusal, Survey, hosts, operation, restarts, schema, skips};
use quorate_roster::{MalformedRecord, Section};

use crate::cluster::{Cluster, LEVEL};

fn with(section: Section, key: &str, text: &'static str) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.store(|records| vec![records.put(section, key, text)]);
    cluster
}

#[test]
fn the_records_of_level_6_keep_their_meaning() {
    let level = with(Section::CONTROLLER, "level", r#"{"level":4,"is_held":true}"#);
    assert_eq!(Level::stored(level.records()).unwrap(), Level { level: 4, is_held: true });

    let mut demotion =
        with(Section::CONTROLLER, "operation", r#"{"demote":{"node":3,"roster":0}}"#);
    assert_eq!(demotion.lead(0), "n3 is a worker");

    let text = r#"{"restart":{"id":9,"cluster":7,"wish":{"only":[],"timeout_s":600,"allow_downtime":false,"by_command":false},"waiting":[1],"turn":{"node":2,"run":2,"is_granted":true},"done":[3],"end":null}}"#;
    let mut restart = with(Section::CONTROLLER, "operation", text);
    assert_eq!(restart.lead(0), "restarts n2");
    assert_eq!(restart.survey(|it| restarts::last(it.view)).unwrap().done, [NodeId(3)]);
}

#[test]
fn a_token_of_level_5_keeps_its_inviter() {
    let text = r#"{"key":"k","role":"worker","uses":null,"expires_unix_s":null,"inviter":7}"#;
    let token =
        Invitation::read(with(Section::TOKENS, "id", text).records(), "id").unwrap().unwrap();
    assert_eq!((token.role, token.inviter), (JoinRole::Worker, Some(7)));
}

#[test]
fn a_malformed_record_refuses_what_depends_on_it() {
    type Decide = fn(Survey<'_>) -> Result<(), Refusal>;
    let demote: Decide = |it| operation::demote(it, NodeId(3)).map(drop);
    let retire: Decide =
        |it| may_retire(it, &Issuers { members: "new".into(), clients: "new".into() }).map(drop);
    let schedule: Decide = |it| Ok(Schedule::check(it.view.records)?);
    let cases: &[(Section, &str, Decide)] = &[
        (Section::CONTROLLER, "level", |it| levels::finish(it).map(drop)),
        (Section::CONTROLLER, "operation", demote),
        (Section::CONTROLLER, "skip/7/1/1", |it| Ok(skips::all(it.view).map(drop)?)),
        (Section::SETTINGS, "config", demote),
        (Section::USERS, "ann", retire),
        (Section::NODES, "7", retire),
        (Section::NODES, "last", retire),
        (Section::BACKUPS, "schedule", schedule),
        (Section::KEYS, "backup target", schedule),
        (Section::TRUST, "shape", |it| Ok(Shape::wanted(it.view.records).map(drop)?)),
        (Section::MEMORY, "claims", |it| Ok(Claims::read(it.view.records).map(drop)?)),
        (Section::TOKENS, "id", |it| Ok(Invitation::read(it.view.records, "id").map(drop)?)),
    ];
    let newer = with(Section::CONTROLLER, "unknown", "true");
    assert_eq!(schema::check_section(newer.records(), Section::CONTROLLER), Ok(()));
    for &(section, key, decide) in cases {
        assert_eq!(newer.survey(decide), Ok(()), "{key}");
        let cluster = with(section, key, "true");
        let malformed = MalformedRecord::new(section, key);
        assert_eq!(schema::check(cluster.records(), section, key), Err(malformed.clone()));
        assert_eq!(cluster.survey(decide), Err(malformed.into()));
    }
}

#[test]
fn a_malformed_level_does_not_rise() {
    for (text, expected) in [
        (r#"{"level":4,"is_held":false}"#, "raised the cluster's level to 8"),
        (r#"{"level":4,"is_held":"yes"}"#, ""),
    ] {
        let mut cluster = with(Section::CONTROLLER, "level", text);
        (1..=6).for_each(|id| cluster.report(id).build_level = LEVEL + 1);
        assert_eq!(cluster.lead(0), expected);
    }
}

#[test]
fn a_host_does_not_replace_its_malformed_user() {
    for (host, expected) in [(1, false), (2, true)] {
        let cluster =
            with(Section::USERS, &quorate_roster::users::host_user_name(NodeId(host)), "true");
        assert_eq!(cluster.survey(|it| hosts::needs_credential(it.view, None, "new")), expected);
    }
}
