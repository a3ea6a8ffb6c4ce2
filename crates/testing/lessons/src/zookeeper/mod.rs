//! ZooKeeper's lessons. Each defeats its rule with a naive client.

mod ensemble;
mod scaling;

use std::time::Duration;

use ensemble::Ensemble;
use quorate_contracts::NodeId;
pub(crate) use scaling::READ_SCALING;

use crate::stage::{A, B, N1, N2, N3};
use crate::story::{Story, Verdict};
use crate::{Lesson, Plan, Rule, Variant};

/// Long enough for every follower to apply a write.
const SETTLE: Duration = Duration::from_millis(150);
const ANY_VERSION: i32 = -1;

/// Three servers, with one client at n1 and one at n2, and these znodes.
fn ensemble<'a>(story: &'a mut Story, names: [&str; 2], znodes: &[(&str, &str)]) -> Ensemble<'a> {
    let mut zk = Ensemble::new(story, 3);
    zk.join(A, names[0], N1);
    zk.join(B, names[1], N2);
    znodes.iter().for_each(|(path, data)| assert!(zk.create(A, path, data)));
    zk.stage.run(SETTLE);
    zk
}

pub(crate) const CRAWL: Lesson = Lesson {
    name: "crawl",
    question: "Why must a crawler claim a page atomically?",
    rule: Some(Rule {
        name: "claim",
        statement: "one operation tests and sets the claim, and only its winner fetches.",
        code: ("create", "crates/zookeeper/core/src/tree/plan.rs"),
        defeat: "each worker trusts its earlier test, and overwrites the claim.",
    }),
    plan: Plan::Function(crawl),
};

fn crawl(story: &mut Story, variant: Variant) -> Verdict {
    const SITE: NodeId = NodeId(103);
    let mut zk = ensemble(story, ["A", "B"], &[]);
    zk.stage.story.lane(SITE, "site");
    zk.stage.story.step("Two workers find the same link. Each tests whether it has been claimed.");
    let unclaimed = [A, B].into_iter().filter(|worker| zk.get(*worker, "/page", false).is_none());
    let unclaimed: Vec<_> = unclaimed.collect();
    zk.stage.story.step("Each claims the page by creating a znode, and then fetches it.");
    let mut fetches = 0;
    for worker in unclaimed {
        let name = zk.stage.story.name(worker).to_string();
        let mut has_claim = zk.create(worker, "/page", &name);
        if !has_claim && variant == Variant::Without {
            zk.stage.story.defeat(format!("{name} has seen no claim, so it writes its own."));
            has_claim = zk.set(worker, "/page", &name, ANY_VERSION);
        }
        if has_claim {
            fetches += 1;
            zk.stage.story.message(worker, SITE, "GET /page");
            zk.stage.story.show(SITE, format!("fetches: {fetches}"));
        } else {
            zk.stage
                .story
                .rule(format!("Only one create succeeds, so {name} does not fetch the page."));
        }
    }
    match fetches {
        1 => Ok("the page was fetched once.".into()),
        _ => Err(format!("the page was fetched {fetches} times.")),
    }
}

pub(crate) const SESSION: Lesson = Lesson {
    name: "session",
    question: "What do ZooKeeper's reads promise?",
    rule: Some(Rule {
        name: "zxid",
        statement: "a server accepts a client only if it has all that the client has seen.",
        code: ("connect", "crates/zookeeper/core/src/server/handshake.rs"),
        defeat: "the client reconnects with 0 as the last zxid that it has seen.",
    }),
    plan: Plan::Function(session),
};

fn session(story: &mut Story, variant: Variant) -> Verdict {
    let mut zk = ensemble(story, ["writer", "reader"], &[("/x", "old")]);
    zk.stage.story.step("The network cuts n3 off, so it misses a write. It still serves reads.");
    zk.stage.isolate(N3);
    zk.set(A, "/x", "new", ANY_VERSION);
    zk.stage.run(Duration::from_secs(5));
    zk.stage.story.table();
    zk.stage.story.step("The reader reads at n2.");
    let first = zk.get(B, "/x", false);
    zk.stage.story.step("It loses its connection, and tries n3 and then n1. It reads again.");
    if variant == Variant::Without {
        zk.stage.story.defeat("The reader forgets the last zxid that it has seen.");
        zk.client(B).last_zxid_seen = 0;
    }
    let is_connected = zk.connect(B, N3) || zk.connect(B, N1);
    let second = if is_connected { zk.get(B, "/x", false) } else { None };
    let (first, second) = first.zip(second).ok_or("a read failed.")?;
    let found = format!("the reader saw \"{}\", and then \"{}\".", first.0, second.0);
    if second.1 >= first.1 { Ok(found) } else { Err(found) }
}

