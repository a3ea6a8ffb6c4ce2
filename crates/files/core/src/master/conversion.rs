//! Decides whether each chunk should be stored as replicas or as a stripe, and when to convert it.
//!
//! A growing and a shrinking cluster are handled alike: a chunk that is not in its *target* layout is
//! re-encoded or replicated. The target is computed from all servers that are not draining, whether they are
//! up or down. If too few of them are alive to hold all fragments, it is computed from the live servers
//! instead. In both cases, a new target takes effect only after `code_after`.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::{LogIndex, Time};
use quorate_namespace::{Chunk, ChunkId, Layout, Namespace};

use super::chunk_health::Need;
use super::forms::Forms;
use super::server::Server;
use super::summary::Summary;
use crate::config::Config;
use crate::health::{CodingCensus, Obstacle};
use crate::layouts::Coding;

/// A chunk on a server that is fuller than this is coded without waiting.
const URGENT_FULLNESS: f64 = 0.7;
/// Conversions that need more space stop when the cluster is this full.
pub(crate) const GROWTH_FULLNESS_MAX: f64 = 0.8;
/// Uploads avoid a server that is fuller than this, which leaves room for fragments.
pub(super) const CROWDED_FULLNESS: f64 = 0.9;
/// Chunks that are too short to be coded are packed together once their total size reaches this multiple of
/// `coded_bytes_min`.
const PACKED_CHUNKS: u64 = 16;
/// Chunk ages are tracked with a resolution of `code_after` divided by this number.
const AGE_STEPS: u32 = 64;

/// The replication progress of the log on all voters. The leader's driver reports it about once a second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VoterProgress {
    /// The last entry that this master has applied.
    pub applied: LogIndex,
    /// The namespace's last serial number as of that entry.
    pub serial: u64,
    /// The last entry that every voter has on its disk.
    pub on_all_voters: LogIndex,
}

/// The next step towards a chunk's target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// A narrower layout is accepted if the conversion is urgent.
    Encode { layout: Layout, is_urgent: bool },
    /// Convert the stripe with this first fragment back to replicas.
    Retire(ChunkId),
}

/// The layouts for the replication factors 2 and 3.
type Layouts = [Option<Layout>; 2];

#[derive(Default)]
pub(super) struct Conversion {
    /// The erasure coding setting in effect, or `None` below level 15.
    pub(super) coding: Option<Coding>,
    targets: Layouts,
    /// What the targets would be if coding were on.
    offers: Layouts,
    targets_since: Option<Time>,
    /// Recent samples of the next chunk id. Ids only grow, so the samples give each chunk's approximate age.
    ages: VecDeque<(Time, ChunkId)>,
    /// The chunks below this id are at least `code_after` old.
    old_below: ChunkId,
    /// The oldest report whose `applied` entry is not yet on all voters, and the time at which it arrived.
    awaited: Option<(VoterProgress, Time)>,
    stored_serial: u64,
}

fn for_chunk(layouts: Layouts, chunk: Chunk) -> Option<Layout> {
    *layouts.get(usize::from(chunk.replication).checked_sub(2)?)?
}

/// The space that a chunk takes in a form.
fn disk_bytes(forms: &Forms<'_>, layout: Option<Layout>) -> u64 {
    let length = forms.copies.chunk.length;
    match layout {
        Some(layout) => layout.width() as u64 * u64::from(layout.fragment_bytes(length)),
        None => forms.copies.wanted as u64 * u64::from(length),
    }
}

/// The space that a conversion frees, or `None` if it takes more.
pub(super) fn savings(forms: &Forms<'_>, target: Option<Layout>) -> Option<u64> {
    disk_bytes(forms, forms.current().map(|it| it.stripe.layout))
        .checked_sub(disk_bytes(forms, target))
}

