//! The `CLIENT` command, which can name, list and close this node's connections.

use quorate_contracts::Time;
use quorate_keyspace::{Args, Protocol, Reply, Slots};

use super::ConnectionId;
use super::connection::{Connection, Labels, Wait};
use super::executor::Turn;
use super::local::{Handled, SYNTAX, is, number};
use super::tracking::Tracking;

const LABEL_BYTES_MAX: usize = 1 << 10;

/// Validates a name for use as a field of `CLIENT LIST`.
pub(super) fn label(what: &str, text: &[u8]) -> Result<String, String> {
    if text.len() > LABEL_BYTES_MAX {
        return Err(format!("ERR {what} cannot be longer than {LABEL_BYTES_MAX} bytes."));
    }
    if !text.iter().all(u8::is_ascii_graphic) {
        return Err(format!("ERR {what} cannot contain spaces, newlines or special characters."));
    }
    Ok(String::from_utf8_lossy(text).into())
}

/// Splits off the last argument if it is `LOCAL`, which accepts that a command covers only one replica.
pub(super) fn split_local<'a>(args: Args<'a>) -> (Args<'a>, bool) {
    match args {
        [rest @ .., last] if is(last, "local") => (rest, true),
        _ => (args, false),
    }
}

/// Selects connections for `CLIENT LIST` and `CLIENT KILL`.
#[derive(Default)]
struct Filter<'a> {
    ids: Vec<u64>,
    kind: Option<&'a [u8]>,
    remote: Option<&'a [u8]>,
    local: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    /// Only connections that are at least this many seconds old.
    age_s: u64,
    includes_caller: bool,
}

impl<'a> Filter<'a> {
    fn parse(args: Args<'a>) -> Result<Self, String> {
        const KINDS: [&str; 5] = ["normal", "pubsub", "master", "replica", "slave"];
        let (pairs, []) = args.as_chunks() else { return Err(SYNTAX.into()) };
        let mut filter = Self::default();
        for &[option, value] in pairs {
            match &option.to_ascii_lowercase()[..] {
                b"id" => {
                    let id = number(value).ok().filter(|id| *id > 0);
                    filter.ids.push(id.ok_or("ERR client-id should be greater than 0")?);
                }
                b"type" if KINDS.iter().any(|kind| is(value, kind)) => filter.kind = Some(value),
                b"type" => {
                    return Err(format!("ERR Unknown client type '{}'", value.escape_ascii()));
                }
                b"maxage" => {
                    let age_s = number(value).ok().filter(|age| *age > 0);
                    filter.age_s = age_s.ok_or("ERR maxage should be greater than 0")?;
                }
                b"addr" => filter.remote = Some(value),
                b"laddr" => filter.local = Some(value),
                b"user" => filter.user = Some(value),
                b"skipme" if is(value, "yes") || is(value, "no") => {
                    filter.includes_caller = is(value, "no")
                }
                _ => return Err(SYNTAX.into()),
            }
        }
        Ok(filter)
    }

    fn matches(&self, connection: &Connection, now: Time) -> bool {
        let kind = if connection.is_subscribed() { "pubsub" } else { "normal" };
        (self.ids.is_empty() || self.ids.contains(&connection.id.0))
            && now.since(connection.opened_at).as_secs() >= self.age_s
            && self.kind.is_none_or(|it| is(it, kind))
            && self.remote.is_none_or(|it| is(it, &connection.peer.remote.to_string()))
            && self.local.is_none_or(|it| is(it, &connection.peer.local.to_string()))
            && self.user.is_none_or(|it| it == crate::Granted::name_of(&connection.user).as_bytes())
    }
}

