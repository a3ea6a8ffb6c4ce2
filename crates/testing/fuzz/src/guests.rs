//! Commands for the registry of guests.

use bytes::Bytes;
use quorate_contracts::WireFormat;
use quorate_guests::{
    Abi, Action, Command, Condition, Durability, Observation, Options, Phase, Registry, Rejection,
    Restart, Spec,
};
use quorate_views::Epoch;

use crate::choices::Choices;
use crate::generator::Generator;
use crate::views::{member, members};

const KINDS: [(&str, usize); 9] = [
    ("create", 3),
    ("remove", 1),
    ("move", 2),
    ("change", 4),
    ("end", 1),
    ("recover", 2),
    ("observe", 4),
    ("interrupt", 2),
    ("upgrade", 2),
];

#[derive(Default)]
pub(crate) struct Commands;

impl Generator for Commands {
    type Machine = Registry;

    fn command(&mut self, c: &mut Choices<'_>, registry: &Registry) -> Bytes {
        let name = c.text();
        let epoch = Epoch(c.near(registry.records().get(&name).map_or(0, |it| it.view.epoch.0)));
        let action = match c.kind(&KINDS) {
            "create" => Action::Create(spec(c)),
            "remove" => Action::Remove,
            "move" => Action::Move(c.option(Choices::node)),
            "change" => Action::Change(epoch, members(c)),
            "end" => Action::End(epoch, c.text()),
            "recover" => Action::Recover(epoch, member(c)),
            "observe" => Action::Observe(Box::new(observation(c, epoch))),
            "interrupt" => Action::Interrupt(epoch, c.number(), c.text()),
            _ => Action::Upgrade(c.number(), [c.byte(); 32]),
        };
        Command { name, action }.to_bytes()
    }

    fn observe(&mut self, outcome: &Result<(), Rejection>) -> bool {
        outcome.is_ok()
    }

    fn read(&self, c: &mut Choices<'_>, registry: &Registry) -> String {
        format!("{:?}", registry.records().get(&c.text()))
    }

    fn describe(command: &[u8]) -> String {
        format!("{:?}", Command::from_slice(command))
    }
}

fn spec(c: &mut Choices<'_>) -> Spec {
    Spec {
        id: c.number(),
        module: [c.byte(); 32],
        port: c.number() as u16,
        memory_mib: c.number(),
        cpu_seconds: c.number(),
        arguments: c.list(2, Choices::text),
        environment: c.list(1, Choices::text),
        upstream: c.list(1, Choices::text),
        is_recorded: c.flag(),
        options: (!c.one_in(4)).then(|| Box::new(options(c))),
    }
}

fn options(c: &mut Choices<'_>) -> Options {
    Options {
        abi: c.pick(&[Abi::V1, Abi::V2]),
        durability: c.pick(&[Durability::Always, Durability::Everysec, Durability::Memory]),
        restart: c.pick(&[Restart::No, Restart::OnFailure, Restart::Always]),
        image: c.option(|c| ([c.byte(); 32], c.number())),
        tls: c.option(Choices::text),
        proxy_protocol: c.flag(),
    }
}

fn observation(c: &mut Choices<'_>, epoch: Epoch) -> Observation {
    use Phase::{Ended, Listening, Restarting, Starting, Upgrading};
    let condition = Condition {
        module: [c.byte(); 32],
        phase: c.pick(&[Starting, Listening, Restarting, Upgrading, Ended]),
        last_exit: c.option(Choices::text),
        crashes: c.number(),
        interrupts: c.number(),
        upgraded: c.option(|c| (c.number(), c.option(Choices::text))),
    };
    Observation { at: (epoch, c.number()), is_durable: c.flag(), condition }
}
