//! Lends the memory that a service does not use to the others.
//!
//! One record holds each service's *claim*: the memory for its data, plus headroom. The leader of a service
//! changes only its own claim, and only if the record has not changed meanwhile. So two leaders cannot claim
//! the same bytes. Every node derives the same *grants* from the record:
//!
//! 1. A service gets its claim, and at least its floor.
//! 2. Unclaimed memory fills the grants up to the services' shares. So until one service claims more than its
//!    share, each has exactly its share.

use std::collections::BTreeMap;

use quorate_roster::{MalformedRecord, RecordEdit, Records, Section};
use serde::{Deserialize, Serialize};

use crate::stored;

pub(crate) const RECORD: &str = "claims";

/// A service's memory limits on the smallest voter, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Terms {
    /// The guaranteed minimum, which is never lent to another service.
    pub floor: u64,
    /// The service's memory while nothing is lent. The pool is the sum of the shares.
    pub share: u64,
    /// The most that it may claim. It is at least the share.
    pub most: u64,
}

/// The terms of each service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Pool(pub BTreeMap<String, Terms>);

/// The memory that a service's leader requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LoanRequest {
    /// The memory for the service's data, plus headroom.
    pub bytes: u64,
    /// The memory that the service would need to reach a limit that an operator has set.
    pub promised: u64,
    /// Whether the service holds any data.
    pub is_used: bool,
}

/// A service's part of the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Claim {
    bytes: u64,
    /// The memory for a limit that an operator has set. Other services may use it up to their shares, but
    /// cannot borrow it beyond them.
    promised: u64,
    /// Whether the service has held data since before its first claim, and so lends nothing.
    keeps_share: bool,
    /// Whether the claim exceeds the share.
    borrows: bool,
}

/// The stored claims of all services. A service without a claim has its share.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Claims(BTreeMap<String, Claim>);

/// The memory that a service may use, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// The current limit.
    pub bytes: u64,
    /// The most that it could get while the other claims stay as they are.
    pub most: u64,
}

impl Claims {
    /// Reads the record.
    pub fn read(records: &Records) -> Result<Self, MalformedRecord> {
        Ok(stored::read(records, Section::MEMORY, RECORD)?.unwrap_or_default())
    }

    /// Returns an edit that stores the record, unless it has changed since `records`.
    pub fn put(&self, records: &Records) -> RecordEdit {
        stored::put(records, Section::MEMORY, RECORD, self)
    }

    /// Whether the service has made a claim.
    pub fn contains(&self, service: &str) -> bool {
        self.0.contains_key(service)
    }

    /// Whether any service has claimed more than its share.
    pub fn has_loans(&self) -> bool {
        self.0.values().any(|claim| claim.borrows)
    }
}

impl Pool {
    /// Each service's grant. They add up to at most the pool, unless that has shrunk below the claims.
    pub fn grants(&self, claims: &Claims) -> BTreeMap<String, Grant> {
        let held = |service: &str| self.held(claims, service);
        let lacking =
            |(service, terms): (&String, &Terms)| terms.share.saturating_sub(held(service));
        let all_lacking: u64 = self.0.iter().map(lacking).sum();
        let unclaimed = self.left(|service| Some(held(service))).min(all_lacking);
        let grant = |entry @ (service, _): (&String, &Terms)| {
            let part = u128::from(unclaimed) * u128::from(lacking(entry));
            let bytes = held(service) + (part / u128::from(all_lacking.max(1))) as u64;
            (service.clone(), Grant { bytes, most: self.most(claims, service).max(bytes) })
        };
        self.0.iter().map(grant).collect()
    }

    /// Sets memory aside that no service can have. [`Self::grants`] lists it under `name`.
    pub fn reserve(&mut self, name: &str, bytes: u64) {
        self.0.insert(name.into(), Terms { floor: bytes, share: 0, most: 0 });
    }

    /// The memory that is neither claimed by a service nor promised to one.
    pub fn unclaimed(&self, claims: &Claims) -> u64 {
        self.left(|service| Some(self.taken(claims, service)))
    }

    /// The larger of a service's claimed and promised memory, and at least its floor.
    pub fn taken(&self, claims: &Claims, service: &str) -> u64 {
        self.held(claims, service).max(claims.0.get(service).map_or(0, |claim| claim.promised))
    }

    /// Whether a request is so far below the claim that memory should be given back.
    pub fn has_excess(&self, claims: &Claims, service: &str, request: LoanRequest) -> bool {
        let Some((terms, claim)) = self.0.get(service).zip(claims.0.get(service)) else {
            return false;
        };
        request.bytes.max(terms.floor) < claim.bytes / 8 * 7
            || (claim.keeps_share && !request.is_used)
    }

    /// Adapts a service's claim to its request. Small differences are ignored, to limit writes. The claim
    /// shrinks only if `may_fall`.
    pub fn claim(&self, claims: &mut Claims, service: &str, request: LoanRequest, may_fall: bool) {
        let Some(terms) = self.0.get(service) else { return };
        let wanted = request.bytes.min(self.most(claims, service)).max(terms.floor);
        let mut claim = match claims.0.get(service) {
            None => Claim { bytes: wanted, keeps_share: request.is_used, ..Claim::default() },
            Some(&old) if may_fall && self.has_excess(claims, service, request) => {
                let keeps_share = old.keeps_share && request.is_used;
                Claim { bytes: wanted.min(old.bytes), keeps_share, ..old }
            }
            Some(&old) if request.bytes > old.bytes + old.bytes / 16 && wanted > old.bytes => {
                Claim { bytes: wanted, ..old }
            }
            Some(&old) => old,
        };
        claim.promised = request.promised;
        claim.borrows = claim.bytes > terms.share;
        claims.0.insert(service.to_owned(), claim);
    }

    /// The memory of this service that no other service can take.
    fn held(&self, claims: &Claims, service: &str) -> u64 {
        let terms = self.0[service];
        let Some(claim) = claims.0.get(service) else { return terms.share.max(terms.floor) };
        let least = if claim.keeps_share { terms.share } else { terms.floor };
        // The claim may have been made when the voters had more memory, so cap it.
        let most = self.left(|other| (other != service).then(|| self.0[other].floor));
        claim.bytes.min(most).max(least)
    }

    /// The most that a service can claim.
    fn most(&self, claims: &Claims, service: &str) -> u64 {
        let held = |other: &str| (other != service).then(|| self.held(claims, other));
        let unpromised = self.left(|other| (other != service).then(|| self.taken(claims, other)));
        let terms = self.0[service];
        self.left(held).min(unpromised.max(terms.share)).min(terms.most)
    }

    /// The memory left in the pool after subtracting `taken` for each service.
    fn left(&self, taken: impl Fn(&str) -> Option<u64>) -> u64 {
        let all = self.0.values().map(|terms| terms.share).fold(0, u64::saturating_add);
        self.0.keys().filter_map(|service| taken(service)).fold(all, u64::saturating_sub)
    }
}
