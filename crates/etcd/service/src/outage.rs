//! Tells clients why the replica is not serving.
//!
//! During an outage, calls are refused with one of etcd's own errors, because clients match on that fixed
//! set. The explanation is appended when the error is written to the client. The outage is kept in a
//! static, because a process has only one etcd replica.

use std::borrow::Cow;
use std::sync::Mutex;

use quorate_etcd::Refusal;
use quorate_etcd::grpc::Status;
use quorate_raft::Outage;
use quorate_runtime::threads::sync::lock;

static OUTAGE: Mutex<Option<Outage>> = Mutex::new(None);

/// Records the replica's outage.
pub(super) fn set(outage: Option<Outage>) {
    *lock(&OUTAGE) = outage;
}

/// The error for a call that arrives during an outage. Stock clients try another member after `Stopped`.
pub(super) fn refusal(outage: Outage) -> Refusal {
    match outage {
        Outage::Parked(_) => Refusal::Unhealthy,
        Outage::Rebuilding | Outage::Stuck(_) => Refusal::Stopped,
    }
}

/// The error message for the client. If the replica is parked, its `Unhealthy` error includes the reason.
pub(super) fn explain(status: &Status) -> Cow<'_, str> {
    if status.message != Refusal::Unhealthy.text() {
        return Cow::Borrowed(&status.message);
    }
    let outage = *lock(&OUTAGE);
    match outage {
        Some(outage @ Outage::Parked(_)) => format!("{}: {outage}", status.message).into(),
        _ => Cow::Borrowed(&status.message),
    }
}
