//! Scenarios that reproduce the conditions of bugs reported in other Raft implementations. Each
//! scenario is named after the bug report. It runs in the labs' test harness with
//! many seeds.
//!
//! Those about data loss and snapshots are in `disks`.
//!
//! There is none for eBay/NuRaft issue 531, in which a server ignored a second leader in the
//! same term. That situation can only result from another bug, and Quorate responds by stopping the
//! server (see `raft/src/follower.rs`).

mod disks;

use std::time::Duration;

use quorate_contracts::{EntryId, NodeId};
use quorate_raft::{Lease, Members};
use quorate_sim::{
    CoveragePoint, DiskOptions, LinkProfile, NetworkOptions, StoreOptions, WorldOptions,
};

use crate::labs::Row;
use crate::labs::service::LabRequest;
use crate::labs::tester::{Checked, ELECTION, Lab, check, failed};

/// The catalogue's name.
pub const NAME: &str = "regression";

const RELIABLE: NetworkOptions = NetworkOptions::LABRPC;

const fn row(
    name: &'static str,
    servers: u64,
    network: NetworkOptions,
    tweak: fn(&mut WorldOptions),
    test: fn(&mut Lab) -> Checked,
) -> Row {
    Row { name, catalogue: NAME, servers, network, tweak, test }
}

/// A LAN with late and duplicated replies.
const LATE_AND_TWICE: NetworkOptions = NetworkOptions {
    requests: LinkProfile { duplicate_ppm: 200_000, ..LAN },
    replies: LinkProfile { duplicate_ppm: 200_000, late_ppm: 300_000, ..LAN },
};

/// A LAN that delays 30% of the replies for so long that the leader can change twice before they
/// arrive.
const VERY_LATE: NetworkOptions = NetworkOptions {
    requests: LAN,
    replies: LinkProfile {
        late_ppm: 300_000,
        late_min: Duration::from_millis(500),
        late_max: Duration::from_millis(3_000),
        ..LAN
    },
};

const LAN: LinkProfile = LinkProfile {
    delay_min: Duration::from_micros(50),
    delay_max: Duration::from_millis(2),
    late_max: Duration::from_secs(1),
    ..LinkProfile::INSTANT
};

/// All tests.
pub const CATALOGUE: &[Row] = &[
    row("hashicorp-695-two-hands-on-the-term", 5, RELIABLE, plain, two_hands_on_the_term),
    row("hashicorp-696-transfer-cut-short", 3, RELIABLE, plain, transfer_cut_short),
    row("hashicorp-605-pre-vote-of-a-former-leader", 3, RELIABLE, plain, former_leader),
    row("canonical-203-transfer-against-heartbeats", 3, RELIABLE, plain, transfer_with_heartbeats),
    row("students-guide-term-confusion", 5, VERY_LATE, plain, answers_of_older_terms),
    row("logcabin-44-figure-8", 5, RELIABLE, one_entry_a_message, figure_8),
    row("logcabin-160-large-append", 3, RELIABLE, one_entry_a_message, large_append),
    row("ccf-5674-committed-by-a-deposed-leader", 5, RELIABLE, plain, deposed_leader),
    row("cockroach-106793-rejection-during-a-snapshot", 3, LATE_AND_TWICE, pieces, late_rejections),
    row("dgraph-2707-crash-during-a-snapshot", 3, LATE_AND_TWICE, pieces, crash_in_snapshot),
    row("etcd-10589-read-at-a-single-voter", 2, RELIABLE, plain, single_voter_reads),
    row("etcd-raft-397-read-asked-again", 3, LATE_AND_TWICE, plain, reads_asked_again),
    row("etcd-20418-read-after-a-pause", 3, RELIABLE, leases, read_after_a_pause),
    row("read-at-a-leader-that-handed-over", 3, RELIABLE, plain, read_after_handing_over),
    row("lease-of-a-leader-that-was-cut-off", 3, RELIABLE, leases, lease_outlives_the_link),
    row("lease-by-clocks-that-differ", 3, RELIABLE, bad_clocks, lease_outlives_the_link),
    row("longer-log-of-an-older-term", 3, RELIABLE, plain, longer_but_older),
    row("members-of-a-replaced-entry", 5, RELIABLE, plain, replaced_members),
    row("snapshot-over-a-longer-stale-log", 3, RELIABLE, pieces, snapshot_over_a_longer_log),
    row(
        "entries-replaced-while-they-are-read",
        3,
        RELIABLE,
        nothing_in_memory,
        replaced_while_read,
    ),
    row("camunda-1068-vote-then-crash", 3, RELIABLE, slow_disk, vote_then_crash),
    row("swarmkit-963-one-restart-after-another", 3, RELIABLE, plain, restarts),
    row("etcd-14143-acknowledged-tail-gone", 3, RELIABLE, plain, disks::tail_gone),
    row("openraft-898-log-reverted", 3, RELIABLE, pieces, disks::log_reverted),
    row("openraft-1500-heartbeats-after-a-reversion", 3, RELIABLE, plain, disks::only_heartbeats),
    row("openraft-1795-storage-error", 3, RELIABLE, real_disks, disks::storage_error),
    row("openraft-1829-snapshot-due-again", 3, RELIABLE, slow_pieces, disks::snapshot_due_again),
    row("openraft-1892-snapshots-of-two-leaders", 3, LATE_AND_TWICE, pieces, disks::two_senders),
    row("camunda-30290-majority-without-data", 3, RELIABLE, plain, disks::majority_without_data),
    row("prevote-a-lost-server-comes-back", 5, RELIABLE, plain, lost_server_comes_back),
];