impl Conversion {
    /// Recomputes the target layouts from the setting and the servers. Returns whether the setting or a
    /// layout has changed.
    pub(super) fn refresh(
        &mut self,
        now: Time,
        names: &Namespace,
        summary: &Summary,
        config: &Config,
    ) -> bool {
        let default = || if names.codes_by_default() { Coding::Auto } else { Coding::Off };
        let before = (self.coding, self.targets, self.offers);
        self.coding = config.has_level_15().then(|| config.coding.unwrap_or_else(default));
        let layouts = |coding: Coding| {
            [2, 3].map(|factor| match coding.layout(&summary.staying_hosts, factor) {
                Some(it) if it.width() > summary.present_hosts.count() => {
                    coding.layout(&summary.present_hosts, factor)
                }
                planned => planned,
            })
        };
        let targets = layouts(self.coding.unwrap_or_default());
        if std::mem::replace(&mut self.targets, targets) != targets || self.targets_since.is_none()
        {
            self.targets_since = Some(now);
        }
        self.offers =
            if self.coding == Some(Coding::Off) { layouts(Coding::Auto) } else { [None; 2] };
        let next = names.next_chunk_id();
        let is_due = |(at, id): &(Time, ChunkId)| {
            *id != next && now.since(*at) >= config.code_after / AGE_STEPS
        };
        if next != self.old_below && self.ages.back().is_none_or(is_due) {
            self.ages.push_back((now, next));
        }
        while let Some((_, id)) =
            self.ages.pop_front_if(|(at, _)| now.since(*at) >= config.code_after)
        {
            self.old_below = id;
        }
        before != (self.coding, self.targets, self.offers)
    }

    pub(super) fn record(&mut self, now: Time, progress: VoterProgress) {
        let earlier = self.awaited.map(|(earlier, _)| earlier);
        for report in earlier.into_iter().chain([progress]) {
            if report.applied <= progress.on_all_voters {
                self.stored_serial = self.stored_serial.max(report.serial);
                self.awaited = None;
            }
        }
        if progress.serial > self.stored_serial {
            self.awaited.get_or_insert((progress, now));
        }
    }

    /// The voters may change before this master leads again.
    pub(super) fn leader_changed(&mut self) {
        self.awaited = None;
        self.stored_serial = 0;
    }

    /// Every voter has stored the changes of stripes up to this serial number.
    pub(super) fn stored_serial(&self) -> u64 {
        self.stored_serial
    }

    /// The target for the replication factor 3.
    pub(super) fn usual_target(&self) -> Option<Layout> {
        self.targets[1]
    }

    pub(super) fn has_stripes_as_target(&self) -> bool {
        self.targets.iter().any(Option::is_some)
    }

    fn target(&self, chunk: Chunk, config: &Config) -> Option<Layout> {
        if chunk.length < config.coded_bytes_min {
            return None;
        }
        for_chunk(self.targets, chunk)
    }

    /// Whether a chunk is too short to be erasure-coded, but would qualify otherwise.
    pub(super) fn is_tiny(&self, chunk: Chunk, config: &Config) -> bool {
        chunk.sealed
            && chunk.length < config.coded_bytes_min
            && for_chunk(self.targets, chunk).is_some()
    }

    pub(super) fn should_pack(&self, now: Time, census: &CodingCensus, config: &Config) -> bool {
        census.tiny_bytes >= PACKED_CHUNKS * u64::from(config.coded_bytes_min)
            && self.wait(now, config).is_zero()
    }

    /// The time until the targets apply.
    fn wait(&self, now: Time, config: &Config) -> Duration {
        config.code_after.saturating_sub(now.since(self.targets_since.unwrap_or(now)))
    }

    /// Whether conversions are paused because a voter is down or lagging. The old form could not be deleted,
    /// so a conversion would only use more space.
    pub(super) fn is_paused(&self, now: Time, summary: &Summary, config: &Config) -> bool {
        summary.lacks_voter
            || self.awaited.is_some_and(|(_, since)| now.since(since) >= config.stale_after)
    }

