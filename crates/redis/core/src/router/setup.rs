//! The connection state that all of a client's sessions must share, stored as the commands that create it.
//! One shard validates such a command. The other shards receive it before their next request.

use std::collections::BTreeMap;

use quorate_keyspace::{Command, Protocol};

use crate::greeting::credentials;
use crate::{LOADER, split_login};

/// A part of the state. The parts are sent in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Part {
    Login,
    Protocol,
    Name,
    Library,
    LibraryVersion,
    Staleness,
    NoTouch,
    Tracking,
}

/// Counts the changes of a connection's state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct SetupVersion(u64);

type Words = Vec<Vec<u8>>;

#[derive(Default)]
pub(super) struct Setup {
    parts: BTreeMap<Part, (SetupVersion, Words)>,
    version: SetupVersion,
    /// The shard that has accepted the login.
    home: Option<usize>,
}

impl Setup {
    pub(super) fn is_changed_by(command: &Command) -> bool {
        let of_client = ["setname", "setinfo", "no-touch", "tracking"];
        matches!(command.name, "auth" | "hello")
            || command.name.strip_prefix("client|").is_some_and(|verb| of_client.contains(&verb))
    }

    /// Records a command that a shard has accepted. Returns the version that its session has.
    pub(super) fn record(&mut self, shard: usize, words: Words) -> SetupVersion {
        let args = Vec::from_iter(words.iter().map(Vec::as_slice));
        let lower =
            |at: usize| args.get(at).map(|arg| arg.to_ascii_lowercase()).unwrap_or_default();
        if let Some((name, password)) = credentials(&args) {
            self.set(Part::Login, &[b"AUTH", name, password]);
            self.home = Some(shard);
        }
        match [&lower(0)[..], &lower(1), &lower(2)] {
            [b"hello", b"", _] | [b"auth", ..] => {}
            [b"hello", ..] => {
                self.set(Part::Protocol, &args[..2]);
                let name_at = [2, 5].into_iter().find(|at| lower(*at) == b"setname");
                if let Some(name) = name_at.and_then(|at| args.get(at + 1)) {
                    self.set(Part::Name, &[b"CLIENT", b"SETNAME", name]);
                }
            }
            [_, b"setname", _] => self.set(Part::Name, &args),
            [_, b"setinfo", b"lib-name"] => self.set(Part::Library, &args),
            [_, b"setinfo", _] => self.set(Part::LibraryVersion, &args),
            [_, b"no-touch", _] => self.set(Part::NoTouch, &args),
            [_, b"tracking", _] => self.set(Part::Tracking, &args),
            _ => self.set(Part::Staleness, &args),
        }
        self.version
    }

    fn set(&mut self, part: Part, args: &[&[u8]]) {
        self.version.0 += 1;
        self.parts.insert(part, (self.version, args.iter().map(|arg| arg.to_vec()).collect()));
    }

    /// Returns the commands that a session lacks, and notes that it has them.
    pub(super) fn catch_up(
        &self,
        seen: &mut SetupVersion,
    ) -> impl Iterator<Item = &Words> + use<'_> {
        let seen = std::mem::replace(seen, self.version);
        self.parts.values().filter(move |(version, _)| *version > seen).map(|(_, words)| words)
    }

    fn word(&self, part: Part, at: usize) -> Option<&[u8]> {
        Some(self.parts.get(&part)?.1.get(at)?)
    }

    pub(super) fn is_logged_in(&self) -> bool {
        self.home.is_some()
    }

    pub(super) fn home(&self) -> Option<usize> {
        self.home
    }

    /// Chooses another shard for the commands without a key, if the client has logged in.
    pub(super) fn set_home(&mut self, shard: usize) {
        self.home = self.home.map(|_| shard);
    }

    pub(super) fn version(&self) -> SetupVersion {
        self.version
    }

    pub(super) fn login_name(&self) -> &[u8] {
        self.word(Part::Login, 1).unwrap_or_default()
    }

    pub(super) fn library(&self) -> &[u8] {
        self.word(Part::Library, 3).unwrap_or_default()
    }

    pub(super) fn is_loader(&self) -> bool {
        split_login(self.login_name()).is_some_and(|(user, _)| user == LOADER.as_bytes())
    }

    pub(super) fn is_tracking(&self) -> bool {
        self.word(Part::Tracking, 2).is_some_and(|word| word.eq_ignore_ascii_case(b"on"))
    }

    /// Whether the client is told of changes to keys that it has not read.
    pub(super) fn is_broadcasting(&self) -> bool {
        let mut words = self.parts.get(&Part::Tracking).into_iter().flat_map(|(_, words)| words);
        self.is_tracking() && words.any(|word| word.eq_ignore_ascii_case(b"bcast"))
    }

    pub(super) fn protocol(&self) -> Protocol {
        if self.word(Part::Protocol, 1) == Some(b"3") { Protocol::Resp3 } else { Protocol::Resp2 }
    }
}