fn plain(_: &mut WorldOptions) {}

fn one_entry_a_message(options: &mut WorldOptions) {
    options.limits.append_bytes = 1;
    options.limits.window_messages = 1;
    options.network.requests.delay_max = Duration::from_millis(20);
    let replies = &mut options.network.replies;
    replies.delay_min = Duration::from_millis(5);
    replies.delay_max = Duration::from_millis(5);
}

/// Makes servers take snapshots early and send them in pieces of one command each.
fn pieces(options: &mut WorldOptions) {
    options.limits.snapshot_entries = 10;
    options.limits.snapshot_piece_bytes = 8;
}

/// Slows down snapshot writes, so that the next snapshot is due before the current one is finished.
fn slow_pieces(options: &mut WorldOptions) {
    pieces(options);
    options.limits.snapshot_piece_bytes = 64;
    slow_disk(options);
}

fn real_disks(options: &mut WorldOptions) {
    options.disk = Some(DiskOptions::default());
}

fn leases(options: &mut WorldOptions) {
    options.lease = Some(Lease::new(1_000));
}

/// Enables leases with the maximum clock drift that they tolerate.
fn bad_clocks(options: &mut WorldOptions) {
    options.drift_ppm_max = 100_000;
    options.lease = Some(Lease::new(230_000));
}

/// Makes restarted servers read their logs from a slow disk.
fn nothing_in_memory(options: &mut WorldOptions) {
    slow_disk(options);
    options.store.tail_entries = 1;
}

fn slow_disk(options: &mut WorldOptions) {
    options.store = StoreOptions {
        sync_min: Duration::from_millis(1),
        sync_max: Duration::from_millis(60),
        ..options.store
    };
}

/// In the original bug, a leader appended an entry with a new term just after another thread had
/// adopted that term from a heartbeat. In this test, an old leader receives proposals at the same
/// instant as a newer leader's heartbeats, and may process them in any order.
fn two_hands_on_the_term(lab: &mut Lab) -> Checked {
    for _ in 0..20 {
        lab.one_any(5)?;
        let old = lab.leader()?;
        lab.disconnect([old]);
        let new = lab.leader()?;
        lab.connect([old]);
        for _ in 0..20 {
            for server in [old, new] {
                lab.start_any(server)?;
            }
            lab.sleep_ms(20)?;
        }
    }
    lab.one_any(5)?;
    Ok(())
}

