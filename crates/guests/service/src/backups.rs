//! Saves a guest as one byte string, and creates a guest from one.
//!
//! The string holds a magic number with a version; the lengths of the settings, the module and the
//! image, in 64 bits each; and those three. The image may be empty.

use std::io::{self, ErrorKind};
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::response::Response;
use quorate_admin::ApiError;
use quorate_contracts::WireFormat;
use quorate_guests::{
    Action, CONTROL_BYTES_MAX, Durability, Export, MODULE_BYTES_MAX, Options, Rejection, Spec, Tree,
};
use quorate_runtime::os::random_u64;
use tokio::time::{Instant, sleep};

use super::api::{Consent, refusal};
use super::calls::{Shared, admit, cannot_store, rejected};
use super::local_guests::LocalGuests;
use super::source::Source;
use super::{exports, modules};

const MAGIC: [u8; 9] = *b"QUORGBAK\x01";
/// How long a restored guest may take to start. Compiling a large module can take minutes.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a restored guest that runs may take to get a backup.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

pub(super) async fn save(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
) -> Result<Response, ApiError> {
    let guest = shared.current(local_guests, name).await?;
    let record = guest.record.borrow().clone();
    let unavailable = |error: io::Error| refusal(503, &error.to_string());
    let module = modules::obtain(local_guests, &guest, record.spec.module).await;
    let mut parts = vec![module.and_then(|path| modules::open(&path)).map_err(unavailable)?];
    let mut image_bytes = 0;
    let mut omitted =
        Some("the guest has ended without state, so only its settings and its module are saved");
    if record.has_replicas() {
        let (mut image, bytes) =
            exports::request(local_guests, shared, name, &record, Export::State).await?;
        let tag = image.read(1).await.map_err(unavailable)?;
        omitted = (tag == [Tree::TAG]).then_some(
            "the guest's memory cannot be captured, so it will start again with its files",
        );
        parts.extend([(Source::body(tag), 1), (image, bytes - 1)]);
        image_bytes = bytes;
    }
    let spec = record.spec.encoded();
    let lengths = [spec.len() as u64, parts[0].1, image_bytes].map(u64::to_be_bytes);
    let head = [&MAGIC, lengths.as_flattened(), &spec].concat();
    parts.insert(0, (Source::body(head.clone()), head.len() as u64));
    let mut response = exports::respond(parts);
    if let Some(text) = omitted {
        response.headers_mut().insert("quorate-omitted", HeaderValue::from_static(text));
    }
    Ok(response)
}

pub(super) async fn restore(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    body: Body,
    consent: Consent,
) -> Result<(), ApiError> {
    let mut source = Source::body(body);
    let received = receive(local_guests, shared, name, &mut source, consent).await;
    // Drain the body first, because a client may read a refusal only after it has sent everything.
    while source.read(64 << 10).await.is_ok() {}
    let spec = received?;
    let deadline = Instant::now() + START_TIMEOUT;
    let outages = shared.outage_count.get();
    // Retry here, where the settings stay the same and so make a retry idempotent. A retry by the client
    // would find the name taken.
    loop {
        match shared.outcome(local_guests.propose(name, Action::Create(spec.clone()))).await {
            Ok(Ok(())) => return await_start(local_guests, shared, name, &spec, deadline).await,
            Ok(Err(rejection)) if rejection != Rejection::Unavailable => {
                modules::delete(local_guests.directory_of(name, &spec));
                return Err(rejected(&rejection));
            }
            // This may be the entry that the replicas cannot apply.
            outcome if shared.outage_count.get() != outages => {
                return Err(outcome.err().unwrap_or(refusal(504, "the registry has failed")));
            }
            _ if Instant::now() < deadline => sleep(POLL).await,
            _ => return Err(refusal(504, "no majority confirmed the change in time")),
        }
    }
}

/// Returns the settings, and the lengths of the module and the image.
async fn read_head(source: &mut Source) -> io::Result<(Spec, u64, u64)> {
    let magic = source.array().await?;
    let lengths = source.array::<24>().await?;
    let [spec, module, image] = [0, 1, 2].map(|at| u64::from_be_bytes(lengths.as_chunks().0[at]));
    if magic != MAGIC
        || spec > CONTROL_BYTES_MAX as u64
        || module > MODULE_BYTES_MAX as u64
        || image >= 1 << 40
    {
        return Err(ErrorKind::InvalidData.into());
    }
    let spec = Spec::from_slice(&source.read(spec as usize).await?).map_err(io::Error::other)?;
    spec.check().map_err(io::Error::other)?;
    Ok((spec, module, image))
}

/// Stores the module and the image, and returns the settings of the new guest.
async fn receive(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    source: &mut Source,
    consent: Consent,
) -> Result<Spec, ApiError> {
    let head = read_head(source).await;
    let (mut spec, module_bytes, image_bytes) =
        head.map_err(|_| refusal(400, "the body is not a saved guest of a known version"))?;
    shared.catch_up(local_guests).await?;
    if local_guests.guest(name).is_some() {
        return Err(refusal(409, "a guest of this name exists"));
    }
    spec.id = random_u64().map_err(cannot_store)?;
    if consent.drops_upstream {
        spec.upstream.clear();
    }
    // The original may still run, and a copy must not write to its servers.
    if !spec.upstream.is_empty() && !consent.keeps_upstream {
        let cause = format!(
            "the guest would connect to {}. Pass `--upstream keep` if it replaces the original, \
             or `--upstream none` for a drill or a copy",
            spec.upstream.join(", ")
        );
        return Err(refusal(409, &cause));
    }
    let durable = Options { durability: Durability::Always, ..Options::default() };
    let options = spec.options.get_or_insert(durable.into());
    options.image = None;
    if consent.drops_durability {
        options.durability = Durability::Memory;
    }
    admit(local_guests, name, module_bytes + image_bytes).await?;
    let directory = local_guests.directory_of(name, &spec);
    let stored = async {
        modules::store(
            directory.join(spec.file_name(spec.module)),
            source,
            module_bytes,
            Some(spec.module),
        )
        .await?;
        modules::store(directory.join("image"), source, image_bytes, None).await
    };
    let hash = stored.await.inspect_err(|_| modules::delete(directory)).map_err(cannot_store)?;
    spec.options.get_or_insert_default().image = (image_bytes > 0).then_some((hash, image_bytes));
    Ok(spec)
}

/// The primary reports the guest's condition once its checkpoint is synced.
async fn await_start(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    spec: &Spec,
    deadline: Instant,
) -> Result<(), ApiError> {
    let mut started_at = None;
    while Instant::now() < deadline {
        let guest = local_guests.guest(name).filter(|it| it.record.borrow().spec.id == spec.id);
        let guest = guest.ok_or(refusal(409, "the guest was stopped while it started"))?;
        let record = guest.record.borrow().clone();
        match &record.ended {
            _ if record.condition().is_some() => {
                let is_late =
                    started_at.get_or_insert_with(Instant::now).elapsed() > BACKUP_TIMEOUT;
                if record.backup().is_some() || guest.hosts.borrow().len() < 2 || is_late {
                    return Ok(());
                }
            }
            // The guest had already ended in the same way when it was saved.
            Some(_) if spec.image().is_none() => return Ok(()),
            Some(reason) => {
                _ = shared.outcome(local_guests.propose(name, Action::Remove)).await;
                return Err(refusal(400, &format!("the saved guest cannot start: {reason}")));
            }
            None => {}
        }
        sleep(POLL).await;
    }
    Err(refusal(504, "the guest exists, but has not started; see `quorate guest list`"))
}
