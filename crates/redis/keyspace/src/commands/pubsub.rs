//! PUBLISH and PUBSUB. The connection layer holds the subscribers and delivers the messages.

use crate::args::Keyword;
use crate::bounds::SHORT_MATCH_BYTES;
use crate::command::flag::{FAST, NO_SCRIPT, PUBSUB};
use crate::command::{Command, Route, connection, control, inspect};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::glob::steps_per_byte;
use crate::view::View;
use crate::{Args, Event, Reply, Subscription, glob_matches};

pub(super) const COMMANDS: &[Command] = &[
    control("publish", 3, publish).route(Route::Write).flags(PUBSUB | FAST),
    control("spublish", 3, spublish).route(Route::Write).flags(PUBSUB | FAST),
    inspect("pubsub|channels", -2, channels).flags(PUBSUB),
    inspect("pubsub|shardchannels", -2, channels).flags(PUBSUB),
    inspect("pubsub|numsub", -2, numsub).flags(PUBSUB),
    inspect("pubsub|shardnumsub", -2, numsub).flags(PUBSUB),
    inspect("pubsub|numpat", 2, numpat).flags(PUBSUB),
    connection("subscribe", -2).flags(PUBSUB | NO_SCRIPT),
    connection("psubscribe", -2).flags(PUBSUB | NO_SCRIPT),
    connection("ssubscribe", -2).flags(PUBSUB | NO_SCRIPT),
    connection("unsubscribe", -1).flags(PUBSUB | NO_SCRIPT),
    connection("punsubscribe", -1).flags(PUBSUB | NO_SCRIPT),
    connection("sunsubscribe", -1).flags(PUBSUB | NO_SCRIPT),
];

fn publish(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let subscriptions = &context.keyspace.subscriptions;
    if args[1].len() > SHORT_MATCH_BYTES {
        let steps = subscriptions.names(Subscription::Pattern).map(|it| steps_per_byte(it));
        context.keyspace.check_work(args[1].len().saturating_mul(steps.sum()))?;
    }
    let patterns =
        subscriptions.names(Subscription::Pattern).filter(|pattern| glob_matches(pattern, args[1]));
    let by_pattern: usize =
        patterns.map(|pattern| subscriptions.count(Subscription::Pattern, pattern)).sum();
    reply.count(subscriptions.count(Subscription::Channel, args[1]) + by_pattern);
    context.events.push(message(args, false));
    Ok(())
}

fn spublish(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    reply.count(context.keyspace.subscriptions.count(Subscription::Shard, args[1]));
    context.events.push(message(args, true));
    Ok(())
}

fn message(args: Args, sharded: bool) -> Event {
    Event::Message { channel: args[1].to_vec(), payload: args[2].to_vec(), sharded }
}

/// The kind of subscription that a PUBSUB subcommand queries.
fn kind_of(subcommand: &[u8]) -> Subscription {
    let is_sharded = Keyword::new(subcommand).as_str().starts_with("shard");
    if is_sharded { Subscription::Shard } else { Subscription::Channel }
}

fn channels(view: View, args: Args, reply: &mut Reply) -> Result {
    let pattern = match args[2..] {
        [] => b"*",
        [pattern] => pattern,
        _ => return Err(Error::SYNTAX),
    };
    let names = || view.keyspace.subscriptions.names(kind_of(args[1]));
    view.keyspace.check_matching(pattern, names())?;
    reply.bulks(names().filter(|name| glob_matches(pattern, name)).collect::<Vec<_>>());
    Ok(())
}

fn numsub(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.array(2 * args[2..].len());
    for channel in &args[2..] {
        reply.bulk(channel);
        reply.count(view.keyspace.subscriptions.count(kind_of(args[1]), channel));
    }
    Ok(())
}

fn numpat(view: View, _: Args, reply: &mut Reply) -> Result {
    reply.count(view.keyspace.subscriptions.names(Subscription::Pattern).len());
    Ok(())
}