/// In the original bug, a leader lost its quorum during a leadership transfer. The transfer was
/// still pending when that leader was re-elected.
fn transfer_cut_short(lab: &mut Lab) -> Checked {
    for _ in 0..5 {
        lab.one_any(3)?;
        let leader = lab.leader()?;
        let [target, other] = [1, 2].map(|by| lab.after(leader, by));
        lab.disconnect([target]);
        lab.world.transfer(leader, Some(target))?;
        lab.sleep_ms(20)?;
        lab.disconnect([other]);
        lab.sleep(2 * ELECTION)?;
        lab.check_no_leader()?;
        // The old leader's log is up to date, so it can eventually become the leader again.
        lab.connect([target, other]);
        lab.one_any(3)?;
        lead_again(lab, leader)?;
        check(lab.start_any(leader)?.is_some(), || format!("{leader} takes nothing any more"))?;
        lab.one_any(3)?;
        lab.world.transfer(leader, Some(other))?;
        lab.sleep(ELECTION)?;
        check(lab.leader()? != leader, || format!("{leader} cannot hand over any more"))?;
    }
    Ok(())
}

/// Transfers leadership to a server.
fn lead_again(lab: &mut Lab, server: NodeId) -> Checked {
    for _ in 0..20 {
        let leader = lab.leader()?;
        if leader == server {
            return Ok(());
        }
        lab.world.transfer(leader, Some(server))?;
        lab.sleep(ELECTION / 2)?;
    }
    failed(format!("{server} never leads again"))
}

/// In the original bug, a former leader came back and requested pre-votes. Its followers rejected
/// the requests, because they still considered it the leader. Two of three servers were up, but no
/// leader was elected.
fn former_leader(lab: &mut Lab) -> Checked {
    for _ in 0..10 {
        lab.one_any(3)?;
        let leader = lab.leader()?;
        let down = lab.after(leader, 1);
        lab.crash(down);
        lab.one_any(2)?;
        lab.revive(leader);
        lab.one_any(2)?;
        lab.leader()?;
        lab.revive(down);
    }
    lab.one_any(3)?;
    Ok(())
}

/// In the original bug, the target of a leadership transfer requested pre-votes. They were always
/// denied, because the old leader was still sending heartbeats.
fn transfer_with_heartbeats(lab: &mut Lab) -> Checked {
    for _ in 0..20 {
        lab.one_any(3)?;
        let leader = lab.leader()?;
        let target = lab.after(leader, 1);
        lab.world.transfer(leader, Some(target))?;
        lab.sleep_ms(100)?;
        check(lab.leads(target), || {
            format!("{target} does not lead 100 ms after it was asked to")
        })?;
    }
    lab.one_any(3)?;
    Ok(())
}

/// Reproduces Figure 8 of the Raft paper step by step. A leader in a later term replicates an entry
/// from term 2 to a majority, but does not replicate any entry of its own. A server with an entry
/// from an intermediate term then becomes the leader.
fn figure_8(lab: &mut Lab) -> Checked {
    lab.one_any(5)?;
    // (a) A leader replicates an entry to one follower only.
    let s1 = lab.leader()?;
    let s2 = lab.after(s1, 1);
    lab.disconnect([2, 3, 4].map(|by| lab.after(s1, by)));
    let Some(_) = lab.start_any(s1)? else { return failed("the leader refused") };
    let entry = last(lab, s1);
    poll(lab, |lab| last(lab, s2) == entry)?;
    lab.disconnect([s2]);
    lab.crash(s1);
    // (b) The other three elect a leader, which does not replicate its entry.
    let others = [2, 3, 4].map(|by| lab.after(s1, by));
    lab.connect(others);
    poll(lab, |lab| elected(lab, &others).is_some())?;
    let Some(s5) = elected(lab, &others) else { return failed("nobody was elected") };
    others.into_iter().filter(|s| *s != s5).for_each(|s| lab.world.cut_one_way(s5, s));
    poll(lab, |lab| lab.leads(s5))?;
    lab.sleep_ms(30)?;
    lab.crash(s5);
    // (c) The first leader returns in a later term and replicates only its old entry to a third server.
    let followers = others.into_iter().filter(|s| *s != s5).collect::<Vec<_>>();
    lab.revive(s1);
    lab.connect([s2]);
    poll(lab, |lab| followers.iter().any(|s| last(lab, *s) == entry))?;
    let Some(leader) = [s1, s2].into_iter().find(|s| lab.leads(*s)) else { return Ok(()) };
    for server in lab.servers() {
        lab.world.cut_one_way(leader, server);
    }
    lab.sleep_ms(30)?;
    // (d) The second leader takes over and overwrites that entry.
    lab.disconnect([s1, s2]);
    lab.revive(s5);
    lab.one_any(3)?;
    lab.connect(lab.servers());
    lab.one_any(5)?;
    let reached = lab.world.situations().count(CoveragePoint::Figure8);
    check(reached > 0, || "the old entry never stood on a majority, uncommitted".to_string())
}

