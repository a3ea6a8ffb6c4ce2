//! Commands that test and measure: `lesson`, `sim`, `trace`, `check`, `verify` and `bench`.

mod bench;
mod check;
mod lesson;
mod player;
mod sim;
mod verify;

pub use bench::Bench;
pub use check::Check;
pub use lesson::Lesson;
pub use player::Trace;
pub use sim::Sim;
pub use verify::Verify;

// The playground runs the same workload.
pub use check::breach_lines;
pub use verify::grpc::{Answer, KvClient, Unanswered};
pub use verify::keys::{Client, ended, history_value};
pub use verify::record::{AnsweredBy, End, record_outcome};
