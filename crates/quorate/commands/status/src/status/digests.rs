//! Warns about replicas whose states differ.

use std::collections::{BTreeMap, BTreeSet};

use quorate_server::NodeStatus;

use crate::Row;

/// Whether a majority contradicts one of the node's replicas.
pub(super) fn is_contradicted(status: &NodeStatus) -> bool {
    status.digests().any(|(_, digests)| digests.contradicted)
}

/// One warning for each group or chain that has an alarm, and one for each contradicted replica.
pub(super) fn remarks(rows: &[Row]) -> Vec<String> {
    let mut pairs: BTreeMap<&str, BTreeSet<(u64, u64)>> = BTreeMap::new();
    let mut stopped = Vec::new();
    for status in rows.iter().filter(|row| !row.removed).flat_map(|row| &row.status) {
        for (group, digests) in status.digests() {
            for other in &digests.differing {
                let pair = (status.id.min(*other), status.id.max(*other));
                pairs.entry(group).or_default().insert(pair);
            }
            if digests.contradicted {
                let what = "it does not serve that group until it has been rebuilt";
                stopped.push(format!("a majority contradicts n{} in {group}: {what}", status.id));
            }
        }
    }
    let warning = |(group, pairs): (&str, BTreeSet<(u64, u64)>)| {
        let pairs: Vec<String> = pairs.iter().map(|(a, b)| format!("n{a} from n{b}")).collect();
        let next = "a minority is rebuilt; without a majority, replace the members that are wrong";
        format!("the replicas of {group} differ ({}): {next}", pairs.join(", "))
    };
    pairs.into_iter().map(warning).chain(stopped).collect()
}

#[cfg(test)]
mod tests {
    use quorate_server::RedisState;

    use super::*;

    #[test]
    fn a_difference_between_redis_replicas_fails_the_strict_status() {
        let row = |id, differing: &[u64]| {
            let mut status = NodeStatus { id, ..NodeStatus::default() };
            status.services.redis.state = RedisState::Serving;
            status.services.redis.digests.differing = differing.to_vec();
            Row { status: Some(status), ..Row::default() }
        };
        assert!(remarks(&[row(1, &[]), row(2, &[])]).is_empty());
        let all = super::super::tables::remarks(&[row(1, &[2, 3]), row(2, &[1]), row(3, &[1])]);
        let expected = "the replicas of redis differ (n1 from n2, n1 from n3): ";
        assert!(all.iter().any(|remark| remark.starts_with(expected)), "{all:?}");
    }
}