/// In the original bug, a re-elected leader accepted replies from its earlier term. It therefore
/// counted entries as replicated even though the follower had since discarded them ("Students'
/// Guide to Raft", on term confusion).
fn answers_of_older_terms(lab: &mut Lab) -> Checked {
    for _ in 0..10 {
        lab.one_any(5)?;
        let old = lab.leader()?;
        let with = lab.after(old, 1);
        let others = [2, 3, 4].map(|by| lab.after(old, by));
        for server in others {
            lab.world.cut(old, server);
            lab.world.cut(with, server);
        }
        for _ in 0..10 {
            lab.start_any(old)?;
            lab.sleep_ms(5)?;
        }
        poll(lab, |lab| others.iter().any(|server| lab.leads(*server)))?;
        lab.world.heal();
        let new = others.into_iter().find(|server| lab.leads(*server));
        poll(lab, |lab| {
            // Also stop if there has been another election, which the old leader may have won.
            new.is_none_or(|new| {
                !lab.leads(new) || !lab.leads(old) && last(lab, new) == last(lab, old)
            })
        })?;
        if let Some(new) = new {
            lab.world.transfer(new, Some(old))?;
        }
        lab.sleep(2 * ELECTION)?;
    }
    lab.one_any(5)?;
    Ok(())
}

/// Polls a condition every half millisecond until it holds.
fn poll(lab: &mut Lab, holds: impl Fn(&Lab) -> bool) -> Checked {
    for _ in 0..20_000 {
        if holds(lab) {
            return Ok(());
        }
        lab.sleep(Duration::from_micros(500))?;
    }
    failed("it never came to that")
}

fn last(lab: &Lab, server: NodeId) -> Option<EntryId> {
    lab.world.replica(server).map(|replica| replica.raft().last())
}

/// Returns the candidate that both other servers voted for, even if it has not received their votes
/// yet.
fn elected(lab: &Lab, three: &[NodeId; 3]) -> Option<NodeId> {
    let state =
        |s: &NodeId| lab.world.replica(*s).map(|r| (r.raft().term(), r.raft().hard_state()));
    three.iter().copied().find(|candidate| {
        let votes = three.iter().filter_map(state).filter(|(term, state)| {
            Some(*term) == lab.world.replica(*candidate).map(|r| r.raft().term())
                && state.voted_for == Some(*candidate)
        });
        votes.count() == 3 && !lab.leads(*candidate)
    })
}

/// In the original bug, entries were dropped from the middle of an append that did not fit in one
/// message. This corrupted the log.
fn large_append(lab: &mut Lab) -> Checked {
    lab.one_any(3)?;
    for _ in 0..5 {
        let leader = lab.leader()?;
        let behind = lab.after(leader, 1);
        lab.disconnect([behind]);
        lab.start_many(leader, 100)?;
        lab.connect([behind]);
        lab.one_any(3)?;
    }
    Ok(())
}

/// In the original bug, committed entries were lost when a leader became a follower.
fn deposed_leader(lab: &mut Lab) -> Checked {
    for _ in 0..20 {
        let committed = lab.one_any(5)?;
        let leader = lab.leader()?;
        lab.start_many(leader, 5)?;
        lab.disconnect([leader]);
        lab.start_any(leader)?;
        lab.one_any(4)?;
        lab.connect([leader]);
        lab.one_any(5)?;
        lab.check_committed(committed, 5)?;
    }
    Ok(())
}

