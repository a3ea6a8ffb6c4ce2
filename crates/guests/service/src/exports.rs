//! Gets an image from a guest's primary, on whichever node it runs, and streams it to a client.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;

use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::response::{IntoResponse, Response};
use quorate_admin::ApiError;
use quorate_contracts::{NodeId, WireFormat};
use quorate_guests::{Export, Greeting, Order, Record};
use quorate_runtime::net::Channel;
use quorate_runtime::net::child::descriptor;
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::mpsc;

use super::api::refusal;
use super::calls::Shared;
use super::links::replica;
use super::local_guests::LocalGuests;
use super::source::Source;

/// Returns the image and its length. It includes all that clients had seen when `record` was read.
pub(super) async fn request(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    record: &Record,
    what: Export,
) -> Result<(Source, u64), ApiError> {
    let primary = record.primary().ok_or(refusal(503, "the guest is starting"))?;
    let image = connect(local_guests, name, primary.node, what).await;
    let image = image.map_err(|error| {
        refusal(503, &format!("the primary on {} does not answer: {error}", primary.node))
    })?;
    // A deposed primary may have answered, or one that runs another module.
    let after = shared.current(local_guests, name).await?.record.borrow().clone();
    let upgraded = |record: &Record| record.condition().and_then(|it| it.upgraded.clone());
    if after.primary() != Some(primary)
        || after.supervision.upgrade.is_some()
        || upgraded(&after) != upgraded(record)
    {
        return Err(refusal(503, "the guest is changing its primary or its module"));
    }
    Ok(image)
}

async fn connect(
    local_guests: &LocalGuests,
    name: &str,
    to: NodeId,
    what: Export,
) -> io::Result<(Source, u64)> {
    let mut source = if to == local_guests.node() {
        let (near, far) = UnixStream::pair()?;
        replica(local_guests, name)?.pass(&Order::Export(what), &[far.into()]);
        near.set_nonblocking(true)?;
        Source::Process(near.try_into()?)
    } else {
        let channel = local_guests.dial(to, &Greeting::Export(name.into())).await?;
        let what = what.encoded();
        channel.write_all(&[&(what.len() as u16).to_be_bytes(), &what[..]].concat()).await?;
        Source::Member(channel.into())
    };
    let bytes = u64::from_be_bytes(source.array().await?);
    Ok((source, bytes))
}

/// Passes another member's request to the local replica.
pub(super) async fn accept(
    local_guests: &LocalGuests,
    name: &str,
    channel: Channel,
) -> io::Result<()> {
    let mut length = [0; 2];
    channel.read_exact(&mut length).await?;
    let mut what = vec![0; u16::from_be_bytes(length).into()];
    channel.read_exact(&mut what).await?;
    let order = Order::Export(Export::from_slice(&what).map_err(io::Error::other)?);
    replica(local_guests, name)?.pass(&order, &[descriptor(channel.detach()?)?]);
    Ok(())
}

/// Sends the given number of bytes from each source. An error cuts the response short. The admin
/// port closes the connection of a client that stops reading.
pub(super) fn respond(parts: Vec<(Source, u64)>) -> Response {
    let length = parts.iter().map(|it| it.1).sum::<u64>();
    let (sender, mut pieces) = mpsc::channel(2);
    spawn_local(async move {
        for (mut source, mut left) in parts {
            while let Some(piece) = source.piece(&mut left).await.ok()? {
                sender.send(Some(piece)).await.ok()?;
            }
        }
        sender.send(None).await.ok()
    });
    let pieces = futures_util::stream::poll_fn(move |context| {
        pieces
            .poll_recv(context)
            .map(|it| it.ok_or(io::Error::from(ErrorKind::UnexpectedEof)).transpose())
    });
    ([(CONTENT_LENGTH, length)], Body::from_stream(pieces)).into_response()
}
