//! Finds the time on which the voters agree (rule 1).
//!
//! ```text
//! wall clocks, in order        -1 year     right   right          agreed
//!                              -1 year     right   (no answer)    not agreed: either may be wrong
//!                                          right   right          agreed, whatever the third shows
//! ```

use crate::clock::{TOLERANCE, Timeline};

/// The bounds on a clock that was read at some point during a round trip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Bounds {
    pub(crate) earliest: Timeline,
    pub(crate) latest: Timeline,
}

/// Returns a time that a majority of the voters have reached, and one that a majority have not passed, if the
/// two are close. Any majority includes a correct clock, so the true time lies between them. `clocks` holds
/// the voters that have answered.
pub(crate) fn agreed(clocks: &[Bounds], voters: usize) -> Option<Bounds> {
    let majority = voters / 2 + 1;
    let mut reached: Vec<Timeline> = clocks.iter().map(|clock| clock.earliest).collect();
    let mut not_passed: Vec<Timeline> = clocks.iter().map(|clock| clock.latest).collect();
    reached.sort_by(|a, b| b.cmp(a));
    not_passed.sort();
    let earliest = *reached.get(majority - 1)?;
    let latest = *not_passed.get(majority - 1)?;
    earliest.is_within(TOLERANCE, latest).then_some(Bounds { earliest, latest })
}