/// In the original bug, a delayed rejection left a follower waiting for a snapshot forever.
fn late_rejections(lab: &mut Lab) -> Checked {
    lab.one_any(3)?;
    for _ in 0..8 {
        fall_behind(lab)?;
        lab.one_any(3)?;
    }
    Ok(())
}

/// Disconnects a follower until it needs a snapshot, then reconnects it.
fn fall_behind(lab: &mut Lab) -> Checked<NodeId> {
    let leader = lab.leader()?;
    let behind = lab.after(leader, 1);
    lab.disconnect([behind]);
    lab.agree_on_many(15, 2)?;
    lab.connect([behind]);
    Ok(behind)
}

/// In the original bug, the leader permanently stopped replicating to a follower that crashed while
/// receiving a snapshot.
fn crash_in_snapshot(lab: &mut Lab) -> Checked {
    lab.one_any(3)?;
    for _ in 0..8 {
        let behind = fall_behind(lab)?;
        for _ in 0..3 {
            let millis = 5 + lab.random.below(60);
            lab.sleep_ms(millis)?;
            lab.revive(behind);
        }
        lab.one_any(3)?;
    }
    Ok(())
}

/// Performs a read. Returns `None` if it is refused.
fn read(lab: &mut Lab, server: NodeId) -> Checked<Option<u64>> {
    lab.world.take_replies();
    lab.world.request(server, LabRequest::Read)?;
    for _ in 0..1_000 {
        if let Some((_, found)) = lab.world.take_replies().pop() {
            return Ok(found);
        }
        lab.sleep_ms(10)?;
    }
    failed(format!("a read at {server} was never answered"))
}

/// In the original bug, the only voter in a group never answered a learner's reads (see also
/// tikv/raft-rs 220). The voter's own reads completed immediately, so it never ran the confirmation
/// round that reads from other servers were waiting for.
fn single_voter_reads(lab: &mut Lab) -> Checked {
    lab.one_any(2)?;
    let voter = lab.leader()?;
    let learner = lab.after(voter, 1);
    let wanted = Members { voters: [voter].into(), learners: [learner].into() };
    lab.world.change_members(voter, wanted.clone())?;
    poll(lab, |lab| {
        let members = lab.world.replica(voter).map(|replica| replica.raft().membership());
        members.is_some_and(|members| members.voters == wanted.voters && !members.is_joint())
    })?;
    for _ in 1..10 {
        let index = lab.one_any(2)?;
        for server in [learner, voter] {
            let found = read(lab, server)?;
            let what = || format!("{server} read {found:?} after command {index}");
            check(found == Some(index), what)?;
        }
    }
    Ok(())
}

/// In the original bug, the reply to an earlier read attempt was mistaken for the reply to a later
/// one, so the read used a stale index.
fn reads_asked_again(lab: &mut Lab) -> Checked {
    for _ in 0..10 {
        let leader = lab.leader()?;
        let reader = lab.after(leader, 1);
        let index = lab.one_any(2)?;
        lab.world.take_replies();
        lab.world.request(reader, LabRequest::Read)?;
        lab.disconnect([leader]);
        let found = read(lab, reader)?;
        check(found.is_none_or(|found| found >= index), || {
            format!("read {found:?}, though {index} was acknowledged before")
        })?;
        lab.connect([leader]);
        lab.one_any(3)?;
    }
    Ok(())
}

/// In the original bug, a leader resumed after a pause and served stale reads under an expired
/// lease.
fn read_after_a_pause(lab: &mut Lab) -> Checked {
    for _ in 0..10 {
        lab.one_any(3)?;
        let old = lab.leader()?;
        lab.world.pause(old, Duration::from_secs(3));
        lab.sleep_ms(1_500)?;
        let others = [lab.after(old, 1), lab.after(old, 2)];
        let new = others.into_iter().find(|s| lab.leads(*s));
        let Some(new) = new else { return failed("nobody took over from a stopped leader") };
        let Some(started) = lab.start_any(new)? else { return failed("the leader refused") };
        lab.wait(started.index, 2, None)?;
        lab.sleep_ms(1_600)?;
        let found = read(lab, old)?;
        check(found.is_none_or(|found| found >= started.index), || {
            format!("{old} read {found:?} after it was stopped, but {} is newer", started.index)
        })?;
    }
    Ok(())
}

