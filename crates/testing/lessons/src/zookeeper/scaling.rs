//! Counts the work of reads and writes on ensembles of several sizes, after Figure 5 of the
//! ZooKeeper paper.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_sim::TraceEventKind;
use serde_json::json;

use super::ensemble::Ensemble;
use super::{ANY_VERSION, SETTLE, ensemble};
use crate::stage::{A, B};
use crate::story::{LineKind, Story, Verdict};
use crate::{Lesson, Plan, Variant};

/// The sizes of the paper, and their marks in the plot.
const SIZES: [(u64, char); 5] = [(3, '3'), (5, '5'), (7, '7'), (9, '9'), (13, '#')];
const PLOT_ROWS: u32 = 12;

pub(crate) const READ_SCALING: Lesson = Lesson {
    name: "read-scaling",
    question: "Do more servers make ZooKeeper faster?",
    rule: None,
    plan: Plan::Function(read_scaling),
};

/// Each server's mean work for one read and for one write.
struct Work(Vec<(f64, f64)>);

impl Work {
    /// Each server has a client, which reads once and writes once.
    fn measure(nodes: u64) -> Self {
        let mut unseen = Story::default();
        let mut zk = Ensemble::new(&mut unseen, nodes);
        (1..=nodes).for_each(|node| zk.join(client_of(node), "client", NodeId(node)));
        zk.create(client_of(1), "/x", "0");
        zk.stage.run(Duration::from_millis(10));
        let reads = count(&mut zk, nodes, |zk, client| zk.get(client, "/x", false).is_some());
        let writes = count(&mut zk, nodes, |zk, client| zk.set(client, "/x", "1", ANY_VERSION));
        Self(reads.into_iter().zip(writes).collect())
    }

    /// The requests that complete while the busiest server does 1,000 units of work.
    fn rate(&self, read_percent: u32) -> f64 {
        let share = f64::from(read_percent) / 100.0;
        let work = self.0.iter().map(|(read, write)| share * read + (1.0 - share) * write);
        1_000.0 / work.fold(0.0, f64::max)
    }
}

fn client_of(node: u64) -> NodeId {
    NodeId(100 + node)
}

fn count(zk: &mut Ensemble, nodes: u64, request: fn(&mut Ensemble, NodeId) -> bool) -> Vec<f64> {
    let before = zk.stage.world.trace().len();
    assert!((1..=nodes).all(|node| request(zk, client_of(node))), "a request failed");
    // Each server has received one request and sent one reply.
    let mut units = vec![2.0; nodes as usize];
    for event in &zk.stage.world.trace()[before..] {
        use TraceEventKind::{Arrived, Durable, Sent};
        if let Sent { from: node, .. } | Arrived { to: node, .. } | Durable { node, .. } =
            event.what
        {
            units[node.0 as usize - 1] += 1.0;
        }
    }
    units.into_iter().map(|units| units / nodes as f64).collect()
}

fn read_scaling(story: &mut Story, _: Variant) -> Verdict {
    let mut zk = ensemble(story, ["A", "B"], &[("/x", "0")]);
    zk.stage
        .story
        .step("One server answers a read. A write goes through the leader to every follower.");
    zk.get(B, "/x", false);
    zk.set(A, "/x", "1", ANY_VERSION);
    zk.stage.run(SETTLE);
    story.step(
        "This is a model: a message that a server sends or receives, or a sync, is one unit of work.\n\
         How many requests complete while the busiest server does 1,000 units?",
    );
    let measured = SIZES.map(|(nodes, _)| Work::measure(nodes));
    for ((nodes, _), work) in SIZES.iter().zip(&measured) {
        let [writes, mixed, reads] = [0, 90, 100].map(|percent| work.rate(percent));
        story.say(format!(
            "{nodes:2} servers: {writes:3.0} writes, or {mixed:3.0} at 90% reads, or {reads:4.0} reads"
        ));
    }
    story.step("The same, by the share of reads, on a logarithmic scale.");
    story.add(LineKind::Table, "A digit is a number of servers, and # is 13.");
    let curves =
        measured.each_ref().map(|work| Vec::from_iter((0..=10).map(|x| work.rate(x * 10))));
    plot(story, &curves);
    let names = SIZES.map(|(nodes, _)| format!("{nodes} servers"));
    story.draw(json!({"e": "plot", "names": names, "curves": curves, "x": "share of reads",
                      "y": "requests for 1,000 units of work on the busiest server (a model)"}));
    let [few, .., many] = &measured;
    let (faster, slower) = (many.rate(100) / few.rate(100), few.rate(0) / many.rate(0));
    let found = format!(
        "from 3 to 13 servers, reads get {faster:.1} times faster, and writes {slower:.1} times slower."
    );
    if faster > 1.0 && slower > 1.0 { Ok(found) } else { Err(found) }
}

/// The vertical scale is logarithmic.
fn plot(story: &mut Story, curves: &[Vec<f64>]) {
    let all = || curves.iter().flatten().copied();
    let (low, high) = (all().fold(f64::MAX, f64::min), all().fold(0.0, f64::max));
    let step = (high / low).ln() / f64::from(PLOT_ROWS);
    for row in (0..=PLOT_ROWS).rev() {
        let mut line = format!("{:5.0} |", low * (step * f64::from(row)).exp());
        for x in 0..=10 {
            let is_here = |curve: &Vec<f64>| ((curve[x] / low).ln() / step).round() as u32 == row;
            let marks = curves.iter().zip(SIZES).filter(|(curve, _)| is_here(curve));
            line += &format!("{:^6}", marks.map(|(_, (_, mark))| mark).collect::<String>());
        }
        story.add(LineKind::Table, line.trim_end());
    }
    let shares: String = (0..=10).map(|x| format!("{:^6}", format!("{}%", x * 10))).collect();
    story.add(LineKind::Table, format!("       {}", shares.trim_end()));
}
