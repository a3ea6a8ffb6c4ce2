//! Remembers the admin ports whose last request has timed out, so that a command waits for a silent
//! host only once.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use super::Address;

static SILENT: Mutex<BTreeSet<SocketAddr>> = Mutex::new(BTreeSet::new());

pub(super) fn note(socket: SocketAddr, is_silent: bool) {
    let mut silent = SILENT.lock().unwrap_or_else(PoisonError::into_inner);
    if is_silent {
        silent.insert(socket);
    } else {
        silent.remove(&socket);
    }
}

/// Orders the addresses so that those which have timed out are tried last.
pub fn silent_last(addresses: &[Address]) -> Vec<Address> {
    let silent = SILENT.lock().unwrap_or_else(PoisonError::into_inner);
    let mut ordered = addresses.to_vec();
    ordered.sort_by_key(|address| silent.contains(&address.socket));
    ordered
}
