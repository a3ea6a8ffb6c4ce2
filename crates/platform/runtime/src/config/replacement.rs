//! The setting `replace_dead_voters`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

const DEFAULT_DELAY: Duration = Duration::from_secs(600);

/// Whether a worker takes the place of a dead voter, and when.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "`replace_dead_voters` is true, false or a number of milliseconds")]
pub enum ReplaceDeadVoters {
    /// After ten minutes, or never.
    Enabled(bool),
    /// After this many milliseconds. 0 means never.
    AfterMs(u64),
}

impl ReplaceDeadVoters {
    /// How long a voter must have been dead, or `None` if voters are not replaced.
    pub fn delay(self) -> Option<Duration> {
        match self {
            Self::Enabled(is_on) => is_on.then_some(DEFAULT_DELAY),
            Self::AfterMs(ms) => (ms > 0).then_some(Duration::from_millis(ms)),
        }
    }

    pub(super) fn is_off(&self) -> bool {
        self.delay().is_none()
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{NodeConfig, SettingsTable};

    #[test]
    fn the_value_is_a_switch_or_a_delay() {
        for (line, expected) in [
            ("", Ok(None)),
            ("replace_dead_voters = false", Ok(None)),
            ("replace_dead_voters = true", Ok(Some(600))),
            ("replace_dead_voters = 30000", Ok(Some(30))),
            ("replace_dead_voters = 600", Err(())),
            ("replace_dead_voters = \"soon\"", Err(())),
        ] {
            let found = toml::from_str::<NodeConfig>(line).map_err(drop).and_then(|config| {
                config.check_ranges().map_err(drop)?;
                Ok(config.replace_dead_voters.delay().map(|delay| delay.as_secs()))
            });
            assert_eq!(found, expected, "{line}");
        }
    }
}
