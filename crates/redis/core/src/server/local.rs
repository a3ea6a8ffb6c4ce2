//! Commands that concern the connection or this node rather than the data.

use std::time::Duration;

use quorate_keyspace::{Args, Command, DATABASES, Protocol, Subscription};
use subtle::ConstantTimeEq;

use super::Port;
use super::Verdict;
use super::clients::label;
use super::connection::{Access, DEFAULT_USER, Wait};
use super::executor::{Stop, Turn, USERS};
use super::modes::Replies;
use super::saving::NO_REPLICAS;
use crate::request::integer;

pub(super) const SYNTAX: &str = "ERR syntax error";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// A handler's result. `Ok` means that the reply has been written, and `Err` holds the error
/// message to send.
pub(super) type Handled = Result<(), String>;

pub(super) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

pub(super) fn number<T: TryFrom<i64>>(arg: &[u8]) -> Result<T, &'static str> {
    integer(arg)
        .and_then(|it| it.try_into().ok())
        .ok_or("ERR value is not an integer or out of range")
}

impl Turn<'_> {
    pub(super) fn run_local(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        let only_registers = command.name.ends_with("subscribe") || command.name == "watch";
        if !(only_registers && self.may_register_early()) {
            self.require_answered()?;
        }
        match command.name {
            "auth" | "hello" => self.require_fresh_users()?,
            // Clients use `PING` as a health check, so it must fail on a node that cannot serve
            // reads.
            "ping" => self.require_fresh(|| Some(USERS))?,
            "sync" | "save" | "bgsave" => self.require_whole_store()?,
            "exec" | "watch" if self.connection.peer.port == Port::Data => {
                self.require_writable()?
            }
            // A gateway can safely repeat these commands, so they need not wait until it has confirmed the
            // connection's registration.
            "subscribe" | "psubscribe" | "ssubscribe"
                if self.connection.peer.port == Port::Data =>
            {
                self.require_pipeline()?;
                self.register_relayed();
            }
            _ => {}
        }
        if command.name == "exec" {
            self.require_transaction_staged()?;
        }
        let timer = self.start_timer();
        self.answer_local(command, args);
        self.record(timer, command, args);
        Ok(())
    }

    pub(super) fn answer_local(&mut self, command: &Command, args: Args<'_>) {
        if let Err(error) = self.handle(command.name, &args[1..]) {
            self.connection.reply.error(&error);
        }
    }

    fn handle(&mut self, name: &str, args: Args<'_>) -> Handled {
        match name {
            "ping" => self.ping(args)?,
            "echo" => self.connection.reply.bulk(args[0]),
            "time" => self.time(),
            "select" => self.select(args[0])?,
            "auth" => self.auth(args)?,
            "hello" => self.hello(args)?,
            "acl|whoami" => {
                self.connection
                    .reply
                    .bulk(crate::Granted::name_of(&self.connection.user).as_bytes());
            }
            "quit" => {
                self.connection.close();
                self.ok()?;
            }
            "reset" => {
                self.reset();
                self.connection.reply.status("RESET");
            }
            "multi" => self.multi()?,
            "exec" => self.exec()?,
            "discard" => self.discard()?,
            "watch" => self.watch(args)?,
            "unwatch" => {
                self.end_transaction();
                self.ok()?;
            }
            "subscribe" => self.subscribe(Subscription::Channel, args)?,
            "psubscribe" => self.subscribe(Subscription::Pattern, args)?,
            "ssubscribe" => self.subscribe(Subscription::Shard, args)?,
            "unsubscribe" => self.unsubscribe(Subscription::Channel, args),
            "punsubscribe" => self.unsubscribe(Subscription::Pattern, args),
            "sunsubscribe" => self.unsubscribe(Subscription::Shard, args),
            _ => match name.split_once('|') {
                Some(("client", verb)) => self.client(verb, &args[1..])?,
                Some(("latency", verb)) => self.latency(verb, &args[1..])?,
                Some(("acl", "log")) => self.list_denials(&args[1..])?,
                Some(("acl", "genpass")) => self.generate_password(&args[1..])?,
                Some(("slowlog", verb)) => self.slow_log(verb, &args[1..])?,
                _ => self.handle_node_command(name, args)?,
            },
        }
        Ok(())
    }

    fn handle_node_command(&mut self, name: &str, args: Args<'_>) -> Handled {
        match name {
            "info" => self.info(args),
            "lolwut" => {
                let version = self.version();
                self.connection
                    .reply
                    .verbatim(&format!("Quorate, compatible with Redis ver. {version}\n"));
            }
            "role" => self.role(),
            "wait" | "waitaof" => self.wait(name, args)?,
            "monitor" => {
                self.server.monitors.insert(self.connection.id);
                self.ok()?;
            }
            "config|resetstat" => {
                self.server.statistics.reset();
                self.store.keyspace().reset_stats();
                self.ok()?;
            }
            "save" | "bgsave" => self.save(name, args)?,
            "lastsave" => self.connection.reply.integer(self.last_save_s()),
            "bgrewriteaof" => {
                return Err("ERR Quorate keeps no AOF file, and compacts its log itself".into());
            }
            "replconf" => self.configure_sync(args)?,
            "sync" => self.start_export()?,
            "psync" => return Err(NO_REPLICAS.into()),
            "module|list" => self.connection.reply.array(0),
            // `REPLICAOF NO ONE` is a no-op, because every node already accepts writes.
            "replicaof" | "slaveof" if is(args[0], "no") && is(args[1], "one") => self.ok()?,
            "replicaof" | "slaveof" | "failover" => {
                return Err("ERR Quorate manages replication itself; to copy a Redis server, use `quorate import redis`".into());
            }
            _ if name.starts_with("cluster")
                || matches!(name, "readonly" | "readwrite" | "asking") =>
            {
                return Err("ERR This instance has cluster support disabled".into());
            }
            _ => return Err(format!("ERR Quorate does not support '{name}'")),
        }
        Ok(())
    }

    pub(super) fn ok(&mut self) -> Handled {
        self.connection.reply.ok();
        Ok(())
    }

    /// Resets the connection to its initial state, and releases its resources in the server.
    pub(super) fn reset(&mut self) {
        // Log an unwatch for a blocked client too, because that tells the other nodes that it has stopped
        // waiting.
        self.connection.is_watching |= self.connection.wait == Wait::Blocked;
        self.end_transaction();
        self.drop_subscriptions();
        self.stop_tracking();
        self.end_orders();
        self.connection.replies = Replies::On;
        self.connection.leaves_keys_untouched = false;
        self.server.waiters.remove(self.connection.id);
        self.server.monitors.remove(&self.connection.id);
        self.server.held_writers.remove(&self.connection.id);
        self.connection.access = self.default_access();
        self.connection.user = DEFAULT_USER.into();
        self.connection.usage_row = 0;
        self.connection.db = 0;
        self.connection.staleness_max = Duration::ZERO;
        self.connection.fresh_until = self.request_end;
        self.connection.reply.protocol = Protocol::Resp2;
        self.connection.labels.name.clear();
    }

    fn ping(&mut self, args: Args<'_>) -> Handled {
        let is_subscribed = self.connection.is_subscribed();
        let reply = &mut self.connection.reply;
        match args {
            [_, _, ..] => return Err("ERR wrong number of arguments for 'ping' command".into()),
            _ if is_subscribed && reply.protocol == Protocol::Resp2 => {
                reply.bulks([b"pong", args.first().copied().unwrap_or_default()]);
            }
            [] => reply.status("PONG"),
            [message] => reply.bulk(message),
        }
        Ok(())
    }

    fn time(&mut self) {
        let now_us =
            self.server.epoch_ms * 1_000 + (self.server.now.as_nanos() / 1_000).cast_signed();
        let parts = [now_us / 1_000_000, now_us % 1_000_000];
        self.connection.reply.bulks(parts.map(|part| part.to_string()));
    }

    fn select(&mut self, db: &[u8]) -> Handled {
        let db = usize::try_from(number::<i32>(db)?).ok().filter(|db| *db < DATABASES);
        self.connection.db = db.ok_or("ERR DB index is out of range")?;
        self.ok()
    }

    /// Replies immediately, because every acknowledged write is already on all serving replicas.
    fn wait(&mut self, name: &str, args: Args<'_>) -> Handled {
        args.iter().try_for_each(|arg| number::<u64>(arg).map(drop))?;
        let others = self.server.chain.serving.len().saturating_sub(1) as i64;
        let reply = &mut self.connection.reply;
        let synced = i64::from(self.server.config.is_durable);
        if name == "wait" {
            reply.integer(others);
        } else {
            reply.array(2);
            reply.integer(synced);
            reply.integer(synced * others);
        }
        Ok(())
    }

    /// The access level of a connection that has sent no password.
    pub(super) fn default_access(&self) -> Access {
        let is_open =
            self.server.config.password.is_none() && self.store.keyspace().users().is_open();
        let is_open =
            is_open && self.sentinel_password().is_none() && self.server.config.accounts.is_none();
        if is_open { Access::Authenticated } else { Access::Anonymous }
    }

    fn auth(&mut self, args: Args<'_>) -> Handled {
        match args {
            // Some clients ignore this error.
            [_] if self.default_access() == Access::Authenticated
                && !self.is_open_beside_others() =>
            {
                return Err("ERR AUTH <password> called without any password configured for the default user. \
                            Are you sure your configuration is correct?".into());
            }
            [password] => self.log_in(DEFAULT_USER.as_bytes(), password)?,
            [user, password] => self.log_in(user, password)?,
            _ => return Err(SYNTAX.into()),
        }
        self.ok()
    }

    fn log_in(&mut self, user: &[u8], password: &[u8]) -> Handled {
        let names_instance = self.server.user_of(user) != user;
        let user = self.server.user_of(user);
        let is_open_beside_others = self.is_open_beside_others();
        let users = self.store.keyspace().users();
        let is_valid = match &self.server.config.password {
            _ if self.sentinel_password().is_some() => {
                let is_right = |own: &[u8]| own.ct_eq(password).into();
                user == DEFAULT_USER.as_bytes() && self.sentinel_password().is_some_and(is_right)
            }
            Some(configured) if user == DEFAULT_USER.as_bytes() && users.is_open() => {
                configured.ct_eq(password).into()
            }
            _ if is_open_beside_others && user == DEFAULT_USER.as_bytes() => false,
            _ => users.authenticate(user, password),
        };
        let verdict = match &self.server.config.accounts {
            Some(accounts) if self.sentinel_password().is_none() => {
                accounts.log_in(user, password, names_instance)
            }
            _ => {
                let known =
                    if is_valid { str::from_utf8(user).ok().map(str::to_owned) } else { None };
                Verdict {
                    user: known.ok_or(Verdict::WRONG),
                    name: String::new(),
                    subject: String::new(),
                }
            }
        };
        let known = verdict.user.clone().ok();
        let outsider = self.server.config.accounts.as_ref().and_then(|it| it.outsider(password));
        self.note_login(user, verdict);
        if known.is_none() {
            match outsider {
                Some(outsider) => self.log_denial("command", b"auth", outsider.as_bytes()),
                None => self.log_denial("auth", b"AUTH", user),
            }
        }
        self.connection.is_locked_out =
            known.is_none() && (is_open_beside_others || self.connection.is_locked_out);
        if self.connection.is_locked_out {
            return Err(format!("{WRONG_PASSWORD} A login to a named instance must come first."));
        }
        self.connection.user = known.ok_or(WRONG_PASSWORD)?;
        self.connection.access = Access::Authenticated;
        self.meter_user();
        Ok(())
    }

    fn hello(&mut self, args: Args<'_>) -> Handled {
        let protocol = match args.first().map(|version| integer(version)) {
            None => self.connection.reply.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Err("NOPROTO unsupported protocol version".into()),
            Some(None) => {
                return Err("ERR Protocol version is not an integer or out of range".into());
            }
        };
        let mut options = args.get(1..).unwrap_or_default();
        while let [option, rest @ ..] = options {
            options = match rest {
                [user, password, rest @ ..] if is(option, "auth") => {
                    self.log_in(user, password).map(|()| rest)?
                }
                [name, rest @ ..] if is(option, "setname") => {
                    self.connection.labels.name = label("Client names", name)?;
                    rest
                }
                _ => {
                    return Err(format!(
                        "ERR Syntax error in HELLO option '{}'",
                        option.escape_ascii()
                    ));
                }
            };
        }
        if self.require_authenticated().is_err() {
            return Err("NOAUTH HELLO must be called with the client already authenticated, or with its AUTH option".into());
        }
        self.connection.reply.protocol = protocol;
        self.describe_server();
        Ok(())
    }

    fn describe_server(&mut self) {
        let mode = self.mode();
        let id = self.connection.id.0.cast_signed();
        let release = self.version();
        let role = if self.shows_as_replica() { "replica" } else { "master" };
        let reply = &mut self.connection.reply;
        let version = if reply.is_resp3() { 3 } else { 2 };
        reply.map(7);
        reply.field("server").bulk(b"redis");
        reply.field("version").bulk(release.as_bytes());
        reply.field("proto").integer(version);
        reply.field("id").integer(id);
        reply.field("mode").bulk(mode.as_bytes());
        reply.field("role").bulk(role.as_bytes());
        reply.field("modules").array(0);
    }
}
