//! Reads the cluster's feature level from a status, and names the file with which an operator pins that
//! level.

use serde::Deserialize;

/// The marker file in a member's data directory that pins the cluster's level.
pub const HOLD_FILE: &str = "hold-level";

/// The cluster's level in another node's status.
pub(crate) fn level_in(status: &[u8]) -> Option<u32> {
    #[derive(Deserialize)]
    struct Status {
        cluster_level: u32,
    }
    serde_json::from_slice::<Status>(status).ok().map(|it| it.cluster_level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_takes_the_level_that_another_has_reached_and_not_that_of_its_build() {
        assert_eq!(level_in(br#"{"build_level":15,"cluster_level":14}"#), Some(14));
        assert_eq!(level_in(br#"{"build_level":15}"#), None);
    }
}