    /// Adds a sealed chunk to the coding statistics.
    pub(super) fn count(&self, forms: &Forms<'_>, config: &Config, census: &mut CodingCensus) {
        let chunk = forms.copies.chunk;
        let layout = forms.current().map(|it| it.stripe.layout);
        let target = self.target(chunk, config);
        census.stripes += u64::from(layout.is_some());
        if self.is_tiny(chunk, config) {
            census.tiny_bytes += u64::from(chunk.length);
        }
        if self.coding.is_none() || !forms.is_readable() {
            return;
        }
        // A retired stripe stays until its copies are made.
        if layout != target
            || (layout.is_none() && !forms.stripes.is_empty() && forms.need() < Need::OneRack)
        {
            census.backlog += 1;
            census.backlog_bytes += u64::from(chunk.length);
            let savings = savings(forms, target);
            census.growing += u64::from(savings.is_none());
            census.savings_bytes += savings.unwrap_or(0);
        } else if chunk.length >= config.coded_bytes_min
            && let Some(offer) = for_chunk(self.offers, chunk)
        {
            census.savings_bytes += savings(forms, Some(offer)).unwrap_or(0);
        }
    }

    /// The step that a sealed chunk should take now.
    pub(super) fn step(
        &self,
        now: Time,
        forms: &Forms<'_>,
        summary: &Summary,
        config: &Config,
    ) -> Option<Step> {
        self.coding?;
        let current = forms.current();
        let target = self.target(forms.copies.chunk, config);
        let retire = current.map(|it| Step::Retire(it.stripe.first));
        // A stripe can be unrecoverable while an older form is still readable, or after the cluster was
        // recovered from a lagging voter.
        if current.is_some_and(|it| it.spare_hosts(|_| true) < 0) {
            return if forms.is_readable() { retire } else { None };
        }
        if current.map(|it| it.stripe.layout) == target || !forms.is_readable() {
            return None;
        }
        let saves = savings(forms, target).is_some();
        let is_crowded = |server: &Server| server.is_live() && server.fullness() > URGENT_FULLNESS;
        let is_urgent = saves && forms.files().flat_map(|it| it.holders()).any(is_crowded);
        let is_old = current.is_some() || forms.id < self.old_below;
        let has_room = saves || summary.fullness < GROWTH_FULLNESS_MAX;
        let is_due = is_urgent || (is_old && has_room && self.wait(now, config).is_zero());
        // A stripe that no server can complete regains its redundancy only in another form.
        let is_repair = current.is_some() && forms.is_under_replicated();
        if !forms.is_weak() && (!is_due || (self.is_paused(now, summary, config) && !is_repair)) {
            return None;
        }
        target.map(|layout| Step::Encode { layout, is_urgent }).or(retire)
    }

    /// Returns the reason why the backlog is not being processed. `can_place` says whether the servers could
    /// store a new stripe.
    pub(super) fn obstacle(
        &self,
        now: Time,
        census: &CodingCensus,
        (summary, config): (&Summary, &Config),
        can_place: bool,
    ) -> Option<Obstacle> {
        let wait = self.wait(now, config);
        match () {
            () if census.backlog == 0 => None,
            () if census.growing > 0 && summary.fullness >= GROWTH_FULLNESS_MAX => {
                Some(Obstacle::Full)
            }
            () if self.is_paused(now, summary, config) => Some(Obstacle::Voter),
            () if !can_place => Some(Obstacle::Servers),
            () if wait.is_zero()
                || (census.savings_bytes > 0 && summary.fullness_max > URGENT_FULLNESS) =>
            {
                None
            }
            () => Some(Obstacle::NewLayout(wait.as_millis() as u64)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serial_number_counts_as_stored_once_every_voter_has_its_entry() {
        let mut conversion = Conversion::default();
        for (applied, serial, on_all_voters, stored) in [
            (10, 100, 9, 0),
            (20, 200, 9, 0),
            (30, 300, 25, 100),
            (30, 300, 29, 100),
            (40, 400, 40, 400),
        ] {
            let [applied, on_all_voters] = [applied, on_all_voters].map(LogIndex);
            conversion.record(Time::ZERO, VoterProgress { applied, serial, on_all_voters });
            assert_eq!(conversion.stored_serial(), stored, "after entry {applied}");
        }
    }
}
