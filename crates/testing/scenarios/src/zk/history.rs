//! Records the replies and runs inexpensive checks of ZooKeeper's guarantees on them.
//!
//! Every write uses a unique value, so a value can be traced back to the write that stored it.
//! Writes are ordered by the zxids in the replies. The checks use only information that clients
//! received.

use std::collections::BTreeMap;

use quorate_zookeeper::command::Stat;
use quorate_zookeeper::tree::Tree;

use super::recorder::Recorder;
use crate::Failure;

/// A client of the scenario.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ClientId(pub(super) usize);

/// A data read, with the znode's mzxid and the server's zxid.
#[derive(Clone, Debug)]
struct Read {
    client: ClientId,
    path: String,
    mzxid: i64,
    zxid: i64,
}

/// The lifetime of a watch. It runs from the zxid at which the watch was set to the highest zxid
/// that the client saw before the watch fired.
#[derive(Clone, Debug)]
pub(super) struct Watch {
    pub(super) set_at: i64,
    pub(super) seen: i64,
}

/// All client observations.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The highest zxid of an acknowledged write.
    acknowledged: i64,
    /// Values, keyed by path and mzxid.
    values: BTreeMap<(String, i64), String>,
    /// The zxids of the acknowledged writes to each path.
    writes: BTreeMap<String, Vec<i64>>,
    reads: Vec<Read>,
    watches: Vec<(ClientId, String, Watch)>,
    /// Znode timestamps, keyed by the zxid that set them.
    times: BTreeMap<i64, i64>,
    /// The sequence number of each sequential znode, with the zxid that created it.
    numbers: BTreeMap<u64, i64>,
    /// The number of acknowledged increments.
    pub(super) incremented: i32,
    /// The number of increments with an unknown outcome.
    pub(super) perhaps_incremented: i32,
    /// The number of replies.
    pub(super) answers: u64,
    /// The number of watch events received.
    pub(super) events: u64,
    /// How many times a client read the whole configuration without being notified of a change.
    pub(super) configurations: u64,
    /// The number of session expirations reported to clients.
    pub(super) expired: u64,
    /// The histories for the checker.
    pub(super) seen: Recorder,
}

fn broken<T>(property: &str, what: String) -> Result<T, Failure> {
    Err(Failure::safety(property, what))
}

impl History {
    /// The highest acknowledged zxid. Any new request must be ordered after it.
    pub(super) fn floor(&self) -> i64 {
        self.acknowledged
    }

    /// ZK-5: checks that a write's zxid is greater than every zxid that was acknowledged before the
    /// write began.
    pub(super) fn wrote(
        &mut self,
        client: ClientId,
        path: &str,
        zxid: i64,
        floor: i64,
        value: Option<&str>,
    ) -> Result<(), Failure> {
        if zxid <= floor {
            let what = format!(
                "{client:?} wrote {path} in {zxid:#x}, though {floor:#x} was acknowledged before it began"
            );
            return broken("ZK-5: writes are linearizable", what);
        }
        self.acknowledged = self.acknowledged.max(zxid);
        if let Some(value) = value {
            self.writes.entry(path.to_string()).or_default().push(zxid);
            self.holds(path, zxid, value)?;
        }
        Ok(())
    }

    /// Checks that all clients see the same value for a given path and mzxid.
    fn holds(&mut self, path: &str, mzxid: i64, value: &str) -> Result<(), Failure> {
        let key = (path.to_string(), mzxid);
        let known = self.values.entry(key).or_insert_with(|| value.to_string());
        if known == value {
            return Ok(());
        }
        let what = format!("{path} of {mzxid:#x} is {value:?} here and {known:?} there");
        broken("ZK-5: one order of writes", what)
    }

    /// Records a read. `mzxid` identifies the write that produced the data, and `zxid` is the
    /// server's zxid at the time of the read.
    pub(super) fn read(
        &mut self,
        client: ClientId,
        path: &str,
        mzxid: i64,
        zxid: i64,
        value: &str,
    ) -> Result<(), Failure> {
        if mzxid > zxid {
            let what = format!("{client:?} read {path} of {mzxid:#x} from a server at {zxid:#x}");
            return broken("ZK-7: an answer says how new it is", what);
        }
        self.reads.push(Read { client, path: path.to_string(), mzxid, zxid });
        self.holds(path, mzxid, value)
    }

    /// ZK-2: sequence numbers are unique and increase in write order.
    pub(super) fn numbered(&mut self, number: u64, zxid: i64) -> Result<(), Failure> {
        let before = self.numbers.range(..number).next_back().map(|(n, z)| (*n, *z));
        let after = self.numbers.range(number..).next().map(|(n, z)| (*n, *z));
        let early = before.is_some_and(|(_, z)| z >= zxid);
        let late = after.is_some_and(|(n, z)| n == number || z <= zxid);
        if early || late {
            let what = format!("{number} in {zxid:#x}, between {before:?} and {after:?}");
            return broken("ZK-2: sequence numbers are unique and grow", what);
        }
        self.numbers.insert(number, zxid);
        Ok(())
    }

