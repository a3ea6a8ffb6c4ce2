//! The built-in jobs.

use crate::fields::KeyFields;
use crate::job::{Builtin, Job, Partitioner, Step};
use crate::plan::Request;

/// Counts whitespace-separated words. If `field` is set, only the word at that 1-based position in
/// each record is counted.
pub fn wordcount(field: Option<usize>) -> Request {
    counting("wordcount", Builtin::Words(field), Builtin::Sum)
}

/// Like [`wordcount`], but outputs only the `limit` most frequent words, in descending order of
/// frequency.
pub fn top(field: Option<usize>, limit: usize) -> Request {
    Request { reduces: Some(1), ..counting("top", Builtin::Words(field), Builtin::Top(limit)) }
}

/// Outputs the records that match a regular expression, in input order.
pub fn grep(pattern: &str) -> Request {
    Request {
        reduces: Some(0),
        ..request("grep", Builtin::Grep(pattern.into()), Builtin::Identity)
    }
}

/// Sorts all records, so that the output is ordered across files.
pub fn sort() -> Request {
    let mut request = request("sort", Builtin::Lines, Builtin::Identity);
    request.job.partitioner = Partitioner::Ranges(Vec::new());
    request
}

/// Builds an inverted index, which lists how often each word occurs in each document.
pub fn index() -> Request {
    let mut request = counting("index", Builtin::Postings, Builtin::Index);
    let word = KeyFields::parse("-k1,1", "\t").expect("the options are valid");
    request.job.partitioner = Partitioner::Fields(word);
    request
}

/// Builds a counting job. The mapper sums its counts in a hash table. If the table overflows, the
/// combiner merges the partial sums.
fn counting(name: &str, mapper: Builtin, reducer: Builtin) -> Request {
    let mut request = request(name, mapper, reducer);
    request.job.combiner = Some(Step::Builtin(Builtin::Sum));
    request
}

fn request(name: &str, mapper: Builtin, reducer: Builtin) -> Request {
    let mapper = Step::Builtin(mapper);
    let reducer = Step::Builtin(reducer);
    Request {
        job: Job { name: name.into(), mapper, reducer, ..Job::default() },
        ..Request::default()
    }
}
