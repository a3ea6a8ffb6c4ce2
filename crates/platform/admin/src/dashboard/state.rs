//! The state that the dashboard displays. Each open page receives the full state once, followed by
//! incremental patches.
//!
//! A patch, called a "step" in the code, is a JSON value. An object contains patches for the parts
//! that changed, a one-element list replaces a value, and null deletes it. The `patched` function
//! in `pages/news.js` applies patches. This module does no I/O, and the caller passes in the
//! current time.

use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::NodeId;
use quorate_management::calls::{ClusterUpdates, Cursor, POINTS_MAX, Update};
use serde::Deserialize;
use serde_json::{Value, json};

/// How long a health assessment is reused, as long as the responding nodes and the leaders stay the same. An
/// assessment fetches every node's whole status, which costs more than the rest of a poll.
const ASSESS_EVERY_MS: u64 = 5_000;

/// The cluster's state, and the time series for the last few minutes.
pub(super) struct ClusterState {
    /// The node that serves the pages.
    by: NodeId,
    state: Value,
    /// The last assessment, or null.
    health: Value,
    /// Each node that has answered, with the leaders that it knows.
    leaders: BTreeMap<NodeId, Vec<GroupLeader>>,
    /// The time at which `state` was collected, in milliseconds on this node's clock.
    at_ms: u64,
    assessed_ms: u64,
    /// When a node last stopped or began to answer, or a leader changed.
    changed_ms: u64,
    nodes: BTreeMap<NodeId, TimeSeries>,
}

/// The time series of one node. Each data point starts with a timestamp, which uses the clock of
/// the node that serves the dashboard.
#[derive(Default)]
struct TimeSeries {
    seen: Cursor,
    points: VecDeque<Value>,
}

/// The fields of a node's status that this module reads. The others are passed through unparsed.
#[derive(Default, Deserialize)]
#[serde(default)]
struct StatusOutline {
    uptime_ms: u64,
    groups: Vec<GroupLeader>,
}

#[derive(PartialEq, Deserialize)]
struct GroupLeader {
    leader: Option<NodeId>,
}

impl ClusterState {
    pub(super) fn new(by: NodeId) -> Self {
        Self {
            by,
            state: Value::Null,
            health: Value::Null,
            leaders: BTreeMap::new(),
            at_ms: 0,
            assessed_ms: 0,
            changed_ms: 0,
            nodes: BTreeMap::new(),
        }
    }

    /// Whether the next poll should assess the cluster's health.
    pub(super) fn needs_assessment(&self, now_ms: u64) -> bool {
        self.health.is_null()
            || now_ms >= self.assessed_ms + ASSESS_EVERY_MS
            || now_ms < self.changed_ms + ASSESS_EVERY_MS
    }

    /// The newest data point received so far from each node.
    pub(super) fn seen(&self) -> BTreeMap<NodeId, Cursor> {
        self.nodes.iter().map(|(id, curves)| (*id, curves.seen)).collect()
    }

    /// Returns the full state, which is sent to a newly opened page.
    pub(super) fn whole(&self) -> Value {
        let points: BTreeMap<NodeId, _> =
            self.nodes.iter().map(|(id, curves)| (*id, &curves.points)).collect();
        json!({ "at": self.at_ms, "whole": self.state, "points": points })
    }