impl Turn<'_> {
    pub(super) fn client(&mut self, verb: &str, args: Args<'_>) -> Handled {
        let Connection { id, reply, labels, .. } = self.connection;
        match (verb, args) {
            ("id", _) => reply.integer(id.0.cast_signed()),
            ("getname", _) if labels.name.is_empty() => reply.null(),
            ("getname", _) => reply.bulk(labels.name.as_bytes()),
            ("setname", [name]) => {
                labels.name = label("Client names", name)?;
                reply.ok();
            }
            ("setinfo", [field, value]) => {
                match &field.to_ascii_lowercase()[..] {
                    b"lib-name" => labels.library = label("lib-name", value)?,
                    b"lib-ver" => labels.library_version = label("lib-ver", value)?,
                    _ => return Err(format!("ERR Unrecognized option '{}'", field.escape_ascii())),
                }
                reply.ok();
            }
            // This option has no effect, because clients are never evicted for using too much
            // memory.
            ("no-evict", [value]) if is(value, "on") || is(value, "off") => reply.ok(),
            ("no-touch", [value]) if is(value, "on") || is(value, "off") => {
                reply.ok();
                self.connection.leaves_keys_untouched = is(value, "on");
            }
            ("reply", [mode]) => self.set_replies(mode)?,
            ("pause", _) => self.pause(args)?,
            ("unpause", _) => {
                reply.ok();
                self.server.end_pause();
            }
            ("tracking", [switch, options @ ..]) => self.set_tracking(switch, options)?,
            ("caching", [choice]) => self.choose_caching(choice)?,
            ("trackinginfo", _) => self.describe_tracking(),
            ("getredir", _) => {
                reply.integer(Tracking::redirect_id(self.connection.tracking.as_deref()))
            }
            ("info", _) => {
                let ids = vec![id.0];
                self.list(&Filter { ids, ..Filter::default() });
            }
            ("list", [option, ids @ ..]) if is(option, "id") => {
                let ids = ids.iter().map(|id| number(id).or(Err("ERR Invalid client ID")));
                self.list(&Filter { ids: ids.collect::<Result<_, _>>()?, ..Filter::default() });
            }
            ("list", _) => self.list(&Filter::parse(args)?),
            ("kill", _) => self.kill(args)?,
            ("unblock", [id, how @ ..]) => self.unblock(ConnectionId(number(id)?), how)?,
            ("no-evict" | "no-touch", _) => return Err(SYNTAX.into()),
            _ => return Err(format!("ERR Quorate does not support 'client|{verb}'")),
        }
        Ok(())
    }

    fn list(&mut self, filter: &Filter<'_>) {
        let all = self.server.connections.values().map(Box::as_ref).chain([&*self.connection]);
        let mut listed: Vec<&Connection> =
            all.filter(|it| filter.matches(it, self.server.now)).collect();
        listed.sort_unstable_by_key(|connection| connection.id);
        let text: String = listed.into_iter().map(|connection| self.describe(connection)).collect();
        self.connection.reply.verbatim(&text);
    }

    /// Describes a connection with all the fields that Redis prints, because clients expect to
    /// parse them. Fields that describe Redis internals are reported as 0.
    pub(super) fn describe(&self, connection: &Connection) -> String {
        let Connection { id: ConnectionId(id), peer, db, user, transaction, .. } = connection;
        let user = crate::Granted::name_of(user);
        let Labels { name, library, library_version, last_command } = &connection.labels;
        let [age, idle] = [connection.opened_at, connection.active_at]
            .map(|at| self.server.now.since(at).as_secs());
        let [sub, psub, ssub] = connection.subscriptions.each_ref().map(|names| names.len());
        let (multi, queued) =
            transaction.as_ref().map_or((-1, 0), |it| (it.commands.len() as i64, it.bytes));
        let flags = match connection.wait {
            Wait::Blocked => 'b',
            _ if transaction.is_some() => 'x',
            _ if connection.is_subscribed() => 'P',
            _ if self.server.monitors.contains(&connection.id) => 'O',
            _ if connection.tracking.is_some() => 't',
            _ if connection.leaves_keys_untouched => 'T',
            _ => 'N',
        };
        let redirect = Tracking::redirect_id(connection.tracking.as_deref());
        let resp = if connection.reply.protocol == Protocol::Resp3 { 3 } else { 2 };
        let input = connection.requests.len();
        let command = last_command.unwrap_or("NULL");
        format!(
            "id={id} addr={} laddr={} fd=0 name={name} age={age} idle={idle} flags={flags} db={db} sub={sub} \
             psub={psub} ssub={ssub} multi={multi} qbuf={input} qbuf-free=0 argv-mem=0 multi-mem={queued} rbs=0 rbp=0 \
             obl=0 oll=0 omem=0 tot-mem={} events=r cmd={command} user={user} redir={redirect} resp={resp} \
             lib-name={library} lib-ver={library_version}\n",
            peer.remote,
            peer.local,
            input + queued,
        )
    }

    /// Refuses a command on all clients if other replicas or shards serve some of them.
    pub(super) fn require_all_clients(&self, verb: &str, is_local: bool) -> Handled {
        let has_all_slots = self.server.config.instance.slots.is_none_or(Slots::is_all);
        if is_local || (has_all_slots && self.server.chain.serving.len() <= 1) {
            return Ok(());
        }
        Err(format!(
            "ERR CLIENT {verb} would miss the clients of the other replicas; add LOCAL to cover only \
             those of this one"
        ))
    }

    fn kill(&mut self, args: Args<'_>) -> Handled {
        // Filters come in pairs, and a user may be named `local`.
        let (args, is_local) = match args.len() {
            count if count > 1 && count % 2 == 1 => split_local(args),
            _ => (args, false),
        };
        let filter = match args {
            [remote] => Filter { remote: Some(remote), includes_caller: true, ..Filter::default() },
            _ => Filter::parse(args)?,
        };
        if filter.ids.is_empty() && filter.remote.is_none() && filter.local.is_none() {
            self.require_all_clients("KILL", is_local)?;
        }
        let others = self.server.select(|it| !it.is_closing && filter.matches(it, self.server.now));
        others.iter().for_each(|id| self.server.update(*id, Connection::close));
        let kills_caller =
            filter.includes_caller && filter.matches(self.connection, self.server.now);
        self.connection.is_closing |= kills_caller;
        match (args, others.len() + usize::from(kills_caller)) {
            ([_], 0) => return Err("ERR No such client".into()),
            ([_], _) => self.connection.reply.ok(),
            (_, killed) => self.connection.reply.integer(killed as i64),
        }
        Ok(())
    }

    fn unblock(&mut self, id: ConnectionId, how: Args<'_>) -> Handled {
        let write: fn(&mut Reply) = match how {
            [] => Reply::null_array,
            [how] if is(how, "timeout") => Reply::null_array,
            [how] if is(how, "error") => {
                |it| it.error("UNBLOCKED client unblocked via CLIENT UNBLOCK")
            }
            _ => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
        };
        self.connection.reply.integer(self.server.unblock(id, write).into());
        Ok(())
    }
}
