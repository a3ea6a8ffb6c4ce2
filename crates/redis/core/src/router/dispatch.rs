//! Sends one request to its shards, or answers it.

use quorate_keyspace::{Args, Command, Reply, SLOTS, Slots, lookup};

use super::client::Client;
use super::info;
use super::kinds::Evidence;
use super::replies::{Merge, ScanCursor};
use super::setup::Setup;
use super::shards::{ShardSet, Shards, Unlinked};
use super::subscriptions::{self, Subscriptions};
use super::targets::{self, Target};
use crate::Port;
use crate::request::integer;

const NO_AUTH: &str = "NOAUTH Authentication required.";
const NOT_IN_TRANSACTION: &str = "ERR Command not allowed inside a transaction";

/// What a request must wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stop {
    /// The replies to earlier requests.
    Replies,
    /// A link to a shard, or an update from the other nodes.
    Link,
}

/// Why a request has not been sent.
pub(super) enum NotSent {
    Wait(Stop),
    Error(String),
}

impl<T: Into<String>> From<T> for NotSent {
    fn from(error: T) -> Self {
        Self::Error(error.into())
    }
}

impl Unlinked {
    pub(super) fn reason(self) -> NotSent {
        match self {
            Self::Connecting => NotSent::Wait(Stop::Link),
            Self::Down => "CLUSTERDOWN Hash slot not served".into(),
        }
    }
}

pub(super) type Sent = Result<(), NotSent>;

/// An open transaction. It stays in the router until a key chooses its shard.
#[derive(Default)]
pub(super) struct Transaction {
    pub(super) shard: Option<usize>,
    /// The commands before the first key, and their size.
    held: Vec<Vec<Vec<u8>>>,
    pub(super) bytes: usize,
    /// The router has refused a command.
    pub(super) is_aborted: bool,
}

impl Transaction {
    pub(super) fn without_shard(self) -> Self {
        Self { shard: None, ..self }
    }
}

pub(super) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

impl Client {
    pub(super) fn dispatch(&mut self, args: Args<'_>, shards: &mut Shards) -> Result<(), Stop> {
        match self.route(args, shards) {
            Ok(()) => {}
            Err(NotSent::Wait(stop)) => return Err(stop),
            Err(NotSent::Error(error)) => {
                self.transaction.iter_mut().for_each(|it| it.is_aborted = true);
                self.reply(|reply| reply.error(&error));
            }
        }
        Ok(())
    }

    fn route(&mut self, args: Args<'_>, shards: &mut Shards) -> Sent {
        let verb =
            *args.first().ok_or("ERR the request is too large for the instance's maxmemory")?;
        if self.is_subscribing && !lookup(args).is_ok_and(subscriptions::is_command) {
            self.require_answered()?;
        }
        if is(verb, "cluster") || is(verb, "quorate") {
            self.require_login()?;
            if self.transaction.is_some() {
                return Err(NOT_IN_TRANSACTION.into());
            }
            return match is(verb, "cluster") {
                true => self.route_cluster(args, shards),
                false => self.route_extension(args, shards),
            };
        }
        let command = lookup(args)?;
        if command.name == "command|docs" {
            self.note_interactive_cli();
        }
        if !command.allows_no_auth() && self.peer.port == Port::Data {
            self.require_login()?;
        }
        targets::refusal(command, args).map_or(Ok(()), Err)?;
        match command.name {
            "quit" => {
                self.reply(Reply::ok);
                self.close_after_replies();
            }
            "reset" => self.reset(shards)?,
            _ if self.transaction.is_some() => self.route_queued(command, args, shards)?,
            "multi" if self.peer.port == Port::Data => {
                self.transaction = Some(Transaction::default());
                self.reply(Reply::ok);
            }
            "watch" | "unwatch" => self.route_watch(command, args, shards)?,
            "scan" => self.route_scan(args, shards)?,
            "info" if self.all_shards(shards) != ShardSet::of(0) && info::has_sums(args) => {
                self.route_info(args, shards)?
            }
            "readonly" | "readwrite" | "asking" => {
                self.ignores_map |= command.name == "readonly";
                self.reply(Reply::ok);
            }
            _ if subscriptions::is_command(command) => {
                self.route_subscription(command, args, shards)?
            }
            _ if Setup::is_changed_by(command) => self.route_setup(args, shards)?,
            _ => self.route_plain(command, args, args, shards)?,
        }
        Ok(())
    }

    fn require_login(&self) -> Sent {
        if self.setup.is_logged_in() { Ok(()) } else { Err(NO_AUTH.into()) }
    }

    pub(super) fn require_answered(&self) -> Sent {
        if self.pending.is_empty() { Ok(()) } else { Err(NotSent::Wait(Stop::Replies)) }
    }

