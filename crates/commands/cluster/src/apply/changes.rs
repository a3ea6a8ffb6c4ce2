//! Applies the changes in order. New users are created concurrently, so that the cluster can batch the
//! writes.

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::terminal::{counted, printable};

/// How many users are created concurrently. Batching matters because every node reads and stores all users
/// again after each write.
const USERS_AT_ONCE: usize = 16;

/// A difference between the file and the cluster, and how to remove it.
pub(super) struct Change<'a> {
    pub(super) text: String,
    make: Box<dyn FnOnce() -> Result<(), Failure> + Send + 'a>,
    /// If this change creates or configures a new user, that user's name. Changes for different new users are
    /// independent.
    pub(super) new_user: Option<&'a str>,
}

impl<'a> Change<'a> {
    pub(super) fn new(
        text: String,
        make: impl FnOnce() -> Result<(), Failure> + Send + 'a,
    ) -> Self {
        Self { text: printable(&text).to_string(), make: Box::new(make), new_user: None }
    }
}

/// The outcome of a sequence of changes.
#[derive(Default)]
struct Outcome {
    made: Vec<String>,
    failed: Option<(String, Failure)>,
}

/// `announce` gets the text of each change before it is made.
pub(super) fn make_all(changes: Vec<Change<'_>>, announce: impl Fn(&str)) -> Result<(), Failure> {
    let mut made = Vec::new();
    let mut changes = changes.into_iter().peekable();
    while let Some(first) = changes.next() {
        // A batch has one sequence of changes for each new user, and its sequences run concurrently.
        let mut last_user = first.new_user;
        let mut batch = vec![vec![first]];
        while last_user.is_some()
            && let Some(next) = changes.next_if(|next| {
                next.new_user == last_user
                    || (next.new_user.is_some() && batch.len() < USERS_AT_ONCE)
            })
        {
            if next.new_user != last_user {
                last_user = next.new_user;
                batch.push(Vec::new());
            }
            batch.last_mut().expect("a batch has a sequence").push(next);
        }
        batch.iter().flatten().for_each(|change| announce(&change.text));
        let mut failed = None;
        for outcome in make_side_by_side(batch) {
            made.extend(outcome.made);
            failed = failed.or(outcome.failed);
        }
        if let Some((text, failure)) = failed {
            return Err(stopped(&failure, &text, &made));
        }
    }
    Ok(())
}

fn make_side_by_side(batch: Vec<Vec<Change<'_>>>) -> Vec<Outcome> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(
            batch.into_iter().map(|sequence| scope.spawn(|| make_in_order(sequence))),
        );
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

fn make_in_order(sequence: Vec<Change<'_>>) -> Outcome {
    let mut outcome = Outcome::default();
    for Change { text, make, .. } in sequence {
        if let Err(failure) = make() {
            outcome.failed = Some((text, failure));
            break;
        }
        outcome.made.push(text);
    }
    outcome
}

/// Builds a failure that reports how far the command got. It drops the advice of the failed step, which may
/// wrongly claim that nothing has changed.
fn stopped(failure: &Failure, text: &str, made: &[String]) -> Failure {
    let made = match made {
        [] => "this was the first change".into(),
        _ => {
            format!("made {} before it: {}", counted(made.len() as u64, "change"), made.join("; "))
        }
    };
    let doubt = if failure.kind() == Kind::Unknown { " It may have taken effect." } else { "" };
    let help = format!("{made}.{doubt} Remove the cause, and repeat the command to make the rest");
    Failure::new(failure.kind(), format!("make the change `{text}`"), failure.cause(), help)
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, Mutex};

    use super::*;

    #[test]
    fn new_users_run_side_by_side_and_a_failure_stops_what_depends_on_it() {
        let both_have_begun = Barrier::new(2);
        let made = Mutex::new(Vec::new());
        let change = |text: &'static str, new_user| {
            let both_have_begun = &both_have_begun;
            let made = &made;
            let make = move || {
                if text.starts_with("create") {
                    both_have_begun.wait();
                }
                if text == "create ann" {
                    return Err(Failure::new(Kind::Refused, "add", "no", "retry"));
                }
                made.lock().unwrap().push(text);
                Ok(())
            };
            Change { new_user, ..Change::new(text.into(), make) }
        };
        let changes = vec![
            change("bucket", None),
            change("create ann", Some("ann")),
            change("grant ann", Some("ann")),
            change("create bob", Some("bob")),
            change("grant bob", Some("bob")),
            change("issuer", None),
        ];
        assert!(make_all(changes, |_| {}).is_err());
        assert_eq!(*made.lock().unwrap(), ["bucket", "create bob", "grant bob"]);
    }
}
