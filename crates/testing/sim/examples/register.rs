//! An example of simulating a protocol other than Raft: a register replicated on a primary (n1) and a backup (n2).
//!
//! The primary numbers each write and acknowledges it once it is on both disks. Failover is out of scope.
//!
//! `cargo run --example register [SEED]` writes for ten seconds while servers crash and messages are lost.
#![allow(clippy::print_stdout, reason = "it is a program")]

use std::time::Duration;

use quorate_contracts::{Input, NodeId, Output, Process, Random, Time, When, WriteMark};
use quorate_sim::{Cluster, Groups, LinkProfile, NetworkOptions, Processes, WorldOptions};

const PRIMARY: NodeId = NodeId(1);
const BACKUP: NodeId = NodeId(2);
const AGAIN: Duration = Duration::from_millis(50);

/// A value, and the number of the write that set it. Writes are numbered from 1.
type Version = (u64, u64);

/// A message between the primary and the backup.
#[derive(Clone, Copy)]
enum Message {
    Copy(Version),
    Copied(u64),
}

/// One of the two servers.
struct Register {
    node: NodeId,
    newest: Version,
    mark: WriteMark,
    /// The newest write that both disks have.
    acknowledged: u64,
    again_at: Time,
}

impl Register {
    /// Recovers from the records on disk. The primary then resends its latest version.
    fn recover(node: NodeId, records: &[Version]) -> Self {
        let newest = records.last().copied().unwrap_or_default();
        let mark = WriteMark(records.len() as u64);
        Self { node, newest, mark, acknowledged: 0, again_at: Time::ZERO }
    }

    fn write(&mut self, version: Version, out: &mut Vec<Output<Self>>) {
        self.newest = version;
        self.mark = self.mark.next();
        out.push(Output::Persist { mark: self.mark, record: version });
    }

    /// Acknowledges the newest write to the client once it is on both disks.
    fn copied(&mut self, number: u64, out: &mut Vec<Output<Self>>) {
        if number == self.newest.0 && number > self.acknowledged {
            self.acknowledged = number;
            out.push(Output::Reply { when: When::Durable(self.mark), reply: self.newest });
        }
    }
}

impl Process for Register {
    type Message = Message;
    type Request = u64;
    type Reply = Version;
    type Record = Version;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let waits = self.node == PRIMARY && self.acknowledged < self.newest.0;
        waits.then_some((self.again_at, "the backup has not answered"))
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Vec<Output<Self>>) {
        match input {
            // Only one write runs at a time. A write that arrives in the meantime is dropped, and
            // its client has to retry.
            Input::Requested(value) if self.acknowledged == self.newest.0 => {
                self.write((self.newest.0 + 1, value), out);
                self.again_at = now;
            }
            Input::Wake => {
                self.again_at = now + AGAIN;
                let message = Message::Copy(self.newest);
                out.push(Output::Send { when: When::Now, to: BACKUP, message });
            }
            Input::Received { message: Message::Copy(version), .. } => {
                if version.0 > self.newest.0 {
                    self.write(version, out);
                }
                let when = When::Durable(self.mark);
                let message = Message::Copied(version.0);
                out.push(Output::Send { when, to: PRIMARY, message });
            }
            Input::Received { message: Message::Copied(number), .. } => self.copied(number, out),
            _ => {}
        }
    }
}

/// Runs writes under faults. Returns the number acknowledged, or an error describing a lost write.
fn storm(seed: u64) -> Result<usize, String> {
    let bad = LinkProfile { loss_ppm: 100_000, duplicate_ppm: 100_000, ..LinkProfile::default() };
    let options =
        WorldOptions { nodes: 2, network: NetworkOptions::both(bad), ..Default::default() };
    let mut cluster = Cluster::new(seed, options, Groups::default());
    let mut registers = Processes::new(seed, &mut cluster);
    let mut random = Random::new(seed).derive("crashes");
    let mut acknowledged = Vec::new();
    for value in 0..2_000 {
        registers.request(&mut cluster, PRIMARY, value);
        let until = cluster.now() + Duration::from_millis(5);
        while cluster.run_until_mail(until).map_err(|violation| violation.to_string())? {
            registers.poll(&mut cluster, |_, node, records| Register::recover(node, records));
        }
        acknowledged.extend(registers.take_replies().into_iter().map(|(_, version)| version));
        let victim = NodeId(1 + random.below(2));
        if random.chance_ppm(50_000) {
            cluster.crash(victim, false);
        }
        cluster.restart(victim);
    }
    for id in [PRIMARY, BACKUP] {
        if let Some(lost) =
            acknowledged.iter().find(|version| !registers.records(id).contains(version))
        {
            return Err(format!("write {} was acknowledged, and {id} does not have it", lost.0));
        }
    }
    Ok(acknowledged.len())
}

fn main() {
    let seed = std::env::args().nth(1).and_then(|seed| seed.parse().ok()).unwrap_or(1);
    match storm(seed) {
        Ok(writes) => println!("seed {seed}: {writes} writes were acknowledged, and none was lost"),
        Err(what) => println!("seed {seed}: {what}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledged_writes_are_on_both_disks() {
        for seed in 1..=50 {
            let writes = storm(seed).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
            assert!(writes > 100, "seed {seed}: only {writes} writes");
        }
    }
}
