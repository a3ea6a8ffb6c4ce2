//! The format levels, and what each one turns on. A level's number is stored and sent, so it never changes.

/// The lowest level at which this build runs, which is that of version 0.2.0. It reads the stored data
/// of all levels.
pub const LOWEST_LEVEL: u32 = 14;

/// The newest level of messages and log entries that this build understands.
pub const BUILD_LEVEL: u32 = 15;

/// A feature that a cluster may use once all its members support its level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// The formats of version 0.3.0, which docs/internals/storage.md lists.
    SixthRelease = 15,
}

impl Feature {
    /// The first level that has this feature.
    pub const fn level(self) -> u32 {
        self as u32
    }

    /// Whether a cluster or a build of that level has this feature.
    pub const fn is_on(self, level: u32) -> bool {
        level >= self.level()
    }
}
