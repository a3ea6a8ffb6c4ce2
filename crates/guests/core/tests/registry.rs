//! Tests of the registry's rules and formats. The protocol's tests are in `guest/replication`.

use quorate_contracts::{
    Incarnation, LogIndex, NodeId, Random, Snapshottable, StateMachine, WireFormat,
};
use quorate_guests::{
    Action, Command, Condition, Durability, Greeting, Observation, Options, Phase, Record,
    Registry, Rejection, Spec, check_name,
};
use quorate_views::{Epoch, Member, Role};

fn spec(id: u64) -> Spec {
    let arguments = vec!["-v".into()];
    let upstream = vec!["db:6379".into()];
    Spec {
        id,
        port: 7000,
        memory_mib: 256,
        cpu_seconds: 10,
        arguments,
        upstream,
        ..Spec::default()
    }
}

fn change(from: u64, nodes: &[u64]) -> Action {
    let member = |node: &u64| Member {
        node: NodeId(*node),
        incarnation: Incarnation(9),
        role: Role::Serving,
    };
    Action::Change(Epoch(from), nodes.iter().map(member).collect())
}

/// A sequence of commands, each with its expected outcome. The first command has log index 1.
type Script = Vec<(Command, Result<(), Rejection>)>;

fn script() -> Script {
    let steps = [
        ("chat", Action::Create(spec(1)), Ok(())),
        ("chat", change(1, &[1]), Ok(())),
        ("chat", Action::Create(spec(1)), Ok(())),
        ("chat", Action::Create(spec(2)), Err(Rejection::Exists)),
        ("game", Action::Create(spec(2)), Err(Rejection::PortTaken("chat".into()))),
        ("chat", Action::End(Epoch(2), "it trapped".into()), Ok(())),
        ("chat", change(2, &[2]), Err(Rejection::Ended)),
        ("chat", Action::Create(spec(3)), Ok(())),
        ("chat", change(1, &[3]), Err(Rejection::Outdated)),
        ("chat", change(8, &[1]), Ok(())),
        ("chat", change(9, &[1, 2]), Ok(())),
        ("chat", Action::Move(Some(NodeId(2))), Ok(())),
        ("chat", change(10, &[2]), Ok(())),
        ("chat", change(10, &[1]), Err(Rejection::Outdated)),
        ("chat", Action::End(Epoch(10), "late".into()), Err(Rejection::Outdated)),
        ("game", Action::Remove, Err(Rejection::Unknown)),
    ];
    steps.map(|(name, action, outcome)| (Command { name: name.into(), action }, outcome)).into()
}

fn observe(at: (u64, u64), phase: Phase, upgraded: Option<u64>) -> Action {
    let module = [upgraded.unwrap_or(0) as u8; 32];
    let upgraded = upgraded.map(|id| (id, None));
    let last_exit = Some("it trapped".into());
    let condition = Condition { module, phase, last_exit, crashes: 0, interrupts: 1, upgraded };
    Action::Observe(Observation { at: (Epoch(at.0), at.1), is_durable: true, condition }.into())
}

/// Like `script`, for a guest in format 2.
fn supervised_script() -> Script {
    let image = Some(([1; 32], 2));
    let tls = Some("node".into());
    let options = Options { durability: Durability::Always, image, tls, ..Options::default() };
    let member = Member { node: NodeId(1), incarnation: Incarnation(10), role: Role::Serving };
    let steps = [
        ("shop", Action::Create(Spec { options: Some(options.into()), ..spec(1) }), Ok(())),
        ("shop", change(1, &[1]), Ok(())),
        ("shop", Action::Interrupt(Epoch(2), 1, "it loops".into()), Ok(())),
        ("shop", observe((2, 5), Phase::Ended, None), Ok(())),
        ("shop", observe((2, 4), Phase::Listening, None), Err(Rejection::Outdated)),
        ("shop", Action::Interrupt(Epoch(2), 1, "it loops".into()), Err(Rejection::Outdated)),
        ("chat", Action::Create(spec(2)), Ok(())),
        ("chat", Action::Upgrade(7, [7; 32]), Err(Rejection::Unsupervised)),
        ("shop", Action::Upgrade(7, [7; 32]), Err(Rejection::PortTaken("chat".into()))),
        ("chat", Action::End(Epoch(7), "it trapped".into()), Ok(())),
        ("shop", Action::Upgrade(7, [7; 32]), Ok(())),
        ("shop", Action::Upgrade(8, [8; 32]), Err(Rejection::Upgrading)),
        ("shop", Action::Recover(Epoch(2), member), Ok(())),
        ("shop", Action::Recover(Epoch(2), member), Err(Rejection::Outdated)),
        ("shop", observe((2, 9), Phase::Listening, Some(7)), Err(Rejection::Outdated)),
        ("shop", observe((3, 8), Phase::Listening, Some(7)), Ok(())),
        ("shop", Action::Upgrade(7, [7; 32]), Ok(())),
    ];
    steps.map(|(name, action, outcome)| (Command { name: name.into(), action }, outcome)).into()
}