    /// The shards that the client can reach. Sentinel's master is the first shard.
    pub(super) fn all_shards(&self, shards: &Shards) -> ShardSet {
        if self.peer.port == Port::Sentinel { ShardSet::of(0) } else { shards.all() }
    }

    pub(super) fn resolve(&self, target: Target, shards: &mut Shards) -> Result<ShardSet, NotSent> {
        let all = self.all_shards(shards);
        let resolved = match target {
            _ if self.peer.port == Port::Sentinel => shards.require_all(all),
            Target::Slot(slot) => {
                shards.require_all(ShardSet::of(Slots::shard_of(slot, shards.count())))
            }
            Target::Own => shards.require_all(self.own_shards(shards)?),
            Target::All => shards.require_all(all),
            Target::Running => shards.require_running(all),
            // `PING` has a different reply in subscribed mode, so it goes to a shard with a subscription.
            Target::Any => match self.subscriptions.shards() {
                subscribed if subscribed.is_empty() => {
                    shards.require_any(self.first_choice(shards), all)
                }
                subscribed => shards.require_any(subscribed, subscribed),
            },
        };
        resolved.map_err(Unlinked::reason)
    }

    /// The shard that answers commands without a key, so that their replies describe the same shard each
    /// time.
    fn first_choice(&self, shards: &Shards) -> ShardSet {
        self.setup.home().map_or(shards.own(), ShardSet::of)
    }

    /// Sends `request`, which is the command or wraps it.
    fn route_plain(
        &mut self,
        command: &Command,
        args: Args<'_>,
        request: Args<'_>,
        shards: &mut Shards,
    ) -> Sent {
        let (target, merge) = targets::of(command, args);
        let key_slot = match target {
            Target::Slot(slot) if command.name != "publish" => Some(slot),
            _ => None,
        };
        if let Some(slot) = key_slot {
            self.redirect(slot, shards)?;
        }
        let to = self.resolve(target, shards)?;
        if key_slot.is_some()
            && let Some(shard) = to.first()
        {
            self.evidence.count_key(shard, shards);
        }
        // A request to several shards runs again if only one of them hands it back, so none may follow it meanwhile.
        self.is_fenced = matches!(merge, Merge::Blocking) || to.iter().nth(1).is_some();
        self.blocked_at = shards.now;
        self.send(to, request, merge, shards);
        Ok(())
    }

    /// Redirects a client whose slot map is stale. Any node can serve any slot, but such a client would miss
    /// a shard in commands on all keys, so it is told of the new primary. The router recognizes it by its
    /// having sent only keys that once belonged to this node.
    fn redirect(&mut self, slot: u16, shards: &Shards) -> Sent {
        let shard = Slots::shard_of(slot, shards.count());
        let Some((host, port)) = shards.map.other_primary(shard) else {
            self.mapped = self.mapped | ShardSet::of(shard);
            return Ok(());
        };
        self.ignores_map |= !self.mapped.contains(shard) || shards.count() == 1;
        if self.ignores_map || self.watched.is_some() || !shards.is_settled(shard) {
            return Ok(());
        }
        Err(format!("MOVED {slot} {host}:{port}").into())
    }

    fn route_setup(&mut self, args: Args<'_>, shards: &mut Shards) -> Sent {
        self.require_answered()?;
        let to = self.resolve(Target::Any, shards)?;
        self.send(to, args, Merge::Setup(args.iter().map(|arg| arg.to_vec()).collect()), shards);
        self.is_fenced = true;
        Ok(())
    }

    fn route_extension(&mut self, args: Args<'_>, shards: &mut Shards) -> Sent {
        match args {
            [_, verb, _, _, inner @ ..] if is(verb, "once") && !inner.is_empty() => {
                let command = lookup(inner)?;
                if command.name == "scan" && shards.count() > 1 {
                    return Err(
                        "ERR a sharded instance does not support QUORATE ONCE with SCAN".into()
                    );
                }
                self.route_plain(command, inner, args, shards)
            }
            [_, verb, ..] if is(verb, "client") || is(verb, "library") => {
                self.declare_kind(&args[1..], shards)
            }
            _ => self.route_setup(args, shards),
        }
    }

    fn route_cluster(&mut self, args: Args<'_>, shards: &mut Shards) -> Sent {
        if let [_, verb, slot, ..] = args
            && (is(verb, "countkeysinslot") || is(verb, "getkeysinslot"))
        {
            let slot = integer(slot).filter(|slot| (0..SLOTS as i64).contains(slot));
            let to = self.resolve(Target::Slot(slot.ok_or("ERR Invalid slot")? as u16), shards)?;
            self.send(to, args, Merge::Agree, shards);
        } else {
            let asks_for_map =
                |verb: &&[u8]| ["slots", "shards", "nodes"].iter().any(|it| is(verb, it));
            if args.get(1).is_some_and(asks_for_map) {
                self.require_known_program(shards)?;
            }
            self.reply(|reply| shards.map.answer(&args[1..], reply));
        }
        Ok(())
    }