/// A leadership transfer can complete within one heartbeat interval. A leader must therefore
/// confirm each read with a heartbeat round that started after the read arrived (thesis, 6.4). In
/// this test, the old leader has received replies to all its messages but does not know that it has
/// been replaced.
fn read_after_handing_over(lab: &mut Lab) -> Checked {
    for _ in 0..10 {
        lab.one_any(3)?;
        let old = lab.leader()?;
        let [target, other] = [1, 2].map(|by| lab.after(old, by));
        lab.world.cut_one_way(target, old);
        lab.world.cut_one_way(other, old);
        lab.world.transfer(old, Some(target))?;
        poll(lab, |lab| lab.leads(target))?;
        let Some(started) = lab.start_any(target)? else { return failed("the leader refused") };
        poll(lab, |lab| lab.committed(started.index).is_ok_and(|(count, _)| count > 0))?;
        let found = read(lab, old)?;
        check(found.is_none_or(|found| found >= started.index), || {
            format!("{old} read {found:?} after it handed over, but {} is newer", started.index)
        })?;
        lab.world.heal();
    }
    Ok(())
}

/// A leader with a lease loses the connection to its last follower. The follower notices
/// immediately, and another server is already campaigning. Until the lease has expired on every
/// clock, the cluster must not commit a write that the old leader cannot see (thesis, 6.4.1).
fn lease_outlives_the_link(lab: &mut Lab) -> Checked {
    for _ in 0..15 {
        lab.one_any(3)?;
        let old = lab.leader()?;
        let [follower, candidate] = [1, 2].map(|by| lab.after(old, by));
        lab.world.cut(old, candidate);
        lab.sleep(ELECTION)?;
        lab.world.cut(old, follower);
        lab.world.hang_up(old, follower);
        let successors = [follower, candidate];
        poll(lab, |lab| successors.iter().any(|node| lab.leads(*node)))?;
        let new = successors.into_iter().find(|node| lab.leads(*node));
        let value = lab.any();
        if let Some(new) = new
            && let Some(started) = lab.start(new, value)?
        {
            poll(lab, |lab| lab.committed(started.index).is_ok_and(|(count, _)| count > 0))?;
            let found = read(lab, old)?;
            check(found.is_none_or(|found| found >= started.index), || {
                format!("{old} read {found:?} by its lease, but {} is newer", started.index)
            })?;
        }
        lab.world.heal();
    }
    Ok(())
}

/// Section 5.4.1: a partitioned leader has a longer log from an older term, and its successor crashes. Only a server
/// with all committed entries may be elected.
fn longer_but_older(lab: &mut Lab) -> Checked {
    for _ in 0..8 {
        lab.one_any(3)?;
        let old = lab.leader()?;
        lab.disconnect([old]);
        lab.start_many(old, 10)?;
        lab.sleep_ms(50)?;
        lab.one_any(2)?;
        let index = lab.one_any(2)?;
        let new = lab.leader()?;
        lab.crash(new);
        lab.connect([old]);
        lab.leader()?;
        lab.world.restart(new);
        lab.connect([new]);
        lab.one_any(3)?;
        lab.check_committed(index, 3)?;
    }
    Ok(())
}

/// Section 6: a leader and one follower are cut off from the rest, and the leader proposes to
/// remove all other members. That entry is later overwritten. Both servers must then revert to the
/// previous membership, even if one of them becomes the leader.
fn replaced_members(lab: &mut Lab) -> Checked {
    for _ in 0..3 {
        lab.one_any(5)?;
        let old = lab.leader()?;
        let with = lab.after(old, 1);
        let others = [2, 3, 4].map(|by| lab.after(old, by));
        for server in others {
            lab.world.cut(old, server);
            lab.world.cut(with, server);
        }
        lab.world.change_members(old, Members::voters([old, with]))?;
        poll(lab, |lab| last(lab, with) == last(lab, old))?;
        poll(lab, |lab| others.iter().any(|server| lab.leads(*server)))?;
        lab.world.heal();
        lab.one_any(5)?;
        lead_again(lab, old)?;
        for _ in 0..3 {
            lab.one_any(5)?;
            lab.sleep(2 * ELECTION)?;
        }
    }
    Ok(())
}

