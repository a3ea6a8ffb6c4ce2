//! `quorate check` and `verify`: consistency tests of histories and of live clusters.

mod check;
mod verify;

pub use check::Check;
pub use verify::Verify;
// The playground runs the same workload.
pub use check::breach_lines;
pub use verify::grpc::{Answer, KvClient, Unanswered};
pub use verify::keys::{Client, ended, history_value};
pub use verify::record::{AnsweredBy, End, record_outcome};
