//! A record append whose reply is lost.

use quorate_contracts::NodeId;
use quorate_scenarios::files::Case;

use crate::stage::{A, N1, N2, N3};
use crate::story::{Story, Verdict};
use crate::{Lesson, Plan, Rule, Variant};

const PATH: &str = "/log";
const RECORD: &str = "[order 17]";

pub(crate) const RECORD_APPEND: Lesson = Lesson {
    name: "record-append",
    question: "Why does GFS duplicate records?",
    rule: Some(Rule {
        name: "record-id",
        statement: "a record has an id, and the master appends each id to a file only once.",
        code: ("earlier_record", "crates/files/namespace/src/edits/files.rs"),
        defeat: "the client sends no id, as in the GFS paper.",
    }),
    plan: Plan::Function(record_append),
};

fn record_append(story: &mut Story, variant: Variant) -> Verdict {
    [N1, N2, N3].into_iter().for_each(|node| story.lane(node, node));
    story.lane(A, "client");
    let mut files = Case::traced(3);
    files.put(PATH, 0);
    story.is_quiet = true;
    story.follow(files.trace());
    let id = (variant == Variant::With).then_some(1);
    story.step("A client appends a record. The servers store it, but the reply is lost.");
    if id.is_none() {
        story.defeat("The record has no id.");
    }
    let reply = append(story, &mut files, N1, id);
    story.lost_message(N1, A, reply);
    story.step("The client tries again, at another server.");
    let reply = append(story, &mut files, N2, id);
    story.message(N2, A, reply);
    story.step("The client reads the file.");
    story.message(A, N1, format!("read {PATH}"));
    let content = String::from_utf8_lossy(&files.content(PATH)).into_owned();
    story.follow(files.trace());
    story.message(N1, A, &content);
    match content.matches(RECORD).count() {
        1 => Ok("the file has the record once.".into()),
        copies => Err(format!("the file has {copies} copies of the record.")),
    }
}

/// Returns the reply.
fn append(story: &mut Story, files: &mut Case, node: NodeId, id: Option<u64>) -> String {
    let suffix = id.map(|id| format!(", id {id}")).unwrap_or_default();
    story.message(A, node, format!("append {RECORD}{suffix}"));
    let appended = files.append_record(node, PATH, id, RECORD.into());
    story.follow(files.trace());
    if let Some((offset, false)) = appended {
        let length = offset + RECORD.len() as u64;
        [N1, N2, N3].into_iter().for_each(|it| story.show(it, format!("{PATH}: {length} bytes")));
    }
    match appended {
        Some((offset, false)) => format!("appended at offset {offset}"),
        Some((offset, true)) => {
            story.rule("The master knows the id, and does not append the record again.");
            format!("already at offset {offset}")
        }
        None => "failed".into(),
    }
}
