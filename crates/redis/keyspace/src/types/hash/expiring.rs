//! A hash in which fields can expire. A hash takes this form when a field first gets a deadline, so
//! other hashes pay nothing for the feature.
//!
//! An expired field stays in the hash until a log entry removes it. Readers must skip it.

use super::{Deadlines, Form, Hash};
use crate::store::SCHEDULED_BYTES;

/// The memory charged for the form itself.
pub(super) const EXPIRING_OVERHEAD: usize = 704;

#[derive(Clone)]
pub(super) struct Expiring {
    /// The fields and values, in one of the other forms.
    pub(super) plain: Hash,
    pub(super) deadlines: Deadlines,
    /// Whether the hash has taken this form since its journal began.
    pub(super) is_tentative: bool,
}

impl Hash {
    /// The latest deadline that a field can have, as in Redis.
    pub(crate) const DEADLINE_MAX_MS: i64 = (1 << 46) - 1;

    /// The most that deadlines for these fields of the hash at `key` add to the used memory.
    pub(crate) fn deadline_bytes<'a>(
        key: &'a [u8],
        fields: impl Iterator<Item = &'a [u8]>,
    ) -> usize {
        EXPIRING_OVERHEAD + fields.chain([key]).map(|it| SCHEDULED_BYTES + it.len()).sum::<usize>()
    }

    /// The deadlines, if any field has ever had one.
    #[inline]
    pub(crate) fn deadlines(&self) -> Option<&Deadlines> {
        if let Form::Expiring(expiring) = &self.0 { Some(&expiring.deadlines) } else { None }
    }

    pub(crate) fn deadline(&self, field: &[u8]) -> Option<i64> {
        self.deadlines()?.at(self.find(field)?)
    }

    pub(crate) fn first_deadline(&self) -> Option<i64> {
        self.deadlines()?.first().map(|(at_ms, _)| at_ms)
    }

    /// Sets or clears the deadline of a field that exists.
    pub(crate) fn set_deadline(&mut self, field: &[u8], at_ms: Option<i64>) {
        if at_ms.is_some() && self.deadlines().is_none() {
            let is_tentative = matches!(self.0, Form::Table { journal: Some(_), .. });
            let deadlines = Deadlines::new(self.len());
            let plain = std::mem::take(self);
            self.0 = Form::Expiring(Box::new(Expiring { plain, deadlines, is_tentative }));
        }
        if let Form::Expiring(expiring) = &mut self.0
            && let Some(position) = expiring.plain.find(field)
        {
            expiring.deadlines.set(&expiring.plain, position, at_ms);
        }
    }

    pub(crate) fn has_expired_fields(&self, now_ms: i64) -> bool {
        self.first_deadline().is_some_and(|at_ms| at_ms < now_ms)
    }

    /// Whether every field has expired.
    pub(crate) fn has_expired(&self, now_ms: i64) -> bool {
        let deadlines = self.deadlines().filter(|deadlines| deadlines.len() == self.len());
        deadlines.is_some_and(|it| it.len() > 0 && it.overdue(now_ms) == it.len())
    }

    pub(crate) fn is_live(&self, field: &[u8], now_ms: i64) -> bool {
        !self.has_expired_fields(now_ms) || self.deadline(field).is_none_or(|at_ms| at_ms >= now_ms)
    }

    pub(crate) fn get_live(&self, field: &[u8], now_ms: i64) -> Option<&[u8]> {
        let value = self.get(field)?;
        if self.is_live(field, now_ms) { Some(value) } else { None }
    }

    pub(crate) fn iter_live(&self, now_ms: i64) -> impl Iterator<Item = (&[u8], &[u8])> {
        let deadlines = if self.has_expired_fields(now_ms) { self.deadlines() } else { None };
        let is_live = move |at| deadlines.and_then(|it| it.at(at)).is_none_or(|it| it >= now_ms);
        self.iter().enumerate().filter(move |(at, _)| is_live(*at)).map(|(_, pair)| pair)
    }

    pub(crate) fn live_len(&self, now_ms: i64) -> usize {
        self.len() - self.deadlines().map_or(0, |deadlines| deadlines.overdue(now_ms))
    }

    /// Removes up to `fields_max` expired fields, earliest first, and returns how many.
    pub(crate) fn remove_expired(&mut self, now_ms: i64, fields_max: usize) -> usize {
        let next = |hash: &Self| hash.deadlines()?.first().filter(|(at_ms, _)| *at_ms < now_ms);
        (0..fields_max).map_while(|_| next(self).map(|(_, at)| self.remove_at(at))).count()
    }
}
