//! Counts the requests of one user's connection, by the headers of its packets.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Instant;

use quorate_runtime::cluster::access::{Clients, Meter};

pub(super) struct Metering {
    client: Clients,
    /// The xid and arrival time of each unanswered request. Requests are answered in this order.
    unanswered: RefCell<VecDeque<(i32, Instant)>>,
}

fn number_at(packet: &[u8], at: usize) -> Option<i32> {
    Some(i32::from_be_bytes(*packet.get(at..)?.first_chunk()?))
}

impl Metering {
    pub(super) fn new(meter: &Meter) -> Self {
        Self { client: meter.connect(1), unanswered: RefCell::default() }
    }

    /// Counts a request packet, given without its length prefix. The handshake, pings and logins have no
    /// positive xid, so only their bytes are counted.
    pub(super) fn receive(&self, packet: &[u8]) {
        self.client.meter.update(|usage| usage.received_bytes += 4 + packet.len() as u64);
        if let Some(id @ 1..) = number_at(packet, 0) {
            self.unanswered.borrow_mut().push_back((id, Instant::now()));
        }
    }

    /// Counts complete reply packets. Each starts with its length, the request's xid, a zxid and an error
    /// code.
    pub(super) fn send(&self, mut packets: &[u8]) {
        let mut unanswered = self.unanswered.borrow_mut();
        self.client.meter.update(|usage| {
            usage.sent_bytes += packets.len() as u64;
            while let Some((length, id)) = number_at(packets, 0).zip(number_at(packets, 4)) {
                if let Some((_, arrived)) = unanswered.pop_front_if(|(oldest, _)| *oldest == id) {
                    let took_us = arrived.elapsed().as_micros() as u64;
                    usage.count(Some(took_us), number_at(packets, 16) != Some(0));
                }
                packets = packets.get(4 + length.unsigned_abs() as usize..).unwrap_or_default();
            }
        });
    }
}
