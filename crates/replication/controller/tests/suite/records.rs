//! The stored form of the controller's records.

use quorate_controller::joining::{Invitation, JoinRole};
use quorate_controller::levels::Level;
use quorate_controller::restarts;
use quorate_roster::Section;

use crate::cluster::Cluster;

fn with(section: Section, key: &str, text: &'static str) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.store(|records| vec![records.put(section, key, text)]);
    cluster
}

#[test]
fn the_records_of_level_6_keep_their_meaning() {
    let level = with(Section::CONTROLLER, "level", r#"{"level":4,"is_held":true}"#);
    assert_eq!(Level::stored(level.records()), Level { level: 4, is_held: true });

    let mut demotion =
        with(Section::CONTROLLER, "operation", r#"{"demote":{"node":3,"roster":0}}"#);
    assert_eq!(demotion.lead(0), "n3 is a worker");

    let text = r#"{"restart":{"id":9,"cluster":7,"wish":{"only":[],"timeout_s":600,"allow_downtime":false,"by_command":false},"waiting":[1],"turn":{"node":2,"run":2,"is_granted":true},"done":[3],"end":null}}"#;
    let mut restart = with(Section::CONTROLLER, "operation", text);
    assert_eq!(restart.lead(0), "restarts n2");
    assert_eq!(
        restart.survey(|it| restarts::last(it.view)).unwrap().done,
        [quorate_contracts::NodeId(3)]
    );
}

#[test]
fn a_token_of_level_5_keeps_its_inviter() {
    let text = r#"{"key":"k","role":"worker","uses":null,"expires_unix_s":null,"inviter":7}"#;
    let token = Invitation::read(with(Section::TOKENS, "id", text).records(), "id").unwrap();
    assert_eq!((token.role, token.inviter), (JoinRole::Worker, Some(7)));
}