/// A partitioned leader's log is longer than the majority's committed log. The majority's snapshot
/// must replace that entire log, both in memory and on disk (RAFT-20).
fn snapshot_over_a_longer_log(lab: &mut Lab) -> Checked {
    for _ in 0..5 {
        lab.one_any(3)?;
        let old = lab.leader()?;
        lab.disconnect([old]);
        lab.start_many(old, 40)?;
        lab.sleep_ms(50)?;
        lab.agree_on_many(12, 2)?;
        lab.connect([old]);
        lab.one_any(3)?;
        lab.revive(old);
        lab.one_any(3)?;
    }
    Ok(())
}

/// A leader crashes with unreplicated entries. After its restart, those entries are overwritten
/// while it is reading its log to apply committed entries. At that point, the disk still has the
/// old entries.
fn replaced_while_read(lab: &mut Lab) -> Checked {
    for _ in 0..10 {
        lab.agree_on_many(3, 3)?;
        let old = lab.leader()?;
        lab.disconnect([old]);
        lab.start_many(old, 4)?;
        lab.sleep_ms(200)?;
        lab.crash(old);
        lab.agree_on_many(4, 2)?;
        lab.revive(old);
        lab.one_any(3)?;
    }
    Ok(())
}

/// In the original bug, a vote was sent before it was durable, which allowed two leaders in one
/// term. In this test, voters crash around the time they vote.
fn vote_then_crash(lab: &mut Lab) -> Checked {
    for _ in 0..40 {
        let leader = lab.leader()?;
        lab.disconnect([leader]);
        let millis = 400 + lab.random.below(500);
        lab.sleep_ms(millis)?;
        let by = 1 + lab.random.below(2);
        let voter = lab.after(leader, by);
        lab.revive(voter);
        lab.connect([leader]);
    }
    lab.one_any(3)?;
    Ok(())
}

/// In the original bug, a rolling restart caused endless elections.
fn restarts(lab: &mut Lab) -> Checked {
    const ROUNDS: u64 = 10;
    lab.one_any(3)?;
    let before = lab.term()?;
    for _ in 0..ROUNDS {
        for server in lab.servers() {
            lab.revive(server);
            let millis = lab.random.below(300);
            lab.sleep_ms(millis)?;
        }
        lab.leader()?;
    }
    lab.one_any(3)?;
    lab.sleep(ELECTION)?;
    let terms = lab.term()?.0 - before.0;
    let limit = 3 * 3 * ROUNDS;
    check(terms <= limit, || format!("{terms} terms for {} restarts", 3 * ROUNDS))
}

/// RAFT-6: a server keeps campaigning while it is partitioned. When it reconnects, it must not
/// depose the healthy leader.
fn lost_server_comes_back(lab: &mut Lab) -> Checked {
    lab.one_any(5)?;
    let leader = lab.leader()?;
    for by in 1..5 {
        let lost = lab.after(leader, by);
        let before = lab.term()?;
        lab.disconnect([lost]);
        lab.sleep(5 * ELECTION)?;
        lab.connect([lost]);
        lab.one_any(5)?;
        lab.sleep(2 * ELECTION)?;
        let now = lab.leader()?;
        let after = lab.term()?;
        check((now, after) == (leader, before), || {
            format!("{lost} came back, and {leader} of term {before} gave way to {now} of {after}")
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RunOptions, Test};

    /// Runs a few seeds of every test, covering RAFT-6, RAFT-7, RAFT-16, RAFT-21 and others.
    /// `quorate sim regression --seeds 100` runs more.
    #[test]
    fn every_regression_test_passes() {
        for row in CATALOGUE {
            for seed in 1..=3 {
                let options = RunOptions { trace: true, ..Default::default() };
                crate::passed(row.run(seed, &options));
            }
        }
    }
}