pub(crate) const READY_FILE: Lesson = Lesson {
    name: "ready-file",
    question: "How do I read two znodes that change together?",
    rule: Some(Rule {
        name: "watch",
        statement: "a watch fires before its client can read any later write.",
        code: ("dispatch_events", "crates/zookeeper/core/src/server/applied.rs"),
        defeat: "the reader sets no watch on /ready.",
    }),
    plan: Plan::Function(ready_file),
};

fn ready_file(story: &mut Story, variant: Variant) -> Verdict {
    let znodes = [("/user", "old"), ("/password", "old"), ("/ready", "yes")];
    let mut zk = ensemble(story, ["writer", "reader"], &znodes);
    zk.stage.story.step("/ready says that the settings are complete. The reader reads the first.");
    if variant == Variant::Without {
        zk.stage.story.defeat("The reader sets no watch.");
    }
    zk.get(B, "/ready", variant == Variant::With);
    let mut user = zk.get(B, "/user", false);
    zk.stage.story.step("The writer deletes /ready, changes both settings, and creates it again.");
    zk.delete(A, "/ready");
    zk.set(A, "/user", "new", ANY_VERSION);
    zk.set(A, "/password", "new", ANY_VERSION);
    zk.create(A, "/ready", "yes");
    zk.stage.run(SETTLE);
    zk.stage.story.step("The reader reads the second. If a watch has fired, it starts again.");
    let mut password = zk.get(B, "/password", false);
    while std::mem::take(&mut zk.client(B).is_notified) {
        zk.stage.story.rule("The watch has fired before the reply that shows a later write.");
        zk.get(B, "/ready", true);
        user = zk.get(B, "/user", false);
        password = zk.get(B, "/password", false);
    }
    let ((user, _), (password, _)) = user.zip(password).ok_or("a read failed.")?;
    let found = format!("the reader has the {user} user and the {password} password.");
    if user == password { Ok(found) } else { Err(found) }
}

pub(crate) const COUNTER: Lesson = Lesson {
    name: "counter",
    question: "Why does a write name a version?",
    rule: Some(Rule {
        name: "version",
        statement: "a write fails if the znode has changed since the client read it.",
        code: ("version_fits", "crates/zookeeper/core/src/tree/plan.rs"),
        defeat: "the clients send version -1, which matches any.",
    }),
    plan: Plan::Function(counter),
};

fn counter(story: &mut Story, variant: Variant) -> Verdict {
    let mut zk = ensemble(story, ["A", "B"], &[("/n", "0")]);
    let read = |zk: &mut Ensemble, client| {
        let (data, version) = zk.get(client, "/n", false).expect("the counter exists");
        (data.parse::<u64>().expect("it is a number"), version)
    };
    zk.stage.story.step("Two clients want to increment a counter. Both read it.");
    let seen = [A, B].map(|client| (client, read(&mut zk, client)));
    zk.stage.story.step("Each writes one more than it has read. After a refusal, it reads again.");
    for (client, (mut value, mut version)) in seen {
        if variant == Variant::Without {
            zk.stage.story.defeat("The writes name no version.");
            version = ANY_VERSION;
        }
        while !zk.set(client, "/n", &(value + 1).to_string(), version) {
            zk.stage
                .story
                .rule(format!("/n is no longer at version {version}, so the write has failed."));
            (value, version) = read(&mut zk, client);
        }
    }
    zk.stage.story.step("B reads the result.");
    let (value, _) = read(&mut zk, B);
    let found = format!("after two increments, the counter is {value}.");
    if value == 2 { Ok(found) } else { Err(found) }
}
