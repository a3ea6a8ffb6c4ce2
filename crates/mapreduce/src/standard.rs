//! The built-in jobs.

use crate::fields::KeyFields;
use crate::job::{Builtin, Job, Partitioner, Step};
use crate::plan::Request;

/// Counts whitespace-separated words, or only the word at position `field` (from 1) of each record.
pub fn wordcount(field: Option<usize>) -> Request {
    counting("wordcount", Builtin::Words(field), Builtin::Sum)
}

/// The `limit` most frequent words of [`wordcount`], most frequent first.
pub fn top(field: Option<usize>, limit: usize) -> Request {
    Request { reduces: Some(1), ..counting("top", Builtin::Words(field), Builtin::Top(limit)) }
}

/// The records that match a regular expression, in input order.
pub fn grep(pattern: &str) -> Request {
    Request {
        reduces: Some(0),
        ..request("grep", Builtin::Grep(pattern.into()), Builtin::Identity)
    }
}

/// All records, sorted across the output files.
pub fn sort() -> Request {
    let mut request = request("sort", Builtin::Lines, Builtin::Identity);
    request.job.partitioner = Partitioner::Ranges(Vec::new());
    request
}

/// For each word, the documents that contain it and how often.
pub fn index() -> Request {
    let mut request = counting("index", Builtin::Postings, Builtin::Index);
    let word = KeyFields::parse("-k1,1", "\t").expect("the options are valid");
    request.job.partitioner = Partitioner::Fields(word);
    request
}

/// These mappers sum their counts in a hash table. If the table overflows, the combiner merges the
/// partial sums.
fn counting(name: &str, mapper: Builtin, reducer: Builtin) -> Request {
    let mut request = request(name, mapper, reducer);
    request.job.combiner = Some(Step::Builtin(Builtin::Sum));
    request
}

fn request(name: &str, mapper: Builtin, reducer: Builtin) -> Request {
    let (mapper, reducer) = (Step::Builtin(mapper), Step::Builtin(reducer));
    Request {
        job: Job { name: name.into(), mapper, reducer, ..Job::default() },
        ..Request::default()
    }
}