    /// Stores the members' responses, and returns the patch to send to open pages. Without
    /// `health`, the last assessment stays.
    pub(super) fn take(
        &mut self,
        at_ms: u64,
        gathered: ClusterUpdates,
        health: Option<Value>,
    ) -> Value {
        if let Some(health) = health {
            self.health = health;
            self.assessed_ms = at_ms;
        }
        let mut nodes = Vec::new();
        let mut unreachable = Vec::new();
        let mut links = BTreeMap::new();
        let mut points = BTreeMap::new();
        let outline = |status: &Value| StatusOutline::deserialize(status).unwrap_or_default();
        let mut leaders = BTreeMap::new();
        for (id, worker) in &gathered.workers {
            leaders.extend(worker.status.as_ref().map(|status| (*id, outline(status).groups)));
        }
        for (id, answer) in gathered.answers {
            let Some(mut update) = answer else {
                unreachable.push(id);
                continue;
            };
            let StatusOutline { uptime_ms, groups } = outline(&update.status);
            leaders.insert(id, groups);
            let fresh = self.nodes.entry(id).or_default().take(at_ms, uptime_ms, &mut update);
            if !fresh.is_empty() {
                points.insert(id, fresh);
            }
            links.insert(id, update.trips_us);
            nodes.push(update.status);
        }
        // Forget removed members.
        self.nodes.retain(|id, _| gathered.members.contains_key(id) || *id == self.by);
        let mut state = json!({
            "unreachable": unreachable, "members": gathered.members, "links": links, "by": self.by,
            "workers": gathered.workers, "health": self.health,
        });
        // Move these in afterwards, because `json!` would copy them.
        state["nodes"] = Value::Array(nodes);
        if !self.state.is_null() && leaders != self.leaders {
            self.changed_ms = at_ms;
        }
        let step = step(&self.state, &state).unwrap_or_else(|| json!({}));
        self.state = state;
        self.leaders = leaders;
        self.at_ms = at_ms;
        json!({ "at": at_ms, "step": step, "points": points })
    }
}

impl TimeSeries {
    /// Stores and returns the new points.
    fn take(&mut self, at_ms: u64, now_there: u64, update: &mut Update) -> Vec<Value> {
        let mut points = std::mem::take(&mut update.points);
        for point in &mut points {
            let there = point[0].as_u64().unwrap_or_default();
            self.seen = Cursor { incarnation: update.incarnation, through_ms: there };
            point[0] = at_ms.saturating_sub(now_there.saturating_sub(there)).into();
        }
        self.points.extend(points.iter().cloned());
        let old = self.points.len().saturating_sub(POINTS_MAX);
        self.points.drain(..old);
        points
    }
}

