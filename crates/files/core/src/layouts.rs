//! Chooses the layout of stripes from the hosts, their racks and the replication factor.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use quorate_contracts::wire_format;
use quorate_namespace::Layout;
use serde::{Deserialize, Serialize};

/// Wider stripes save little more, and make each repair read more.
const AUTO_DATA_MAX: u8 = 4;

/// The setting `files.coding`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Coding {
    /// No erasure coding: chunks are fully replicated.
    #[default]
    Off,
    /// The widest layout that leaves one host spare.
    Auto,
    /// This layout, if the hosts can hold it and it tolerates as many failures as the file's replication
    /// factor does. Otherwise, the same as `Auto`.
    Fixed(Layout),
}

wire_format!(enum Coding { 1 => Off, 2 => Auto, 3 => Fixed(layout) });

/// The number of chunkservers in each rack.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Hosts(Vec<usize>);

impl<'a> FromIterator<&'a str> for Hosts {
    /// Takes each host's rack.
    fn from_iter<I: IntoIterator<Item = &'a str>>(racks: I) -> Self {
        let mut counts = BTreeMap::new();
        for rack in racks {
            *counts.entry(rack).or_default() += 1;
        }
        Self(counts.into_values().collect())
    }
}

impl Hosts {
    /// The number of hosts.
    pub fn count(&self) -> usize {
        self.0.iter().sum()
    }

    pub(crate) fn has_racks(&self) -> bool {
        self.0.len() > 1
    }

    /// The same hosts in one rack.
    pub(crate) fn without_racks(&self) -> Self {
        Self(vec![self.count()])
    }

    /// Whether each fragment can have its own host, so that a stripe also survives the loss of any one of several racks.
    pub fn can_hold(&self, layout: Layout) -> bool {
        let rack_max = if self.has_racks() { layout.parity.into() } else { usize::MAX };
        self.0.iter().map(|hosts| rack_max.min(*hosts)).sum::<usize>() >= layout.width()
    }
}

impl Coding {
    /// The layout for a replication factor, or `None` for copies. Factors of 1 and above 3 are always copies.
    pub fn layout(self, hosts: &Hosts, replication: u16) -> Option<Layout> {
        let parity = match replication {
            2 | 3 => replication as u8 - 1,
            _ => return None,
        };
        match self {
            Self::Off => None,
            Self::Fixed(layout) if layout.parity >= parity && hosts.can_hold(layout) => {
                // A narrow layout with more parity than the factor needs can take more room than the copies.
                let saves = layout.width() < usize::from(replication) * usize::from(layout.data);
                if saves { Some(layout) } else { Self::Auto.layout(hosts, replication) }
            }
            Self::Fixed(_) | Self::Auto => {
                let mut layouts = (2..=AUTO_DATA_MAX).rev().map(|data| Layout { data, parity });
                layouts.find(|it| it.width() < hosts.count() && hosts.can_hold(*it))
            }
        }
    }

    /// Fails with an explanation if the setting tolerates fewer failures than the default replication factor.
    pub fn check_factor(self, replication: u16) -> Result<(), String> {
        match self {
            Self::Fixed(layout) if u16::from(layout.parity) + 1 < replication => Err(format!(
                "the layout {layout} survives fewer lost hosts than `replication = {replication}` promises"
            )),
            _ => Ok(()),
        }
    }

    /// Fails with an explanation if these hosts cannot hold the configured layout.
    pub fn check_hosts(self, hosts: &Hosts) -> Result<(), String> {
        let Self::Fixed(layout) = self else { return Ok(()) };
        let width = layout.width();
        if hosts.count() < width {
            let found = hosts.count();
            return Err(format!("the layout {layout} needs {width} chunkservers, found {found}"));
        }
        if !hosts.can_hold(layout) {
            let parity = layout.parity;
            return Err(format!(
                "the layout {layout} needs {width} chunkservers with at most {parity} in one rack; add hosts in other racks"
            ));
        }
        Ok(())
    }
}

impl FromStr for Coding {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |digits: &str| digits.trim().parse().ok();
        let layout = |(data, parity)| Some(Layout { data: number(data)?, parity: number(parity)? });
        match (text.trim().to_lowercase().as_str(), text.split_once('+').and_then(layout)) {
            ("off", _) => Ok(Self::Off),
            ("auto", _) => Ok(Self::Auto),
            (_, Some(layout)) if layout.is_valid() => Ok(Self::Fixed(layout)),
            _ => Err(format!(
                "{text:?} is not `auto`, `off` or a layout such as `6+2`, with 2 to {} data fragments and 1 to {} parity \
                 fragments, but no more parity than data",
                Layout::DATA_MAX,
                Layout::PARITY_MAX
            )),
        }
    }
}

impl fmt::Display for Coding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::Auto => f.write_str("auto"),
            Self::Fixed(layout) => layout.fmt(f),
        }
    }
}

impl TryFrom<String> for Coding {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Coding> for String {
    fn from(coding: Coding) -> Self {
        coding.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_follows_the_hosts_the_racks_and_the_factor() {
        for (setting, racks, replication, expected) in [
            ("auto", &[4][..], 3, "copies"),
            ("auto", &[5], 3, "2+2"),
            ("auto", &[6], 3, "3+2"),
            ("auto", &[7], 3, "4+2"),
            ("auto", &[100], 3, "4+2"),
            ("auto", &[4], 2, "2+1"),
            ("auto", &[7], 2, "4+1"),
            ("auto", &[7], 1, "copies"),
            ("auto", &[7], 4, "copies"),
            ("auto", &[9, 1], 3, "copies"),
            ("auto", &[9, 9], 3, "2+2"),
            ("auto", &[3, 2, 2], 3, "4+2"),
            ("auto", &[3, 3, 3], 2, "2+1"),
            ("off", &[7], 3, "copies"),
            ("6+2", &[8], 3, "6+2"),
            ("6+2", &[8], 2, "6+2"),
            ("6+2", &[7], 3, "4+2"),
            ("6+1", &[8], 3, "4+2"),
            ("2+2", &[7], 2, "4+1"),
        ] {
            let coding: Coding = setting.parse().unwrap();
            let found = coding.layout(&Hosts(racks.to_vec()), replication);
            let found = found.map_or("copies".into(), |it| it.to_string());
            assert_eq!(found, expected, "{setting} on {racks:?} with the factor {replication}");
        }
    }

    #[test]
    fn a_setting_is_refused_with_its_cause() {
        for (setting, racks, complaint) in [
            ("AUTO", &[1][..], None),
            ("4 + 2", &[6], None),
            ("4+2", &[2, 2, 2], None),
            ("4+2", &[5], Some("needs 6 chunkservers, found 5")),
            ("4+2", &[4, 4], Some("at most 2 in one rack")),
            ("4+1", &[9], Some("survives fewer lost hosts")),
            ("1+2", &[9], Some("is not `auto`")),
            ("2+3", &[9], Some("is not `auto`")),
            ("300+2", &[9], Some("is not `auto`")),
            ("on", &[9], Some("is not `auto`")),
        ] {
            let check = |it: Coding| it.check_factor(3).and(it.check_hosts(&Hosts(racks.to_vec())));
            match (setting.parse().and_then(check), complaint) {
                (Err(error), Some(complaint)) => assert!(error.contains(complaint), "{error}"),
                (result, complaint) => assert_eq!((result, complaint), (Ok(()), None)),
            }
        }
    }
}
