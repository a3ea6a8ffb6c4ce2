//! The MapReduce coordinator and worker.

pub mod api;
mod ids;
pub mod task;

pub use ids::{AttemptId, JobId, Kind};