/// Returns the patch that turns `old` into `new`, or `None` if they are equal.
fn step(old: &Value, new: &Value) -> Option<Value> {
    match (old, new) {
        (old, new) if old == new => None,
        (Value::Object(old), Value::Object(new)) => {
            let gone = old.keys().filter(|key| !new.contains_key(*key));
            let gone = gone.map(|key| (key.clone(), Value::Null));
            let changed = new.iter().filter_map(|(key, new)| {
                let part = old.get(key).map_or_else(|| Some(json!([new])), |old| step(old, new))?;
                Some((key.clone(), part))
            });
            Some(gone.chain(changed).collect())
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            let parts = old.iter().zip(new).enumerate();
            let changed =
                parts.filter_map(|(at, (old, new))| Some((at.to_string(), step(old, new)?)));
            Some(changed.collect())
        }
        (_, new) => Some(json!([new])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies a patch in the same way as `patched` in `pages/news.js`.
    fn patched(old: &Value, step: &Value) -> Value {
        if let Value::Array(new) = step {
            return new[0].clone();
        }
        let mut now = old.clone();
        for (key, part) in step.as_object().unwrap() {
            if let Value::Array(parts) = &mut now {
                let at: usize = key.parse().unwrap();
                parts[at] = patched(&parts[at], part);
            } else if part.is_null() {
                now.as_object_mut().unwrap().remove(key);
            } else {
                now[key] = patched(&old[key], part);
            }
        }
        now
    }

    #[test]
    fn applying_a_diff_to_the_old_value_yields_the_new_one() {
        let values = [
            json!({}),
            json!({ "a": 1, "b": [1, 2, { "c": null }] }),
            json!({ "a": null, "b": [1, 3, { "c": [] }], "d": { "e": "f" } }),
            json!({ "b": [1, 3], "d": {} }),
            json!({ "a": [], "b": { "0": 1 }, "d": [[1, 1], [7, 2]] }),
        ];
        for old in &values {
            for new in &values {
                let Some(step) = step(old, new) else {
                    assert_eq!(old, new);
                    continue;
                };
                assert_eq!(&patched(old, &step), new, "{old} by {step}");
            }
        }
    }

    fn answers_at(uptime_ms: u64, commit: u64, points: &Value) -> ClusterUpdates {
        let status =
            json!({ "uptime_ms": uptime_ms, "groups": [{ "name": "kv", "commit": commit }] });
        let update = json!({ "status": status, "life": 7, "points": points, "trips_us": {} });
        let answers = [(NodeId(1), Update::deserialize(update).ok()), (NodeId(2), None)].into();
        ClusterUpdates {
            workers: BTreeMap::new(),
            answers,
            members: [(NodeId(1), Default::default()), (NodeId(2), Default::default())].into(),
        }
    }

    #[test]
    fn up_to_date_pages_receive_only_the_diff() {
        let mut cluster = ClusterState::new(NodeId(1));
        cluster.take(100_000, answers_at(5_000, 8, &json!([[2_000, 1], [4_000, 2]])), None);
        assert_eq!(cluster.seen()[&NodeId(1)], Cursor { incarnation: 7, through_ms: 4_000 });
        let next = cluster.take(101_000, answers_at(6_000, 9, &json!([[6_000, 3]])), None);
        let changed = json!({ "nodes": { "0": { "uptime_ms": [6_000], "groups": { "0": { "commit": [9] } } } } });
        assert_eq!(
            next,
            json!({ "at": 101_000, "step": changed, "points": { "1": [[101_000, 3]] } })
        );
        let whole = cluster.whole();
        assert_eq!(whole["points"]["1"], json!([[97_000, 1], [99_000, 2], [101_000, 3]]));
        assert_eq!(whole["whole"]["unreachable"], json!([2]));
        assert_eq!(whole["whole"]["nodes"][0]["groups"][0]["commit"], 9);
    }

    #[test]
    fn health_is_assessed_every_five_seconds_and_at_each_poll_after_a_change() {
        type Change = fn(&mut Option<Update>);
        let often = vec![100, 105, 108, 109, 110, 111, 116];
        let cases: [(Change, Vec<u64>); 3] = [
            (|_| {}, vec![100, 105, 110, 115]),
            (|it| *it = None, often.clone()),
            (|it| it.as_mut().unwrap().status["groups"][0]["leader"] = json!(2), often),
        ];
        for (change_at_107, expected) in cases {
            let mut cluster = ClusterState::new(NodeId(1));
            let mut assessed = Vec::new();
            for second in 100..120 {
                let mut gathered = answers_at(second * 1_000, second, &json!([]));
                if second >= 107 {
                    change_at_107(gathered.answers.get_mut(&NodeId(1)).unwrap());
                }
                let health = cluster.needs_assessment(second * 1_000).then_some(second);
                assessed.extend(health);
                cluster.take(second * 1_000, gathered, health.map(Value::from));
                assert_eq!(cluster.whole()["whole"]["health"], json!(assessed.last()));
            }
            assert_eq!(assessed, expected);
        }
    }

    /// Only the last few minutes of data are kept, no matter how long pages stay open.
    #[test]
    fn the_oldest_points_are_dropped_at_the_limit() {
        let mut cluster = ClusterState::new(NodeId(1));
        for at in 1..=POINTS_MAX as u64 + 10 {
            cluster.take(at * 2_000, answers_at(at * 2_000, 1, &json!([[at * 2_000, at]])), None);
        }
        let points = cluster.whole()["points"]["1"].as_array().unwrap().clone();
        assert_eq!((points.len(), &points[0][1]), (POINTS_MAX, &json!(11)));
    }
}