    fn route_scan(&mut self, args: Args<'_>, shards: &mut Shards) -> Sent {
        let own = self.own_shards(shards)?;
        let ScanCursor { shard, position, own, marks } = ScanCursor::parse(args[1], own, shards)?;
        let to = shards.require_all(ShardSet::of(shard)).map_err(Unlinked::reason)?;
        let position = position.to_string();
        let request = [&[args[0], position.as_bytes()], &args[2..]].concat();
        self.send(to, &request, Merge::Scan { own, marks }, shards);
        Ok(())
    }

    /// Routes `WATCH` and `UNWATCH`. Once a shard is watched, its replica refuses the keys of any other
    /// shard.
    fn route_watch(&mut self, command: &Command, args: Args<'_>, shards: &mut Shards) -> Sent {
        let (target, merge) = targets::of(command, args);
        let to = match self.watched {
            Some(shard) => ShardSet::of(shard),
            None => self.resolve(target, shards)?,
        };
        self.watched = if command.name == "watch" { to.first() } else { None };
        self.has_lost_watch &= command.name == "watch";
        self.send(to, args, merge, shards);
        Ok(())
    }

    fn route_queued(&mut self, command: &Command, args: Args<'_>, shards: &mut Shards) -> Sent {
        let (target, _) = targets::of(command, args);
        let needs_many = !matches!(target, Target::Slot(_) | Target::Any)
            || command.name == "scan"
            || (command.name == "info" && info::has_sums(args));
        let changes_state = subscriptions::is_command(command) || Setup::is_changed_by(command);
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        match command.name {
            "exec" | "discard" => return self.end_transaction(command, shards),
            "multi" => self.reply(|reply| reply.error("ERR MULTI calls can not be nested")),
            "watch" => self.reply(|reply| reply.error("ERR WATCH inside MULTI is not allowed")),
            _ if changes_state || needs_many && shards.count() > 1 => {
                return Err(NOT_IN_TRANSACTION.into());
            }
            _ if transaction.shard.is_none()
                && (target == Target::Any || command.name == "publish") =>
            {
                transaction.bytes +=
                    args.iter().map(|arg| arg.len() + size_of::<Vec<u8>>()).sum::<usize>();
                transaction.held.push(args.iter().map(|arg| arg.to_vec()).collect());
                self.reply(|reply| reply.status("QUEUED"));
            }
            _ => {
                let to = self.begin_transaction(target, shards)?;
                self.send(to, args, Merge::Agree, shards);
            }
        }
        Ok(())
    }

    /// Sends the start of the transaction to its shard, unless that has been done.
    fn begin_transaction(
        &mut self,
        target: Target,
        shards: &mut Shards,
    ) -> Result<ShardSet, NotSent> {
        if let Some(shard) = self.transaction.as_ref().and_then(|it| it.shard) {
            return Ok(ShardSet::of(shard));
        }
        let to = match self.watched {
            Some(shard) => ShardSet::of(shard),
            None => self.resolve(target, shards)?,
        };
        let transaction = self.transaction.get_or_insert_default();
        transaction.shard = to.first();
        transaction.bytes = 0;
        let held = std::mem::take(&mut transaction.held);
        self.send(to, &[b"MULTI"], Merge::Replayed, shards);
        for args in held {
            self.send(to, &Vec::from_iter(args.iter().map(Vec::as_slice)), Merge::Drop, shards);
        }
        Ok(to)
    }

    fn end_transaction(&mut self, command: &Command, shards: &mut Shards) -> Sent {
        let is_aborted = self.transaction.as_ref().is_some_and(|it| it.is_aborted);
        let begun = self.begin_transaction(Target::Any, shards);
        let has_lost_watch = self.has_lost_watch;
        if !matches!(begun, Err(NotSent::Wait(_))) {
            self.transaction = None;
            self.watched = None;
            self.has_lost_watch = false;
        }
        if is_aborted && command.name == "exec" {
            self.send(begun?, &[b"DISCARD"], Merge::Drop, shards);
            return Err("EXECABORT Transaction discarded because of previous errors.".into());
        }
        match has_lost_watch && command.name == "exec" {
            true => self.refuse_exec(begun?, shards),
            false => self.send(begun?, &[command.name.as_bytes()], Merge::Agree, shards),
        }
        Ok(())
    }

    fn reset(&mut self, shards: &mut Shards) -> Sent {
        self.require_answered()?;
        self.close_sessions(shards.all(), shards);
        self.setup = Setup::default();
        self.evidence = Evidence::default();
        self.subscriptions = Subscriptions::default();
        self.transaction = None;
        self.watched = None;
        self.has_lost_watch = false;
        self.reply(|reply| reply.status("RESET"));
        Ok(())
    }
}