    /// ZK-1: checks that a later write never has an earlier timestamp, even if the servers' clocks
    /// disagree.
    pub(super) fn dated(&mut self, stat: &Stat) -> Result<(), Failure> {
        for (zxid, time) in [(stat.czxid.0, stat.ctime), (stat.mzxid.0, stat.mtime)] {
            let before = self.times.range(..=zxid).next_back().map(|(z, t)| (*z, *t));
            let after = self.times.range(zxid..).next().map(|(z, t)| (*z, *t));
            if before.is_some_and(|(_, t)| t > time) || after.is_some_and(|(_, t)| t < time) {
                let what = format!("{time} in {zxid:#x}, between {before:?} and {after:?}");
                return broken("ZK-1: times of znodes never go back", what);
            }
            self.times.insert(zxid, time);
        }
        Ok(())
    }

    /// Records that a watch is no longer active, either because it fired or because its session or
    /// the run ended.
    pub(super) fn watch_ended(&mut self, client: ClientId, path: &str, watch: Watch) {
        self.watches.push((client, path.to_string(), watch));
    }

    /// Finds an acknowledged write to a path between two zxids.
    pub(super) fn written_between(&self, path: &str, after: i64, up_to: i64) -> Option<i64> {
        let writes = self.writes.get(path)?;
        writes.iter().copied().find(|zxid| (after + 1..=up_to).contains(zxid))
    }

    /// ZK-5: checks that the final tree has every acknowledged write, or a later one to the same znode.
    pub(super) fn check_kept(&self, tree: &Tree) -> Result<(), Failure> {
        let sets = self.writes.iter().map(|(path, zxids)| (path.clone(), zxids.iter().max()));
        let queued = self.numbers.iter().map(|(n, zxid)| (format!("/queue/n-{n:010}"), Some(zxid)));
        for (path, acknowledged) in sets.chain(queued) {
            let found = tree.znode(&path).map(|znode| znode.stat().mzxid.0);
            if found.as_ref() < acknowledged {
                let what = format!("{path} was written in {acknowledged:x?}, and is of {found:x?}");
                return broken("nothing acknowledged is lost", what);
            }
        }
        Ok(())
    }

    /// Runs the checks that need the complete history.
    pub(super) fn check_complete_history(&self, checker_steps: u64) -> Result<(), Failure> {
        for Read { client, path, mzxid, zxid } in &self.reads {
            if let Some(missed) = self.written_between(path, *mzxid, *zxid) {
                let what = format!(
                    "{client:?} read {path} of {mzxid:#x} from a server at {zxid:#x}, which had {missed:#x}"
                );
                return broken("ZK-7: a read shows the state that it claims", what);
            }
        }
        for (client, path, Watch { set_at, seen }) in &self.watches {
            if let Some(change) = self.written_between(path, *set_at, *seen) {
                let what = format!(
                    "{client:?} watched {path} from {set_at:#x} on and saw {seen:#x} before it was notified of {change:#x}"
                );
                return broken("ZK-12: the event before its effect", what);
            }
        }
        self.seen.judge(checker_steps)
    }
}

#[cfg(test)]
mod tests {
    use quorate_zookeeper::command::Zxid;

    use super::*;
    use crate::CHECKER_STEPS;

    const A: ClientId = ClientId(0);

    fn property(result: Result<(), Failure>) -> String {
        result.expect_err("a broken promise").property
    }

    #[test]
    fn a_write_with_a_decreasing_zxid_is_detected() {
        let mut history = History::default();
        history.wrote(A, "/a", 5, 0, Some("x")).expect("the first write");
        assert!(property(history.wrote(A, "/a", 4, history.floor(), None)).starts_with("ZK-5"));
        assert!(property(history.read(A, "/a", 5, 6, "y")).starts_with("ZK-5"));
    }

    #[test]
    fn the_final_check_detects_a_read_older_than_its_own_zxid() {
        let mut history = History::default();
        history.read(A, "/a", 3, 9, "old").expect("nothing is known yet");
        history.wrote(A, "/a", 7, 0, Some("new")).expect("a write");
        assert!(property(history.check_complete_history(CHECKER_STEPS)).starts_with("ZK-7"));
    }

    #[test]
    fn a_watch_event_delivered_after_the_changed_data_is_detected() {
        let mut history = History::default();
        history.wrote(A, "/a", 7, 0, Some("new")).expect("a write");
        history.watch_ended(A, "/a", Watch { set_at: 3, seen: 6 });
        history.check_complete_history(CHECKER_STEPS).expect("told before anything newer was seen");
        history.watch_ended(A, "/a", Watch { set_at: 3, seen: 7 });
        assert!(property(history.check_complete_history(CHECKER_STEPS)).starts_with("ZK-12"));
    }

    #[test]
    fn a_timestamp_that_decreases_with_the_zxid_is_detected() {
        let mut history = History::default();
        let stat = |czxid, ctime, mzxid, mtime| Stat {
            czxid: Zxid(czxid),
            ctime,
            mzxid: Zxid(mzxid),
            mtime,
            ..Stat::default()
        };
        history.dated(&stat(3, 100, 7, 200)).expect("in order");
        history.dated(&stat(5, 200, 5, 200)).expect("in between");
        assert!(property(history.dated(&stat(6, 199, 6, 199))).starts_with("ZK-1"));
        assert!(property(history.dated(&stat(8, 190, 8, 190))).starts_with("ZK-1"));
    }

    #[test]
    fn a_duplicate_or_out_of_order_sequence_number_is_detected() {
        let mut history = History::default();
        history.numbered(1, 10).expect("the first");
        history.numbered(3, 30).expect("the third");
        assert!(property(history.numbered(3, 31)).starts_with("ZK-2"));
        assert!(property(history.numbered(2, 31)).starts_with("ZK-2"));
    }
}