#[test]
fn the_record_follows_the_primary_through_an_end_a_recovery_and_an_upgrade() {
    let Record { spec, run, restarts, ended, supervision, .. } =
        play(supervised_script()).records()["shop"].clone();
    assert_eq!((spec.module, run, restarts, ended), ([7; 32], Epoch(3), 0, None));
    assert_eq!(
        (supervision.upgrade, supervision.interrupt, supervision.recoveries),
        (None, None, 1)
    );
}

fn play(script: Script) -> Registry {
    let mut registry = Registry::default();
    for ((command, outcome), at) in script.into_iter().zip(1..) {
        assert_eq!(
            registry.apply(LogIndex(at), &command.encoded(), &mut Vec::new()),
            outcome,
            "entry {at}"
        );
    }
    registry
}

/// VM-5: only one replica wins an epoch, and a late proposal cannot affect a new guest with the
/// same name.
#[test]
fn one_change_wins_each_epoch() {
    let registry = play(script());
    let record = &registry.records()["chat"];
    assert_eq!((record.primary().map(|it| it.node), record.backup()), (Some(NodeId(2)), None));
    assert_eq!(
        (record.run, record.failovers, record.restarts, record.target),
        (Epoch(9), 1, 0, None)
    );
}

/// The fixtures hold the encoded commands from `script` and the resulting snapshot.
#[test]
fn all_formats_stay_readable() {
    check_fixtures(1, script());
    check_fixtures(2, supervised_script());
}

fn check_fixtures(format: u8, script: Script) {
    let commands: Vec<Command> = script.iter().map(|(command, _)| command.clone()).collect();
    let mut registry = play(script);
    let mut snapshot = Vec::new();
    registry.begin_snapshot();
    registry.snapshot_slice(usize::MAX, &mut snapshot);
    let fixture =
        |name| std::fs::read(format!("tests/formats/{format}/{name}")).expect("it is there");
    assert_eq!(WireFormat::from_slice(&fixture("commands")), Ok(commands));
    for bytes in [snapshot, fixture("snapshot")] {
        assert_eq!(
            Registry::restore(&mut &bytes[..]).expect("it reads").records(),
            registry.records()
        );
    }
}

#[test]
fn a_damaged_record_is_refused_or_decodes_consistently() {
    let good = play(script()).records()["chat"].encoded();
    let mut random = Random::new(1);
    assert!((0..good.len()).all(|length| Record::from_slice(&good[..length]).is_err()));
    for _ in 0..5_000 {
        let mut bytes = good.clone();
        bytes[random.below(good.len() as u64) as usize] = random.next_u64() as u8;
        if let Ok(record) = Record::from_slice(&bytes) {
            assert_eq!(Record::from_slice(&record.encoded()), Ok(record));
        }
    }
}

#[test]
fn unsafe_names_are_refused_and_valid_names_fit_in_a_greeting() {
    for name in ["", "..", "a/b", "a.b", "-a", "a\"", "é", &"a".repeat(65)] {
        assert!(check_name(name).is_err(), "{name}");
    }
    for name in ["chat-2_b", &"a".repeat(64)] {
        let greeting = Greeting::Replica(name.into());
        assert_eq!(
            (check_name(name), Greeting::from_padded(&greeting.to_padded())),
            (Ok(()), Ok(greeting))
        );
    }
}
